"""The Redis server of a node: its connections, local commands, and the state of its clients."""
