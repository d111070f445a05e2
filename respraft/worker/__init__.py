"""Worker processes, which run a long command on a copy of the state while the event loop goes on."""
