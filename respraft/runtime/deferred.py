"""The reply to a command that cannot be answered at once."""

from collections.abc import Callable

from respraft.resp.replies import Reply


class Deferred:
    """The reply of a local command that has to wait, for example for a change of the members.

    Later commands of the connection wait until the reply is there. The code that creates the object must
    always resolve it, also after a timeout.
    """

    __slots__ = ("_reply", "_then", "resolved")

    def __init__(self) -> None:
        self.resolved = False
        self._reply: Reply = None
        self._then: Callable[[Reply], None] | None = None

    @property
    def reply(self) -> Reply:
        """The reply. None before it is there."""
        return self._reply

    def resolve(self, reply: Reply) -> None:
        """Give the reply. Only the first call counts."""
        if self.resolved:
            return
        self.resolved = True
        self._reply = reply
        if self._then is not None:
            self._then(reply)

    def when_resolved(self, then: Callable[[Reply], None]) -> None:
        """Call `then` with the reply, as soon as there is one."""
        assert self._then is None, "one connection waits for a reply"
        self._then = then
        if self.resolved:
            then(self._reply)
