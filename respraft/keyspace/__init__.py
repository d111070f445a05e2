"""Databases, key expiry, and how each data type is stored. It knows no Redis commands."""
