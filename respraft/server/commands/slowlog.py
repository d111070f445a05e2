"""SLOWLOG and LATENCY: which commands keep this node busy for long (`server/stats/slowlog.py`)."""

from itertools import accumulate
from typing import Any, Final

from respraft.engine.catalog.definition import ADMIN, LOADING, NO_SCRIPT, STALE, Args, command
from respraft.engine.catalog.documentation import help_reply
from respraft.engine.command_stats import Usage
from respraft.engine.parsing.numbers import parse_int64
from respraft.resp.errors import ReplyError, quoted, wrong_subcommand
from respraft.resp.replies import OK, Reply, Verbatim
from respraft.server.commands.views import ClientView, ServerView

_FLAGS: Final = ADMIN | LOADING | STALE

_SLOWLOG_HELP: Final = (
    "GET [<count>]",
    "    Return top <count> entries from the slowlog (default: 10, -1 mean all).",
    "    Entries are made of:",
    "    id, timestamp, time in microseconds, arguments array, client IP and port,",
    "    client name",
    "LEN",
    "    Return the length of the slowlog.",
    "RESET",
    "    Reset the slowlog.",
)

_LATENCY_HELP: Final = (
    "DOCTOR",
    "    Return a human readable latency analysis report.",
    "GRAPH <event>",
    "    Return an ASCII latency graph for the <event> class.",
    "HISTORY <event>",
    "    Return time-latency samples for the <event> class.",
    "LATEST",
    "    Return the latest latency samples for all events.",
    "RESET [<event> ...]",
    "    Reset latency data of one or more <event> classes.",
    "    (default: reset all data for all event classes)",
    "HISTOGRAM [COMMAND ...]",
    "    Return a cumulative distribution of latencies in the format of a histogram for the specified "
    "command names.",
    "    If no commands are specified then all histograms are replied.",
)


@command("SLOWLOG|GET", arity=-2, flags=_FLAGS, differs=True)
def slowlog_get(server: ServerView, _client: ClientView, args: Args) -> Reply:
    """Return the slow commands of this node, including writes from clients of other nodes."""
    if len(args) > 3:
        raise wrong_subcommand("SLOWLOG", args[1])
    entries = list(server.stats.slow_log.commands)
    count = 10
    if len(args) == 3:
        try:
            count = parse_int64(args[2])
        except ReplyError:
            count = -2
        if count < -1:
            raise ReplyError("ERR", "count should be greater than or equal to -1")
    chosen = entries if count == -1 else entries[:count]
    return [[each.number, each.time_s, each.took_us, each.args, each.address, each.name] for each in chosen]


@command("SLOWLOG|LEN", arity=2, flags=_FLAGS)
def slowlog_len(server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """Return how many slow commands are kept."""
    return len(server.stats.slow_log.commands)


@command("SLOWLOG|RESET", arity=2, flags=_FLAGS)
def slowlog_reset(server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """Forget the slow commands."""
    server.stats.slow_log.commands.clear()
    return OK


@command("SLOWLOG|HELP", arity=2, flags=LOADING | STALE)
def slowlog_help(server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """Explain the subcommands."""
    return help_reply("SLOWLOG", _SLOWLOG_HELP, server.compat)


@command("LATENCY|LATEST", arity=2, flags=_FLAGS | NO_SCRIPT, differs=True)
def latest(server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """Return the latest latency spike of this node. The only event is `command`."""
    return [
        [event.encode(), *samples[-1], max(took_ms for _, took_ms in samples)]
        for event, samples in server.stats.slow_log.events.items()
    ]


@command("LATENCY|HISTORY", arity=3, flags=_FLAGS | NO_SCRIPT)
def history(server: ServerView, _client: ClientView, args: Args) -> Reply:
    """Return all spikes of one kind."""
    return [list(sample) for sample in server.stats.slow_log.events.get(args[2].decode("latin-1"), ())]


@command("LATENCY|GRAPH", arity=3, flags=_FLAGS | NO_SCRIPT)
def graph(server: ServerView, _client: ClientView, args: Args) -> Reply:
    """Draw the spikes of one kind."""
    samples = server.stats.slow_log.events.get(args[2].decode("latin-1"))
    if not samples:
        raise ReplyError("ERR", f"No samples available for event '{quoted(args[2])}'")
    most = max(took_ms for _, took_ms in samples)
    low = min(took_ms for _, took_ms in samples)
    lines = [f"{quoted(args[2])} - high {most} ms, low {low} ms (all time high {most} ms)", "-" * 80]
    lines += [f"{took_ms:>8} ms {'#' * max(1, 60 * took_ms // max(1, most))}" for _, took_ms in samples]
    return Verbatim("txt", "\n".join([*lines, ""]).encode())


@command("LATENCY|DOCTOR", arity=2, flags=_FLAGS | NO_SCRIPT)
def doctor(server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """Say in words what was slow."""
    threshold_ms = server.config.client.latency_threshold_ms
    if not threshold_ms:
        text = (
            "Latency monitoring is off. CONFIG SET latency-monitor-threshold <milliseconds> begins it. The "
            "metrics of the HTTP port always show how long writes, reads and the disk take.\n"
        )
    elif not server.stats.slow_log.events:
        text = f"No command has kept this node busy for {threshold_ms} ms or longer.\n"
    else:
        spikes = server.stats.slow_log.events["command"]
        worst = max(took_ms for _, took_ms in spikes)
        text = (
            f"{len(spikes)} commands have kept this node busy for {threshold_ms} ms or longer, the worst one "
            f"for {worst} ms. Other clients wait meanwhile. SLOWLOG GET shows the commands. Read large "
            "collections in parts, with SCAN, HSCAN, SSCAN or ZSCAN.\n"
        )
    return Verbatim("txt", text.encode())


@command("LATENCY|RESET", arity=-2, flags=_FLAGS | NO_SCRIPT)
def reset(server: ServerView, _client: ClientView, args: Args) -> Reply:
    """Forget the spikes of some kinds, or all."""
    events = server.stats.slow_log.events
    chosen = [name.decode("latin-1").lower() for name in args[2:]] or list(events)
    return len([event for event in chosen if events.pop(event, None)])


@command("LATENCY|HISTOGRAM", arity=-2, flags=_FLAGS | NO_SCRIPT)
def histogram(server: ServerView, _client: ClientView, args: Args) -> Reply:
    """Return how many calls of each command took how long."""
    chosen = {name.decode("latin-1").lower() for name in args[2:]}
    return {
        name.encode(): _histogram(usage)
        for name, usage in server.stats.meter.usage().items()
        if usage.calls and (not chosen or name in chosen or name.partition("|")[0] in chosen)
    }


@command("LATENCY|HELP", arity=2, flags=LOADING | STALE)
def latency_help(server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """Explain the subcommands."""
    return help_reply("LATENCY", _LATENCY_HELP, server.compat)


def _histogram(usage: Usage) -> dict[bytes, Any]:
    totals = list(accumulate(usage.histogram))
    steps = {1 << place: total for place, total in enumerate(totals) if usage.histogram[place]}
    return {b"calls": usage.calls, b"histogram_usec": steps}
