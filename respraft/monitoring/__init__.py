"""What operators see: health checks, /metrics, the status page, and the diagnosis of a cluster."""
