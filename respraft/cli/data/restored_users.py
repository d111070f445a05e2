"""Lists the ACL users that `respraft restore` brings back."""

from typing import Final

from respraft.cli.output import say
from respraft.config import Config
from respraft.engine.acl.users import DEFAULT, Users
from respraft.keyspace.keyspace import Keyspace
from respraft.resp.errors import quoted
from respraft.storage.state import RocksStateStore

NAMES_MAX: Final = 100


class RestoredUsers:
    def __init__(self) -> None:
        self._names: list[bytes] = []

    def read(self, store: RocksStateStore) -> None:
        """Take the users of a state. This is a `Check`."""
        self._names = Users(Keyspace(store).users).names()

    def tell(self, config: Config) -> None:
        has_lines = config.redis.users is not None
        if self._names or has_lines:
            more = f", and {len(self._names) - NAMES_MAX} more" if self._names[NAMES_MAX:] else ""
            say(f"Restored ACL users: {', '.join(map(quoted, self._names[:NAMES_MAX])) or 'none'}{more}.")
        if has_lines:
            say("They stand until you change the users or requirepass in redis.conf. Then that file counts.")
        elif self._names:
            say("If you have deleted one of them since, repeat that with ACL DELUSER.")
        if lacking := sorted({*(config.redis.users or ())} - {*self._names, DEFAULT})[:NAMES_MAX]:
            say(f"Until then, these users of the file do not exist: {', '.join(map(quoted, lacking))}.")
