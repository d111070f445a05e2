"""Mutable class attributes and slots are state, other class attributes are not, and replies are copies."""

# ruff: noqa: RUF012

import enum
import json
import logging
import threading
from array import array
from collections import ChainMap, Counter, OrderedDict, UserDict, UserList, defaultdict, deque
from collections.abc import Callable, Iterable, Sized
from dataclasses import dataclass, field
from decimal import Decimal
from types import MappingProxyType, SimpleNamespace
from typing import Any, ClassVar, NamedTuple

import msgspec
import pytest

from respraft.library.adapter import Fresh, UserMachine, pieces_of
from respraft.library.attributes import share_what_is_no_state
from respraft.library.errors import SnapshotFailed
from respraft.library.machine import Context, Machine
from respraft.library.snapshot_store import SnapshotStore
from respraft.replica.state_machine import CommittedBatch
from respraft.storage.state_memory import MemoryStateStore


class Node:
    """A machine with its store."""

    def __init__(self, user: Machine, store: MemoryStateStore | None = None) -> None:
        self.user: Any = user
        self.store = store or MemoryStateStore()
        share_what_is_no_state(user)
        self.machine = UserMachine(self.store, user, fresh=Fresh.of(user))

    def write(self, *commands: bytes) -> list[Any]:
        replies = self.machine.apply(CommittedBatch(1, 1, [[b"", command] for command in commands]))
        self.machine.commit({b"any": b""})
        return replies

    def read(self) -> Any:
        return (self.machine.read([(0, [b"", b""])], 0, 0) or [])[0]

    def restarted(self, user: Machine | None = None) -> "Node":
        self.machine.flush()
        return Node(user or type(self.user)(), self.store)


@dataclass
class Box:
    things: list[Any] = field(default_factory=list)


@dataclass(slots=True, frozen=True)
class Frozen:
    things: list[Any]


class Pair(NamedTuple):
    name: str
    things: list[Any]


class Table(dict[Any, Any]):
    pass


class Register(UserDict[Any, Any]):
    pass


@dataclass
class Heap(Box, Sized):
    def __len__(self) -> int:
        return len(self.things)


class Colour(enum.Enum):
    RED = 1


def _set(value: Any, number: int) -> None:
    value[number] = (number, Colour.RED, 1 << 70, "\udc80ü")


def _append(value: Any, number: int) -> None:
    value.append(number)


def _append_inside(value: Any, number: int) -> None:
    value.things.append(Pair("inner", [Box([number]), frozenset({number})]))


DEFAULTS: list[tuple[Callable[[], Any], Callable[[Any, int], object]]] = [
    (list, _append),
    (bytearray, _append),
    (lambda: deque(maxlen=3), _append),
    (set, set.add),
    (dict, _set),
    (OrderedDict, _set),
    (Table, _set),
    (Register, _set),
    (ChainMap, _set),
    (UserList, _append),
    (lambda: array("q"), _append),
    (Heap, _append_inside),
    (lambda: {"price": Decimal(1), "function": len}, _set),
    (Counter, lambda value, number: value.update([number % 2])),
    (lambda: defaultdict(lambda: defaultdict(list)), lambda value, number: value[number % 2][0].append(1)),
    (lambda: {"a": {"b": []}}, lambda value, number: value["a"]["b"].append(number)),
    (lambda: ([], 1), lambda value, number: value[0].append(number)),
    (Box, _append_inside),
    (lambda: Frozen([]), _append_inside),
    (lambda: Pair("outer", []), _append_inside),
    (lambda: SimpleNamespace(things=[]), _append_inside),
]


@pytest.mark.parametrize("place", ["class", "mixin", "slot"])
@pytest.mark.parametrize(("new", "change"), DEFAULTS)
def test_a_mutable_attribute_is_state(new: Any, change: Any, place: str) -> None:
    class Mixin:
        value = new()

    class Base(Machine):
        def apply(self, command: bytes, context: Context) -> None:
            change(self.value, abs(int(command)))  # type: ignore[attr-defined]
            assert int(command) > 0

    class InClass(Base):
        value = new()

    class Inherited(Mixin, Base):
        pass

    class InSlot(Base):
        __slots__ = ("value",)

        def __init__(self) -> None:
            self.value = new()

    kind = {"class": InClass, "mixin": Inherited, "slot": InSlot}[place]
    if place == "slot" and ("price" in repr(new()) or isinstance(new(), defaultdict)):
        with pytest.raises(SnapshotFailed, match="attribute value contains"):  # No default knows these.
            Node(kind())
        return
    expected = new()
    node, neighbour = Node(kind()), Node(kind())
    for numbers in ((1, 2), (3, 4)):
        node.write(b"%d" % numbers[0], b"-9", b"%d" % numbers[1])
        node = node.restarted()
        for number in numbers:
            change(expected, number)
        assert (type(node.user.value), node.user.value) == (type(expected), expected)
    assert neighbour.user.value == kind().value == new()  # type: ignore[attr-defined]
    neighbour.machine.restore(node.store)
    assert neighbour.user.value == expected


class Queue(Machine):
    items: ClassVar[list[Any]] = []

    def apply(self, command: bytes, context: Context) -> Any:
        self.items.append([command])
        assert command != b"bad"
        return self.items

    def read(self, query: bytes, context: Context) -> Any:
        return self.items


def test_what_init_adds_belongs_to_one_machine() -> None:
    @dataclass(slots=True)
    class Seeded(Queue):
        seed: int = 1

        def __post_init__(self) -> None:
            self.items.append(self.seed)

    node = Node(Seeded(7))
    assert Node(Seeded()).read() == [1]
    node.write(b"a")
    node = node.restarted()
    assert (node.user.seed, node.read()) == (7, [7, [b"a"]])


def test_objects_that_two_places_of_an_attribute_share_stay_one_object() -> None:
    class Graph(Machine):
        root = Box()

        def apply(self, command: bytes, context: Context) -> None:
            self.root.things += [self.root, *[Box()] * 2]

    node = Node(Graph())
    node.write(b"")
    root = node.restarted().user.root
    assert root.things[0] is root
    assert root.things[1] is root.things[2]


def test_a_snapshot_of_an_earlier_release_leaves_defaults_and_slots_as_they_are_new() -> None:
    class Slotted(Queue):
        __slots__ = ("calls", "later")

        def __init__(self) -> None:
            self.calls = 0

        def apply(self, command: bytes, context: Context) -> Any:
            self.calls += 1
            self.later = True
            return super().apply(command, context)

    store = MemoryStateStore()
    SnapshotStore(store).write([msgspec.msgpack.encode({"count": 3})], {})
    node = Node(Slotted(), store)
    node.write(b"bad")
    assert (node.user.count, node.user.calls, node.read(), hasattr(node.user, "later")) == (3, 0, [], False)


def test_class_attributes_that_are_no_state_are_not_stored_and_keep_their_identity() -> None:
    class Service(Queue):
        log = logging.getLogger("service")
        lock = threading.Lock()
        done = threading.Event()
        missing = object()
        colour = Colour.RED
        point = (1, 2)
        allowed = {"a", "b", "c"}
        actions = {b"x": lambda: 1, b"y": len}

    node = Node(Service())
    node.write(b"a")
    assert msgspec.msgpack.decode(b"".join(pieces_of(node.user))) == {"items": [[b"a"]]}
    for name in ("log", "lock", "done", "missing", "colour", "point"):
        assert getattr(node.restarted().user, name) is getattr(Service, name)

    class NextVersion(Service):
        allowed = {"d"}

    user = node.restarted(NextVersion()).user
    assert (user.allowed, user.actions, user.items) == ({"d"}, Service.actions, [[b"a"]])


def test_objects_that_are_keys_or_constants_keep_their_identity() -> None:
    class Phase:
        def __init__(self, name: str) -> None:
            self.name = name

    idle, busy = Phase("idle"), Phase("busy")

    class Phases(Machine):
        ORDER = [idle, busy]
        counts = {idle: 0, busy: 0}

        def apply(self, command: bytes, context: Context) -> None:
            self.counts[self.ORDER[1]] += 1

    node = Node(Phases())
    node.write(b"")
    assert node.restarted().user.counts == {idle: 0, busy: 1}


def test_an_attribute_that_init_sets_is_stored_although_it_equals_the_default() -> None:
    class Careful(Machine):
        items: list[int] = []

        def __init__(self) -> None:
            self.items = []

    assert msgspec.msgpack.decode(b"".join(pieces_of(Careful()))) == {"items": []}


def test_callbacks_that_a_new_machine_adds_to_a_class_attribute_are_no_state() -> None:
    class Watched(Machine):
        listeners: list[Any] = []

        def apply(self, command: bytes, context: Context) -> None:
            for listener in self.listeners:
                listener(command)

    heard: list[bytes] = []
    user = Watched()
    user.listeners.append(heard.append)
    node = Node(user)
    node.write(b"a")
    node.restarted().write(b"b")
    assert heard == [b"a", b"b"]


def test_a_snapshot_of_the_user_sees_changed_defaults_and_no_constants() -> None:
    class Own(Machine):
        allowed = {"a", "b"}
        words: list[str] = []

        def apply(self, command: bytes, context: Context) -> None:
            self.words.append(command.decode())

        def snapshot(self) -> Iterable[bytes]:
            yield json.dumps(vars(self)).encode()

        def restore(self, pieces: Iterable[bytes]) -> None:
            self.__dict__ = json.loads(b"".join(pieces))

    node = Node(Own())
    node.write(b"a")
    assert (node.restarted().user.words, Own.words) == (["a"], [])


def test_a_value_that_cannot_be_stored_fails_the_snapshot_so_that_the_log_keeps_the_command() -> None:
    class Prices(Machine):
        prices: list[Decimal] = []

        def apply(self, command: bytes, context: Context) -> None:
            self.prices.append(Decimal(1))

    node = Node(Prices())
    node.write(b"")
    with pytest.raises(SnapshotFailed, match="attribute prices contains a Decimal"):
        node.machine.flush()


def test_a_change_of_the_class_itself_gets_one_warning(caplog: pytest.LogCaptureFixture) -> None:
    class Global(Machine):
        items: list[bytes] = []

        def apply(self, command: bytes, context: Context) -> None:
            type(self).items.append(command)

    node = Node(Global())
    for _ in range(2):
        node.write(b"a")
        node.machine.flush()
    assert caplog.text.count("Global.items has changed in the class") == 1


def test_a_reply_shows_the_state_after_its_own_command_and_changing_it_changes_nothing() -> None:
    node = Node(Queue())
    first, second = node.write(b"a", b"b")
    assert (first, second) == ([[b"a"]], [[b"a"], [b"b"]])
    second[0].clear()
    node.read()[1].clear()
    assert node.read() == [[b"a"], [b"b"]]


class Guarded:
    def __init__(self, things: list[Any]) -> None:
        self.things, self.lock = things, threading.Lock()


@pytest.mark.parametrize(
    ("wrap", "unwrap"),
    [
        (lambda items: (items,), lambda reply: reply[0]),
        (lambda items: {1: items}.values(), lambda reply: next(iter(reply))),
        (lambda items: {1: items}.items(), lambda reply: dict(reply)[1]),
        (lambda items: MappingProxyType({1: items}), lambda reply: reply[1]),
        (lambda items: (each for each in [items]), next),
        (lambda items: iter([items]), next),
        (lambda items: [threading.Lock(), items], lambda reply: reply[1]),
        (lambda items: deque([items]), deque.pop),
        (Box, lambda reply: reply.things),
        (Guarded, lambda reply: reply.things),
    ],
)
def test_no_kind_of_reply_leads_to_the_state(wrap: Any, unwrap: Any) -> None:
    class Wrapping(Queue):
        def apply(self, command: bytes, context: Context) -> Any:
            return wrap(super().apply(command, context))

    node = Node(Wrapping())
    items = unwrap(node.write(b"a")[0])
    assert items == [[b"a"]]
    items[0].clear()
    assert node.read() == [[b"a"]]


@pytest.mark.parametrize("marker", [object(), Colour.RED, len, Box, threading.Event()])
def test_a_reply_that_has_only_an_identity_keeps_it(marker: object) -> None:
    class Marking(Machine):
        def apply(self, command: bytes, context: Context) -> Any:
            return marker

    assert Node(Marking()).write(b"")[0] is marker
