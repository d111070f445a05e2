"""How each data type of Redis is stored: packed into its record, or in rows."""
