"""Find the ACL users that may change the cluster, but not a Redis. All commands must be defined."""

import re
from functools import cache

from respraft.engine.acl.disclosures import DISCLOSURES, Disclosure
from respraft.engine.acl.rules import User
from respraft.engine.catalog.definition import Definition, defined
from respraft.engine.catalog.documentation import categories


@cache
def _of_redis() -> list[Definition]:
    return [each for each in defined() if each.name in (b"SHUTDOWN", b"REPLICAOF")]


@cache
def _own() -> list[Definition]:
    own = [each for each in defined() if each.name.startswith(b"RAFT.") and "admin" in categories(each)]
    return [each for each in own if each.name not in (b"RAFT.BACKUP", b"RAFT.EVENTS")]


def missing_rules(user: User) -> list[str]:
    """Return rules against the RAFT commands that a category gives to a user who is no full administrator."""

    def may_run(definition: Definition) -> bool:
        args = [definition.name, *DISCLOSURES.get(definition.name, Disclosure()).harmless[:1]]
        return any(selector.allows(definition, args) for selector in user.selectors)

    if not user.enabled or all(map(may_run, _of_redis())):
        return []
    named = set(re.findall(r" \+(raft[\w.|]*)", user.text().decode("latin-1").replace("+raft|", "+raft.")))
    names = set()
    for definition in filter(may_run, _own()):
        name = definition.full_name.partition("|")[0]
        if named.isdisjoint([name, definition.full_name]) and ("raft" not in named or name == "raft.import"):
            names.add(name)
    return [f"-{name}" for name in sorted(names)]
