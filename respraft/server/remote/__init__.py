"""What the clients of this node need from other nodes: CLIENT LIST, KILL, WAIT, and prompt commits."""
