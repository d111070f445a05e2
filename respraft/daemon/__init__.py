"""What only a node with a process of its own has: signals, systemd, and the users of a redis.conf."""
