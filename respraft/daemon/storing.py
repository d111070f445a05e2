"""Words the reason of a node that is unready until it has stored something in the log."""

from respraft.replica.replica import Replica


def while_storing(replica: Replica, reason: str) -> str:
    """Nothing can be stored before the feature level has risen. That wait may need the operator."""
    return replica.level_wait.obstacle(replica.membership.linked) or reason
