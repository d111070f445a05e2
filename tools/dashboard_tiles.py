"""The first row of the dashboard: is it safe?

The nodes with the same `namespace`, `job` and `group` are one Raft cluster. A tile judges each of the chosen
clusters alone, and shows the worst. A cluster in which no node answers still counts, so that a healthy one
cannot hide it. The thresholds alone decide the colour, so a state without a measure has a number of its own.

The queries work without the rules of conf/alerts.yml. With them, they also leave out a node that does not
know of its removal.
"""

from dataclasses import dataclass, field
from typing import Final

from respraft.monitoring.diagnosis import LAG_MS
from respraft.status.findings import Kind
from tools.monitoring import recorded

NEUTRAL: Final = "gray"

UNKNOWN: Final = -0.2
UNUSED: Final = -0.1
NEVER: Final = 10**10
"""Stands for an age of +Inf."""


@dataclass(frozen=True)
class Tile:
    """One number. Below the first of `colours`, and without data, it is neutral."""

    title: str
    description: str
    expression: str
    colours: dict[float, str]
    """The colour from each value upwards."""
    words: dict[float, str] = field(default_factory=dict)
    """What is shown in place of a value."""
    unit: str = "none"


@dataclass(frozen=True)
class Table:
    """The labels of some series: `columns`, and then those of their cluster."""

    title: str
    description: str
    expression: str
    columns: tuple[str, ...]


CLUSTER: Final = "namespace, job, group"
NODE: Final = "namespace, job, instance"


def _each(aggregation: str, series: str, *labels: str) -> str:
    """Aggregate within each cluster."""
    return f"{aggregation} by ({', '.join((CLUSTER, *labels))}) ({series})"


def _first(*choices: str) -> str:
    """Return the first choice that has a value, for each set of labels."""
    return " or ".join(f"({each})" for each in choices)


def _found(*kinds: Kind) -> str:
    return f'respraft_finding{{name=~"{"|".join(kind.label for kind in kinds)}"}} == 1'


def _present(series: str) -> str:
    """Leave out the nodes that were removed from their cluster."""
    return f"({series}) unless on ({NODE}) (respraft_is_removed == 1 or respraft:removed)"


def _count(series: str) -> str:
    """Count the nodes of each cluster that have a series. One that is scraped twice counts once."""
    targets = f"({recorded('respraft:member')}) and on ({NODE}) ({series})"
    return _each("count", _each("group", targets, "member"))


_UP: Final = recorded("respraft:up")
_CLUSTERS: Final = _each("group", _UP)
_FOLLOWS: Final = "respraft_has_leader == 1"


def _unknown_without(series: str) -> str:
    """Return `UNKNOWN` if a cluster has none of these series."""
    return f"group({_CLUSTERS} unless on ({CLUSTER}) ({series})) * {UNKNOWN}"


def _quorum() -> Tile:
    # A group without slots serves no clients, but its nodes vote.
    unready = f"respraft_is_ready == 0 unless on ({NODE}) {_found(Kind.AWAITS_SLOTS, Kind.NO_SLOTS)}"
    ready = _count(f"{_FOLLOWS} unless respraft_is_learner == 1 unless ({unready})")
    voters = _each("max", f"respraft_voters and {_FOLLOWS}")
    spare = f"clamp_min({ready} - floor({voters} / 2) - 1, -1)"
    return Tile(
        "Quorum",
        "How many more voters may fail in the worst group. A voter counts if it answers Prometheus, knows a "
        "leader and is ready. Complete: all voters are ready, but one or two have none to spare.",
        f"min({_first(f'{spare} != 0', f'({ready} >= bool {voters}) / 2', f'-{_CLUSTERS}')})",
        {-1: "red", 0: "orange", 0.5: "green"},
        {-1: "Lost", 0: "None to spare", 0.5: "Complete"},
        "suffix:to spare",
    )


def _leader() -> Tile:
    split = _each("group", _present(_found(Kind.SPLIT_BRAIN)))
    leaders = _count("respraft_is_leader == 1")
    return Tile(
        "Leader",
        "Whether each group has one leader. The table of nodes names it. There can be several for a moment, "
        "while an old leader is cut off and cannot commit. If that lasts, two clusters run.",
        _first(
            f"group({_CLUSTERS} unless {leaders}) * 0", f"group({split}) * 2", f"clamp_max(max({leaders}), 2)"
        ),
        {0: "red", 1: "green", 2: "red"},
        {0: "None", 1: "Elected", 2: "Several"},
    )


def _nodes_down() -> Tile:
    answering = _present("respraft_members > 0")
    members = _first(_each("max", f"respraft_members and {_FOLLOWS}"), _each("max", answering))
    missing = f"clamp_min(({members}) - {_count(answering)}, 0)"
    # Only the targets are left to count if no member answers.
    silent = _each("count", _each("group", _present(f"({_UP}) == 0"), "instance"))
    return Tile(
        "Nodes down",
        "Members that Prometheus cannot scrape, including learners. The table of nodes names them.",
        f"sum({_first(missing, silent)})",
        {0: "green", 1: "orange"},
    )


def _open(selector: str) -> str:
    return _each("group", _present(f"respraft_finding{selector} == 1"), "name", "severity")


def _findings() -> Tile:
    problems = _open('{severity="problem"}')
    return Tile(
        "Open findings",
        "Problems that `respraft status` reports, without notes. The table of findings names them.",
        _first(f"count({problems})", _unknown_without("respraft_finding"), "group(respraft_finding) * 0"),
        {0: "green", 1: "orange"},
        {UNKNOWN: "Unknown"},
    )


def _backup() -> Tile:
    age = _each("min", "respraft_backup_age_seconds")
    limit = _each("min", "respraft_backup_age_limit_seconds")
    faults = _present(_found(Kind.BACKUPS_FAILING, Kind.BACKUPS_LATE, Kind.BACKUPS_MISSING, Kind.ARCHIVE_GAP))
    bad = _first(f"{age} > {limit}", f"{age} and on ({CLUSTER}) ({faults})")
    off = _found(Kind.NO_BACKUPS)
    return Tile(
        "Last backup",
        "Age of the newest point that can be restored, in the worst group. Red: it is above the limit that "
        "follows from the settings, or the backups of a node fail. Never: nothing can be restored.",
        _first(
            # Each cluster has its own limit, so the sign has the verdict. Grafana shows a minus as "ago".
            f"-clamp(max({bad}), 1, {NEVER})",
            _unknown_without(f"respraft_backup_age_seconds or {off}"),
            f"group({off} unless on ({CLUSTER}) respraft_backup_age_seconds) * {UNUSED}",
            f"max({age})",
        ),
        {-NEVER: "red", UNKNOWN: NEUTRAL, 0: "green"},
        {-NEVER: "Never", UNKNOWN: "Unknown", UNUSED: "Off"},
        "dtdurations",
    )


def _learner_lag() -> Tile:
    lags = _present("respraft_learner_lag_seconds")
    worst = f"clamp_max(max({_each('min', lags, 'learner')}), {NEVER})"  # Each node has an upper bound.
    limit_s = LAG_MS / 1000
    return Tile(
        "Learner lag",
        f"A failover to the worst learner would lose the writes of this time. The limit is {limit_s:g} s.",
        _first(
            f"{worst} >= {limit_s:g}",
            _unknown_without("respraft_learner_lag_seconds or respraft_members == respraft_voters"),
            worst,
            f"group(respraft_members) * {UNUSED}",
        ),
        {0: "green", limit_s: "orange"},
        {UNKNOWN: "Unknown", UNUSED: "No learners", NEVER: "Never caught up"},
        "s",
    )


def _states() -> str:
    """Return a series for each node, with the first state that applies as a label. The worst come first."""
    states = {
        "down": f"({_UP}) == 0",
        "no leader": "respraft_has_leader == 0",
        "not ready": "respraft_is_ready == 0",
        "leader": "respraft_is_leader == 1",
        "learner": "respraft_is_learner == 1",
        "follower": _FOLLOWS,
    }
    nodes = f" or on ({NODE}) ".join(
        f'label_replace({_each("group", series, "instance")} * {place}, "state", "{state}", "", "")'
        for place, (state, series) in enumerate(states.items())
    )
    return f"sort({_present(nodes)})"


TILES: Final = (_quorum(), _leader(), _nodes_down(), _findings(), _backup(), _learner_lag())
TABLES: Final = (
    Table("Nodes", "The state of each node, the worst first.", _states(), ("instance", "state")),
    Table(
        "Findings",
        "Open problems, and then notes. `respraft status` and docs/findings.md say what to do.",
        "sort(" + _first(_open('{severity="problem"}'), _open('{severity="note"}') + " * 2") + ")",
        ("name", "severity"),
    ),
)
