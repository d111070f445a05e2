"""The Redis server of a node. `server.py` creates the parts in the subpackages, and connects them."""
