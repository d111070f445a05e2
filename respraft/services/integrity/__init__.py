"""What nodes do together about a bug: compare their state, and avoid commands that end a node."""
