"""From a socket to bundles of commands, and from replies back to bytes."""
