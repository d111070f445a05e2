"""What is measured of commands, and which one is blamed for a slow call."""

from itertools import product

from respraft.engine.command_stats import Meter
from respraft.replica.columns import Columns


class Clock:
    now_s = 0.0

    def __call__(self) -> float:
        return self.now_s


def words(text: str) -> list[bytes]:
    return text.encode().split()


def run(meter: Meter, clock: Clock, took_us: int, *commands: str, heavy: int | None = None) -> None:
    """Count a call of the machine with these commands."""
    calls = [words(command) for command in commands]
    start_s = clock.now_s
    if heavy is not None:
        meter.heavy.append(calls[heavy])
    clock.now_s += took_us / 1_000_000
    meter.count(calls, start_s)


def test_commands_share_the_time_of_their_call() -> None:
    clock = Clock()
    meter = Meter(clock)
    run(meter, clock, 100, "GET a")
    run(meter, clock, 90, "get a", "SET b 1", "Get c")
    usage = meter.usage()
    assert {name: (each.calls, round(each.took_us)) for name, each in usage.items()} == {
        "get": (3, 160),
        "set": (1, 30),
    }
    assert sum(usage["get"].histogram) == 3
    start_s = clock.now_s
    meter.count(Columns(b"GET", [[b"a"] * 1000]), start_s)
    assert meter.usage()["get"].calls == 1003
    meter.reset()
    assert meter.usage() == {}


def test_commands_of_users_count_under_their_own_names() -> None:
    clock = Clock()
    meter = Meter(clock)
    run(meter, clock, 10, "AS alice GET a")
    run(meter, clock, 10, "AS alice GET a", "SET b 1")
    meter.count(Columns(b"AS", [[b"alice"] * 3, [b"GET", b"DEL", b"GET"], [b"a"] * 3]), clock.now_s)
    assert {name: each.calls for name, each in meter.usage().items()} == {"del": 1, "get": 4, "set": 1}


def test_the_command_with_the_most_work_is_slow() -> None:
    clock = Clock()
    meter = Meter(clock)
    meter.slow_us = 10_000
    slow: list[tuple[list[bytes], int]] = []
    meter.on_slow = lambda args, took_us: slow.append((args, took_us))
    run(meter, clock, 9_000, "KEYS *")
    assert slow == []
    run(meter, clock, 12_000, "AS alice KEYS *")
    run(meter, clock, 15_000, "GET a", "KEYS *", "GET b", heavy=1)
    run(meter, clock, 20_000, "GET a", "EVAL x 0", "GET b")
    assert [(b" ".join(args), took_us) for args, took_us in slow] == [
        (b"KEYS *", 12_000),
        (b"KEYS *", 15_000),
        (b"EVAL x 0", 20_000),
    ]


def test_all_spellings_of_a_command_have_one_counter() -> None:
    clock = Clock()
    meter = Meter(clock)
    run(meter, clock, 10, *map("".join, product(*zip("ZRANGEBYSCORE", "zrangebyscore", strict=True))))
    run(meter, clock, 10, "GET a")
    assert {name: each.calls for name, each in meter.usage().items()} == {"get": 1, "zrangebyscore": 2**13}
