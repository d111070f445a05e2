"""The settings of docs/recipes.md work as they are shown: with a password, and after the leader's death."""

import subprocess
import sys

import pytest

from tests.compat.applications.trial import PYTHON
from tests.integration.eventually import eventually
from tests.integration.manual import blocks_of, replaced
from tests.integration.ports import LOOPBACK

TASK = """
from tests.compat.applications.trial import note

@app.task(name="double")
def double(number):
    note(number)
    return 2 * number
"""

JOB = """
class Job
  include Sidekiq::Worker

  def perform(number) = File.write(ENV.fetch("APPLICATION_NOTES"), "#{number}\\n", mode: "a")
end
"""

BUILDER = """
from langgraph.graph import START, StateGraph
from tests.compat.applications.trial import note

builder = StateGraph(int).add_node("add", lambda number: number + 1).add_edge(START, "add")
thread = {"configurable": {"thread_id": "1"}}
"""


@pytest.fixture
def leader(trial):
    """Give the cluster the password of the recipes, and return the node that leads."""
    found = trial.cluster.leader()
    with trial.cluster.client(found) as client:
        client.config_set("requirepass", "PASSWORD")
    return found


def recipe(trial, heading, language):
    """Return the code of a recipe, with the addresses of the trial."""
    port = f"{[node.client_port for node in trial.cluster.nodes.values()]}[n - 1]"
    [code] = blocks_of("recipes.md", language, heading)
    addresses = {
        "10.0.0.{n}:7001": f"{LOOPBACK}:{{{port}}}",
        "`10.0.0.${n}`, port: 7001": f'"{LOOPBACK}", port: {port}',
        '"10.0.0.#{n}", port: 7001': f'"{LOOPBACK}", port: {port}',
        "10.0.0.1:7001": f"{LOOPBACK}:{trial.port}",
    }
    code = replaced(code, addresses)
    assert "10.0.0." not in code
    return code


def test_celery(trial, leader):
    (trial.directory / "shop.py").write_text(recipe(trial, "Celery", "python") + TASK)
    path = {"PYTHONPATH": f"{trial.directory}:."}
    trial.start(*PYTHON, "celery", "--app", "shop", "worker", "--concurrency", "1", environment=path)
    send = "import shop; assert shop.double.delay({0}).get(timeout=60) == 2 * {0}"
    assert trial.run(sys.executable, "-c", send.format(1), environment=path) == ["1"]
    trial.cluster.kill(leader)
    assert trial.run(sys.executable, "-c", send.format(2), environment=path) == ["2"]


def test_bullmq(trial, leader, node_path):
    code, path = recipe(trial, "BullMQ", "js"), {"NODE_PATH": node_path}
    trial.start("node", "-e", code, environment=path)
    eventually(lambda: trial.all_run() and "{ to: 'ann' }" in trial.output())
    trial.cluster.kill(leader)
    lines = [line for line in code.splitlines() if not line.startswith("new Worker")]
    trial.start("node", "-e", "\n".join(lines).replace('ann"', 'bob"'), environment=path)
    eventually(lambda: trial.all_run() and "{ to: 'bob' }" in trial.output())


@pytest.mark.requires_tool("sidekiq")
def test_sidekiq(trial, leader):
    program = trial.directory / "jobs.rb"
    program.write_text(f'require "sidekiq"\n{recipe(trial, "Sidekiq", "ruby")}{JOB}')
    trial.start("sidekiq", "--require", str(program))
    subprocess.run(["ruby", "-r", program, "-e", "Job.perform_async(1)"], check=True)
    trial.wait_for_notes(1)
    trial.cluster.kill(leader)
    subprocess.run(["ruby", "-r", program, "-e", "Job.perform_async(2)"], check=True)
    trial.wait_for_notes(2)
    assert trial.notes() == ["1", "2"]


def test_langgraph(trial, leader):
    code = BUILDER + recipe(trial, "LangGraph", "python")
    assert trial.run(sys.executable, "-c", f"{code}    note(graph.invoke(1, thread))") == ["2"]
    trial.cluster.kill(leader)
    assert trial.run(sys.executable, "-c", f"{code}    note(graph.get_state(thread).values)") == ["2"]
