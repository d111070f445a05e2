"""Which nodes are the members of the cluster, and how this node reaches them.

* `bootstrap`: forms a cluster
* `membership`, `rollback_check`: which peers a node accepts
* `conf_change`, `reconfiguration`: change the members
* `addresses`: where to dial each peer
"""
