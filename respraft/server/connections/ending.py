"""How far a client's connection is on the way to its end. No I/O: the connection reports events, and acts.

    OPEN ──FINISH──> FINISHING       what has arrived still runs, and then the socket closes
      │                  │
    CLOSE              CLOSE
      v                  v
    CLOSING ─FINISH─> FINISHED       nothing more runs, and the socket closes after the replies under way

The other stages vary these four: for a node that stops or is removed, and for a client that has given up
behind a proxy. No event leads back from a finishing or closing stage.

After a hang of the node, any stage can be interrupted until it is decided whether the commands of a client
that has closed meanwhile still run (`runtime/hangs.py`). Events move the stage during that time, too.
"""

from enum import Enum, auto
from typing import Final


class Stage(Enum):
    OPEN = auto()
    LEAVING = auto()  # It closes with the next reply after which nothing is under way.
    GIVEN_UP = auto()  # A command that would block closes it, because an element would be lost.

    FINISHING = auto()
    FINISHING_LEAVING = auto()
    FINISHING_GIVEN_UP = auto()
    SENT_AWAY = auto()  # It finishes, and will linger.
    SENT_AWAY_LEAVING = auto()

    CLOSING = auto()
    LINGERING = auto()  # It closes, but at first only this node's side (`socket.LINGER_S`).

    FINISHED = auto()
    FINISHED_LINGERING = auto()


class Event(Enum):
    FINISH = auto()  # The client has closed its side, or its proxy stops.
    SEND_AWAY = auto()  # This node stops.
    CLOSE = auto()  # QUIT, a kill, an invalid request, a limit, a refusal without a reply, or a lost socket.
    ASK_TO_LEAVE = auto()  # This node is about to be removed (`clients/farewell.py`).
    LEAVE = auto()  # The connection is between two commands then.
    GIVE_UP = auto()  # A proxy tells that the client has closed after a wait.
    SEND_MORE = auto()  # It brings further bytes, which have not waited.


TRANSITIONS: Final[dict[Stage, dict[Event, Stage]]] = {
    Stage.OPEN: {
        Event.FINISH: Stage.FINISHING,
        Event.SEND_AWAY: Stage.SENT_AWAY,
        Event.CLOSE: Stage.CLOSING,
        Event.ASK_TO_LEAVE: Stage.LEAVING,
        Event.LEAVE: Stage.LINGERING,
        Event.GIVE_UP: Stage.GIVEN_UP,
    },
    Stage.LEAVING: {
        Event.FINISH: Stage.FINISHING_LEAVING,
        Event.SEND_AWAY: Stage.SENT_AWAY_LEAVING,
        Event.CLOSE: Stage.CLOSING,
        Event.LEAVE: Stage.LINGERING,
        Event.GIVE_UP: Stage.GIVEN_UP,
    },
    Stage.GIVEN_UP: {
        Event.FINISH: Stage.FINISHING_GIVEN_UP,
        Event.SEND_AWAY: Stage.FINISHING_GIVEN_UP,
        Event.CLOSE: Stage.CLOSING,
        Event.LEAVE: Stage.LINGERING,
        Event.SEND_MORE: Stage.OPEN,
    },
    Stage.FINISHING: {
        Event.SEND_AWAY: Stage.SENT_AWAY,
        Event.CLOSE: Stage.FINISHED,
        Event.ASK_TO_LEAVE: Stage.FINISHING_LEAVING,
        Event.LEAVE: Stage.FINISHED_LINGERING,
        Event.GIVE_UP: Stage.FINISHING_GIVEN_UP,
    },
    Stage.FINISHING_LEAVING: {
        Event.SEND_AWAY: Stage.SENT_AWAY_LEAVING,
        Event.CLOSE: Stage.FINISHED,
        Event.LEAVE: Stage.FINISHED_LINGERING,
        Event.GIVE_UP: Stage.FINISHING_GIVEN_UP,
    },
    Stage.FINISHING_GIVEN_UP: {
        Event.CLOSE: Stage.FINISHED,
        Event.LEAVE: Stage.FINISHED_LINGERING,
        Event.SEND_MORE: Stage.FINISHING,
    },
    Stage.SENT_AWAY: {
        Event.CLOSE: Stage.FINISHED_LINGERING,
        Event.ASK_TO_LEAVE: Stage.SENT_AWAY_LEAVING,
        Event.LEAVE: Stage.FINISHED_LINGERING,
        Event.GIVE_UP: Stage.FINISHING_GIVEN_UP,
    },
    Stage.SENT_AWAY_LEAVING: {
        Event.CLOSE: Stage.FINISHED_LINGERING,
        Event.LEAVE: Stage.FINISHED_LINGERING,
        Event.GIVE_UP: Stage.FINISHING_GIVEN_UP,
    },
    Stage.CLOSING: {Event.FINISH: Stage.FINISHED, Event.SEND_AWAY: Stage.FINISHED_LINGERING},
    Stage.LINGERING: {Event.FINISH: Stage.FINISHED_LINGERING, Event.SEND_AWAY: Stage.FINISHED_LINGERING},
    Stage.FINISHED: {Event.SEND_AWAY: Stage.FINISHED_LINGERING},
    Stage.FINISHED_LINGERING: {},
}
"""Other events leave a stage as it is. Only the link of a proxy gives up. It has its own way to linger, and
loses nothing when its node is removed. So a stage that has given up neither lingers nor leaves."""

_CLOSING: Final = (Stage.CLOSING, Stage.LINGERING, Stage.FINISHED, Stage.FINISHED_LINGERING)
_WITH_INPUT: Final = (Stage.OPEN, Stage.LEAVING, Stage.GIVEN_UP, Stage.CLOSING, Stage.LINGERING)
_LEAVING: Final = (Stage.LEAVING, Stage.FINISHING_LEAVING, Stage.SENT_AWAY_LEAVING)
_GIVEN_UP: Final = (Stage.GIVEN_UP, Stage.FINISHING_GIVEN_UP)
_LINGERING: Final = (Stage.SENT_AWAY, Stage.SENT_AWAY_LEAVING, Stage.LINGERING, Stage.FINISHED_LINGERING)


class Ending:
    """What follows from the stage is kept in fields, so that a command pays no call. Only read them."""

    def __init__(self) -> None:
        self.stage = Stage.OPEN
        self.is_interrupted = False
        """The client may have closed during a hang. Its commands wait, even if its socket is lost."""
        self.runs_commands = True
        self.is_closing = False
        """Execute no more commands, and close when the present replies are written."""
        self.expects_input = True
        """False: no command waits for a key or a move, and the socket closes when all are answered."""
        self.is_leaving = False
        self.has_given_up = False
        self.lingers = False

    @property
    def is_for_good(self) -> bool:
        """Whether the connection ends in any case, so that no other node needs to continue it."""
        return self.is_closing or self.has_given_up or not self.expects_input

    def take(self, event: Event) -> None:
        stage = self.stage = TRANSITIONS[self.stage].get(event, self.stage)
        self.is_closing = stage in _CLOSING
        self.expects_input = stage in _WITH_INPUT
        self.is_leaving = stage in _LEAVING
        self.has_given_up = stage in _GIVEN_UP
        self.lingers = stage in _LINGERING
        self.runs_commands = not (self.is_closing or self.is_interrupted)

    def interrupt(self) -> None:
        self.is_interrupted, self.runs_commands = True, False

    def go_on(self) -> None:
        """End the interruption."""
        self.is_interrupted, self.runs_commands = False, not self.is_closing
