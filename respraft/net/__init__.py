"""Networking that several packages share: TLS, listeners, a blocking Redis client, rate-limited logs."""
