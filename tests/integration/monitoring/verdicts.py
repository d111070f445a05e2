"""The verdicts of `respraft status` and of the status page."""

import json
import re

from respraft.backup.losses import DATA_DISK
from tests.integration.commands import address, in_process
from tests.integration.eventually import eventually


def accept_data_disk(directory):
    """Prepare a backup directory as `member accept-backups` leaves it. Tests have only one disk."""
    directory.mkdir(exist_ok=True)
    (directory / DATA_DISK).touch()
    return directory


def status(cluster, node_id):
    ended = in_process("status", address(cluster, node_id), "--json")
    document = json.loads(ended.stdout)
    assert ended.returncode == (0 if document["healthy"] else 1)
    return document


def page(cluster, node_id):
    return json.loads(cluster.http(node_id, "/status.json")[1])


def wait_for_findings(cluster, text, count):
    """Wait until both have so many findings with a text, on each node."""

    def counts():
        verdicts = [ask(cluster, node_id) for node_id in cluster.living() for ask in (status, page)]
        return {sum(text in finding for finding in each["findings"]) for each in verdicts}

    eventually(lambda: counts() == {count}, what=f"{count} findings with {text!r}")


def names(document):
    return {each["name"] for each in document["details"]}


def wait_for_name(cluster, name, *, present=True):
    """Wait until the status, the page, the metric and the log of each node agree on a finding."""

    def answers(node_id):
        yield name in names(status(cluster, node_id))
        yield name in names(page(cluster, node_id))
        lines = [line for line in cluster.log_text(node_id).splitlines() if line.endswith(f"[{name}]")]
        yield bool(lines) and "no longer" not in lines[-1]
        yield re.search(rf'finding{{name="{name}".*}} (.)', cluster.http(node_id, "/metrics")[1])[1] == "1"

    for node_id in cluster.living():
        eventually(lambda: all(each == present for each in answers(node_id)), what=name)  # noqa: B023
