"""What `respraft status`, its page and the alerts say."""
