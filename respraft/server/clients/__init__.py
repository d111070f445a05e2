"""The state of a client: AUTH, MULTI, WATCH, blocking, CLIENT PAUSE, and tracking."""
