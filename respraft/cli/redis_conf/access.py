"""Find the ACL users that may do more on a node than in Redis. Importing this defines all commands."""

import re
from typing import Final

import respraft.server.commands.table  # noqa: F401
from respraft.engine.acl.rules import User
from respraft.engine.catalog.definition import Definition, defined
from respraft.engine.catalog.documentation import categories

_OF_REDIS: Final = [each for each in defined() if each.name in (b"SYNC", b"SHUTDOWN", b"REPLICAOF")]
_OWN: Final = [each for each in defined() if each.name.startswith(b"RAFT.") and "admin" in categories(each)]


def missing_rules(user: User) -> list[str]:
    """Return rules against the RAFT commands that a category gives to a user who is no full administrator."""

    def may_run(definition: Definition) -> bool:
        return any(selector.allows(definition, []) for selector in user.selectors)

    if not user.enabled or all(map(may_run, _OF_REDIS)):
        return []
    named = set(re.findall(r" \+(raft[\w.|]*)", user.text().decode("latin-1").replace("+raft|", "+raft.")))
    names = set()
    for definition in filter(may_run, _OWN):
        name = definition.full_name.partition("|")[0]
        if named.isdisjoint([name, definition.full_name]) and ("raft" not in named or name == "raft.import"):
            names.add(name)
    return [f"-{name}" for name in sorted(names)]
