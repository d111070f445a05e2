"""The RDB and AOF files that a node writes for Redis and its tools: SAVE, save points, and SYNC."""
