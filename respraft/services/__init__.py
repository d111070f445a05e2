"""What a node does besides consensus and serving clients: backups, checks of its data and disk, and more."""
