"""Connections between nodes: handshake, framing, and snapshot transfer."""
