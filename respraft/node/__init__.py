"""A replica with its disk, its peers and its event loop."""
