"""New code whose classes do not fit the stored state loses nothing: it works, or its start is refused."""

import enum
import os
import sys
import uuid
from dataclasses import field, make_dataclass
from datetime import date, datetime, time
from types import SimpleNamespace

import msgspec
import pytest

import respraft
from respraft.library.values import MANY
from tests.integration.library.machines import alone


class Rows(respraft.Machine):
    def __init__(self):
        self.rows = []

    @respraft.write
    def add(self, context, count: int) -> None:
        self.rows += [sys.modules[__name__].Row(5) for _ in range(count)]

    @respraft.read
    def last(self, context) -> str:
        return repr(self.rows[-1])


class LaterRows(Rows, version=2):
    pass


@pytest.fixture
def run(tmp_path, monkeypatch):
    """Start a program that has this class of rows, add some, and return the last one."""

    def run(row, machine=Rows, count=0):
        row.__module__ = __name__
        monkeypatch.setattr(sys.modules[__name__], "Row", row, raising=False)
        with alone(machine(), tmp_path) as node:
            node.call(Rows.add, count)
            return node.call(Rows.last)

    return run


def struct(*names):
    return msgspec.defstruct("Row", [(name, int, 0) for name in names])


@pytest.mark.parametrize("count", [1, MANY])
@pytest.mark.parametrize(("names", "machine"), [(["cents", "age"], Rows), (["age"], LaterRows)])
def test_a_field_that_is_renamed_or_that_an_upgrade_may_need_is_not_dropped(run, names, machine, count):
    run(struct("euros", "age"), count=count)
    with pytest.raises(respraft.StartRefused, match="Row has no field euros.* Keep it"):
        run(struct(*names), machine)
    assert run(struct("euros", "age")) == "Row(euros=5, age=0)"


def test_a_field_can_be_removed_after_the_upgrade(run, caplog):
    run(struct("euros"), count=1)
    assert run(struct("euros", "cents"), LaterRows) == "Row(euros=5, cents=0)"
    assert run(struct("cents"), LaterRows) == "Row(cents=0)"
    assert "Row has no field euros, so its stored values are dropped" in caplog.text


class Stamp(msgspec.Struct):
    day: date = msgspec.field(default_factory=date.today)


def this_year():
    return date.today().year  # noqa: DTZ011


@pytest.mark.parametrize(
    "varying",
    [
        *(uuid.uuid4, date.today, lambda: [this_year()], Stamp),
        *(os.getpid, os.getcwd, os.getuid, os.cpu_count, lambda: os.getenv("ZONE")),
    ],
)
def test_a_new_field_whose_default_would_differ_between_nodes_is_refused(run, varying):
    def with_id(factory):
        return make_dataclass("Row", ["euros", ("id", object, field(default_factory=factory))])

    run(make_dataclass("Row", ["euros"]), count=1)
    with pytest.raises(respraft.StartRefused, match="new field id of Row .* in an upgrade"):
        run(with_id(varying))
    assert run(with_id(lambda: [1])) == "Row(euros=5, id=[1])"


def now():
    """Only its name is that of a clock."""
    return time()


@pytest.mark.parametrize("midnight", [time, now, datetime.min.time, lambda: datetime.min.time()])  # noqa: DTZ901, PLW0108
def test_a_new_field_may_have_a_fixed_time_of_day(run, midnight):
    run(make_dataclass("Row", ["euros"]), count=1)
    row = make_dataclass("Row", ["euros", ("opens", object, field(default_factory=midnight))])
    assert run(row) == "Row(euros=5, opens=datetime.time(0, 0))"


def test_a_renamed_member_of_an_enum_needs_its_old_name_as_an_alias(run):
    run(enum.Enum("Row", {"CANCELED": 5}), count=1)
    with pytest.raises(respraft.StartRefused, match="needs Row.CANCELED, .* alias"):
        run(enum.Enum("Row", {"CANCELLED": 5}))
    assert run(enum.Enum("Row", {"CANCELLED": 5, "CANCELED": 5})) == "<Row.CANCELLED: 5>"


def test_a_new_attribute_shares_an_old_one_as_its_init_says(run, tmp_path):
    class Named(Rows):
        def __init__(self):
            super().__init__()
            self.named = {"all": self.rows, "none": []}

        @respraft.read
        def counts(self, context) -> list[int]:
            return [len(each) for each in self.named.values()]

    run(struct("euros"), count=1)
    with alone(Named(), tmp_path) as node:
        node.call(Rows.add, 1)
        assert node.call(Named.counts) == [2, 0]


def test_a_new_attribute_shares_an_inner_part_of_an_old_one(tmp_path):
    class Queues(respraft.Machine):
        def __init__(self):
            self.queues = {"main": (SimpleNamespace(jobs=[]),), "spare": []}

        @respraft.write
        def add(self, context) -> None:
            self.queues["main"][0].jobs.append(1)
            self.queues.pop("spare", None)

    class Shortcuts(Queues):
        def __init__(self):
            super().__init__()
            self.shortcuts = [self.queues["main"][0].jobs, self.queues["spare"]]

    for machine, count in ((Queues, 1), (Shortcuts, 2), (Shortcuts, 3)):
        with alone(machine(), tmp_path) as node:
            node.call(Queues.add)
            assert machine is Queues or node.read(b"shortcuts") == [[1] * count, []]
