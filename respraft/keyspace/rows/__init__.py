"""Ordered maps of rows above the state store: their layout, write buffers, caches, ranks and charges."""
