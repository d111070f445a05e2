"""Applications that use a simulated cluster through `respraft proxy`, byte for byte.

    applications.py ──> production's Proxy ──> streams.py ──> production's Server (server.py) ──> replica

`commands.py` draws what applications send, and checks each reply. `history.py` checks what concerns several
of them, with `order.py` and `events.py`. `drivers.py` has applications that leave early, `tap.py` notes when
that reaches the proxy, and `good_day.py` checks what it costs others. `run.py` joins these parts, and decides
whether a connection was closed with reason.
"""
