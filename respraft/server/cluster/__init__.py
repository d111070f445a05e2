"""What a node knows of the other members and groups: their addresses, ports and feature levels."""
