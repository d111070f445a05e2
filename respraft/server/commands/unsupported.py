"""Commands of Redis that respraft refuses, each with the reason and with what to do instead.

They are not in COMMAND, so programs can find out that they are missing.
"""

from typing import Final

NO_REPLICAS: Final = (
    "respraft sends no stream of writes to replicas. `redis-cli --rdb` and `respraft export` get an RDB "
    "file. To add a node to the cluster, send it RAFT.CLUSTER JOIN"
)
_SLOTS: Final = (
    "respraft manages slots and nodes by itself. RAFT.NODE changes the members, and RAFT.TRANSFER_LEADER the "
    "leader"
)
_ELECTIONS: Final = (
    "the nodes elect their leader, and no sentinel watches them. RAFT.TRANSFER_LEADER changes the leader"
)
_MODULES: Final = (
    "respraft loads no modules. A Python program can add commands: see docs/library.md of the project"
)

REFUSED: Final = {
    b"CLUSTER|ADDSLOTS": _SLOTS,
    b"CLUSTER|ADDSLOTSRANGE": _SLOTS,
    b"CLUSTER|BUMPEPOCH": _SLOTS,
    b"CLUSTER|COUNT-FAILURE-REPORTS": _SLOTS,
    b"CLUSTER|DELSLOTS": _SLOTS,
    b"CLUSTER|DELSLOTSRANGE": _SLOTS,
    b"CLUSTER|FAILOVER": _SLOTS,
    b"CLUSTER|FLUSHSLOTS": _SLOTS,
    b"CLUSTER|FORGET": _SLOTS,
    b"CLUSTER|MEET": _SLOTS,
    b"CLUSTER|REPLICATE": _SLOTS,
    b"CLUSTER|RESET": _SLOTS,
    b"CLUSTER|SAVECONFIG": _SLOTS,
    b"CLUSTER|SET-CONFIG-EPOCH": _SLOTS,
    b"CLUSTER|SETSLOT": _SLOTS,
    b"FAILOVER": "every node takes writes, so no client needs it. RAFT.TRANSFER_LEADER changes the leader",
    b"MIGRATE": (
        "respraft does not connect to Redis servers. `respraft export` writes all keys to an RDB file, and "
        "DUMP and RESTORE copy a single one"
    ),
    b"MODULE|LOAD": _MODULES,
    b"MODULE|LOADEX": _MODULES,
    b"MODULE|UNLOAD": _MODULES,
    b"PSYNC": NO_REPLICAS,
    b"SCRIPT|DEBUG": "it would stop all nodes. redis.log writes to the log of each node",
    b"SENTINEL|CONFIG": _ELECTIONS,
    b"SENTINEL|DEBUG": _ELECTIONS,
    b"SENTINEL|FAILOVER": _ELECTIONS,
    b"SENTINEL|FLUSHCONFIG": _ELECTIONS,
    b"SENTINEL|INFO-CACHE": _ELECTIONS,
    b"SENTINEL|IS-MASTER-DOWN-BY-ADDR": _ELECTIONS,
    b"SENTINEL|MONITOR": _ELECTIONS,
    b"SENTINEL|PENDING-SCRIPTS": _ELECTIONS,
    b"SENTINEL|REMOVE": _ELECTIONS,
    b"SENTINEL|RESET": _ELECTIONS,
    b"SENTINEL|SET": _ELECTIONS,
    b"SENTINEL|SIMULATE-FAILURE": _ELECTIONS,
}
"""By the name in upper case."""


def _lacks(what: str, names: bytes) -> dict[bytes, str]:
    return dict.fromkeys(names.split(), f"respraft has no {what}. See docs/differences.md of the project")


ABSENT: Final = {
    **_lacks("probabilistic types except HyperLogLog", b"BF. CF. CMS. TDIGEST. TOPK."),
    **_lacks("time series", b"TS."),
    **_lacks("tracking of hot keys", b"HOTKEYS"),
    b"FT.": "respraft has only FT.CREATE, SEARCH, AGGREGATE, HYBRID, INFO, _LIST, DROPINDEX and aliases. "
    "See docs/search.md of the project",
    **_lacks(
        "arrays",
        b"""ARCOUNT ARDEL ARDELRANGE ARGET ARGETRANGE ARGREP ARINFO ARINSERT ARLASTITEMS ARLEN ARMGET ARMSET
        ARNEXT AROP ARRING ARSCAN ARSEEK ARSET""",
    ),
    **_lacks(
        "vector sets",
        b"VADD VCARD VDIM VEMB VGETATTR VINFO VISMEMBER VLINKS VRANDMEMBER VRANGE VREM VSETATTR VSIM",
    ),
}
"""Commands of Redis 8 for types that respraft lacks: by their name, or by its beginning up to a dot. Their
error begins with `unknown command`, because clients look for that to learn what a server has."""
