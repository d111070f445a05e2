"""The settings of docs/clients.md work as they are shown: with a password, and after their node's death."""

import os
import subprocess
import sys

import pytest

from tests.compat.applications.recipes.application import NAMES, Application
from tests.compat.applications.recipes.route import route_to
from tests.compat.applications.trial import PYTHON
from tests.integration.cluster import REPOSITORY
from tests.integration.eventually import eventually

TOOLS = {"Sidekiq": ["sidekiq"], "BullMQ": ["npm"]}
RECIPES = [pytest.param(name, marks=pytest.mark.requires_tool(*TOOLS.get(name, []))) for name in NAMES]

BUILDER = """
from langgraph.graph import START, StateGraph
from tests.compat.applications.trial import note

builder = StateGraph(int).add_node("add", lambda number: number + 1).add_edge(START, "add")
thread = {"configurable": {"thread_id": "1"}}
"""


def kill_node_in_use(route):
    node_id, _role = route.node_in_use()
    route.cluster.kill(node_id)


def work_through_a_kill(application, route):
    eventually(application.runs, what="the first job")
    kill_node_in_use(route)
    enough = application.runs() + 20
    eventually(lambda: application.supervise() or application.runs() >= enough, what="more jobs")


@pytest.mark.parametrize("name", RECIPES)
@pytest.mark.parametrize("has_longer_timeouts", [False, True])
def test_behind_the_proxy_each_job_runs_once_without_an_error(trial, name, has_longer_timeouts):
    with route_to(trial.cluster, "proxy", has_longer_timeouts=has_longer_timeouts) as route:
        application = Application(name, trial, route)
        work_through_a_kill(application, route)
        application.stop_producers()
        eventually(application.has_finished)
        assert not application.errors()
        assert not application.counts().twice
        assert not route.closed_connections()


@pytest.mark.parametrize("name", RECIPES)
def test_in_sentinel_mode_the_work_goes_on(trial, name):
    with route_to(trial.cluster, "sentinel") as route:
        work_through_a_kill(Application(name, trial, route), route)


def test_langgraph_finds_its_state_again(trial):
    with route_to(trial.cluster, "proxy") as route:
        code = BUILDER + route.recipe("LangGraph", "python")
        assert trial.run(sys.executable, "-c", f"{code}    note(graph.invoke(1, thread))") == ["2"]
        kill_node_in_use(route)
        assert trial.run(sys.executable, "-c", f"{code}    note(graph.get_state(thread).values)") == ["2"]


@pytest.mark.requires_tool("sidekiq", "npm", "ip", "iptables")
@pytest.mark.skipif(os.geteuid() != 0, reason="only root can drop packets")
def test_thirty_faults_do_no_damage_behind_the_proxy():
    """The run has a process of its own, because it moves into another network namespace."""
    subprocess.run([*PYTHON, "tests.compat.applications.recipes"], cwd=REPOSITORY, check=True)
