"""Networking that several packages share: TLS, listeners, the Redis client, rate-limited logs."""
