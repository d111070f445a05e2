"""`respraft proxy`: the options, sockets and signals around the package `respraft.proxy`."""
