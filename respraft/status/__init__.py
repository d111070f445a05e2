"""What a node measures and reports about itself: its status, findings, metrics, events and audit trail."""
