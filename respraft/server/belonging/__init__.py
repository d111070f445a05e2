"""Which cluster a node belongs to."""
