"""Deliberate errors in the rules for which cluster a node or a proxy belongs to. See `mutations.py`."""

from collections.abc import Callable
from typing import Any, Final

from respraft.bootstrap import decision, facts, running_cluster, succession, writes
from respraft.bootstrap.guard import ClusterGuard
from respraft.bootstrap.inquiry import Inquiry
from respraft.node.node import ConsensusNode
from respraft.proxy import histories
from respraft.proxy.nodes import Nodes
from respraft.raft.configuration import Configuration
from respraft.replica.membership import bootstrap
from tests.simulation.belonging.run import BelongingSimulation
from tests.simulation.mutations import Mutation
from tests.simulation.mutations_sharded import _edit


def _mutation(breaks: str, function: Callable[..., Any], old: str, new: str, shows: str) -> Mutation:
    return Mutation(breaks, 400, _edit(function, old, new), shows=shows, kind=BelongingSimulation)


BELONGING_MUTATIONS: Final = (
    _mutation(
        "a lone founder never yields", decision._run, "disk.is_lone_founder", "False", "lists its address"
    ),
    _mutation(
        "a restored or loaded node yields", facts.began_empty, "index >= GAP_MIN", "False", "no lone founder"
    ),
    _mutation(
        "a recovered node yields",
        facts.is_lone_founder,
        "return is_alone and began_empty(configuration, index, state_number)",
        "return configuration is not None and len(configuration.members) == 1 and state_number == 1",
        "no lone founder",
    ),
    _mutation(
        "a node gives up its writes",
        writes._any_write,
        "words not in _NO_DATA",
        "False",
        "gives up its writes",
    ),
    _mutation(
        "a compaction hides a write",
        writes.note_compaction,
        "_any_write(entries)",
        "False",
        "gives up its writes",
    ),
    _mutation(
        "a compaction counts as a write",
        writes.has_writes,
        "not _is_unwritten(node, base)",
        "True",
        "does not rejoin",
    ),
    _mutation(
        "a node without a write stays out",
        decision._serve,
        "if disk.has_writes",
        "if True",
        "does not rejoin",
    ),
    _mutation(
        "an old copy of the only member serves on",
        decision._run,
        "_is_outgrown(disk, answer)",
        "False",
        "old copy",
    ),
    _mutation("the old site resumes", decision._resume, "run.age_s > successor.age_s", "True", "has asked"),
    _mutation("a node that starts does not ask", decision._resume, "bool(run.unheard)", "False", "has asked"),
    _mutation(
        "a cluster that has kept running stops",
        decision._resume,
        "run.age_s > successor.age_s",
        "False",
        "kept running",
    ),
    _mutation(
        "one node that has kept running counts as a quorum",
        succession.quorum_since,
        "quorum.has_quorum(nodes)",
        "True",
        "beside its successor",
    ),
    _mutation(
        "a rolling restart ends the run",
        succession.Succession._tell,
        "now_s - self._since_s,\n            not self._is_asking,\n            None if",
        "now_s - self._started_s,\n            not self._is_asking,\n            None if True or",
        "kept running",
    ),
    _mutation("a rival is not reported", decision._run, "{*_rivals(disk, heard)}", "()", "does not report"),
    _mutation(
        "a new founder serves at once",
        decision._doubt,
        "disk.is_founding and heard",
        "False and heard",
        "before former peers",
    ),
    _mutation(
        "a restart ends the wait of a founder",
        ClusterGuard.before_start,
        "exists(node.config.node.data_dir / File.FOUNDING)",
        "False",
        "before former peers",
    ),
    _mutation(
        "an empty founder ignores --join", decision._doubt, "settings.joins", "False", "in spite of --join"
    ),
    _mutation("a twin runs on", decision._serve, "_twin(disk, heard)", "None", "beside its twin"),
    _mutation(
        "nodes ask only on the client port",
        Inquiry.ask,
        "tls = Outgoing(",
        "secret, tls = None, Outgoing(",
        "stays out|lists its address",
    ),
    _mutation(
        "members with only a password send no claim",
        ClusterGuard._claim_at,
        "and node.needs_names()",
        "and False",
        "lists its address",
    ),
    _mutation(
        "a node with a password trusts any dial",
        ConsensusNode._note_caller,
        "if self.needs_names()",
        "if False",
        "password to an impostor",
    ),
    _mutation(
        "a lone node with a password accepts a peer that nobody has named",
        bootstrap.check_peer,
        " and not is_closed",
        "",
        "accepts an impostor",
    ),
    _mutation(
        "restore does not ask the members of the backup",
        running_cluster.refuse_beside_members,
        "len(members) > 1",
        "False",
        "restored beside",
    ),
    _mutation(
        "a proxy takes an unrelated cluster while its own has no leader",
        histories.next_choice,
        "may_follow = own in status.ancestors",
        "may_follow = True",
        "two unrelated clusters",
    ),
    _mutation(
        "a proxy takes an unrelated cluster at all of its addresses",
        histories.next_choice,
        "may_follow and (leaderless_s >= LEADERLESS_S or is_everywhere)",
        "may_follow and leaderless_s >= LEADERLESS_S or is_everywhere",
        "two unrelated clusters",
    ),
    _mutation(
        "a proxy leaves a cluster that has a leader",
        histories.next_choice,
        "leaderless_s >= LEADERLESS_S",
        "True",
        "which has a leader",
    ),
    _mutation(
        "a proxy does not follow a restored cluster",
        Configuration.lineage,
        "[:ANCESTORS_MAX]",
        "[:0]",
        "does not use",
    ),
    _mutation(
        "an emptied node with a secret founds a cluster",
        decision._serve,
        "is_new and settings.init",
        "is_new and (settings.init or settings.awaits_init)",
        "nobody has told it",
    ),
    _mutation(
        "an emptied node with a secret ignores its members",
        decision._serve,
        "is_new and settings.awaits_init",
        "False",
        "waits, although",
    ),
    _mutation(
        "a proxy uses an old copy of the first node",
        Nodes._is_own,
        " and not is_outgrown",
        "",
        "writes to an old copy",
    ),
    _mutation(
        "a starting proxy takes any lone founder",
        histories._doubt_at_start,
        "if status.is_lone_founder and not has_most",
        "if False",
        "starts with a lone founder",
    ),
)
