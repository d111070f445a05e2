"""Networking that several packages share: TLS, listening sockets, a blocking Redis client, rate-limited
warnings."""
