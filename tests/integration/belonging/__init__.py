"""Which cluster a node or a proxy belongs to, after accidents with disks."""
