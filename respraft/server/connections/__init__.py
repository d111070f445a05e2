"""From a socket to groups of commands, and from replies back to bytes."""
