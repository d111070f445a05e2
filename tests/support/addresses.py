"""Addresses of servers, for tests that call the tools' functions."""

from respraft.net.client import Server, server_at
from respraft.net.url import parse_urls


def parse_server(text: str) -> Server:
    """Return the first server of a text, with no other password than its own. Raises ConfigError."""
    return server_at(parse_urls(text)[0])
