"""Nodes of the library in one process, and their clients."""
