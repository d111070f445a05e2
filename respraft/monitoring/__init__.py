"""The HTTP port: health checks, /metrics, and the status page."""
