"""The processes of one recipe, and the count of what they have done."""

import os
import sys
from collections import Counter
from pathlib import Path
from typing import Final, NamedTuple

from tests.compat.applications import node_packages
from tests.compat.applications.recipes.route import Route
from tests.compat.applications.trial import Trial

COUNTER: Final = "redis-py"
PRODUCERS: Final = 2

_IN_PYTHON: Final = {
    "Celery": ("celery_worker", "celery_producers"),
    "RQ": ("rq_worker", "rq_producers"),
    COUNTER: ("counters",),
}

NAMES: Final = ("Celery", "Sidekiq", "BullMQ", "RQ", COUNTER)
"""The headings of their recipes."""


class Counts(NamedTuple):
    jobs: int
    errors: int
    lost: int
    twice: int


class Application:
    """Workers and producers, which start at once."""

    def __init__(self, name: str, trial: Trial, route: Route) -> None:
        self.name: Final = name
        self._trial = trial
        self._route = route
        self._stop = trial.directory / "stop"
        self._environment = {
            "APPLICATION_STOP": str(self._stop),
            "PYTHONPATH": f"{trial.directory}:{os.environ.get('PYTHONPATH', '.')}",
        }
        self._exits: list[str] = []
        self._processes = {
            command: trial.start(*command, environment=self._environment) for command in self._prepare()
        }

    def supervise(self) -> None:
        """Start each process again that has ended, which counts as an error."""
        for command, process in self._processes.items():
            if process.poll() is not None:
                self._exits.append(f"{command[-1]} ended with exit code {process.returncode}")
                self._processes[command] = self._trial.start(*command, environment=self._environment)

    def runs(self) -> int:
        """Return how often a job has run."""
        return len(self._noted("ran"))

    def stop_producers(self) -> None:
        self._stop.touch()

    def has_finished(self) -> bool:
        """Tell whether the producers have stopped, and all their jobs have run."""
        return len(self._noted("stopped")) == PRODUCERS and not self.counts().lost

    def errors(self) -> list[str]:
        lines = self._trial.output().splitlines()
        return [line.removeprefix("PROBLEM ") for line in lines if line.startswith("PROBLEM ")] + self._exits

    def counts(self) -> Counts:
        added, ran = self._noted("added"), Counter(self._noted("ran"))
        if self.name == COUNTER:  # It notes its replies. If two are equal, an increment was lost.
            with self._route.client() as client:
                surplus = int(client.get("counter")) - len(ran)
            lost, twice = len(added) - len(ran) + max(0, -surplus), max(0, surplus)
        else:
            lost, twice = len(added - ran.keys()), ran.total() - len(ran)
        return Counts(len(added), len(self.errors()), lost, twice)

    def _noted(self, word: str) -> list[str]:
        return [line.partition(" ")[2] for line in self._trial.notes() if line.startswith(word)]

    def _prepare(self) -> list[tuple[str, ...]]:
        """Write the code, and return the commands that run it."""
        if self.name == "BullMQ":
            self._environment["NODE_PATH"] = node_packages.install()
            return [("node", self._behind_recipe("js", "bullmq.js"))]
        if self.name == "Sidekiq":
            program = self._behind_recipe("ruby", "sidekiq.rb")
            return [("sidekiq", "--concurrency", "5", "--require", program), ("ruby", program)]
        (self._trial.directory / "recipe.py").write_text(self._route.recipe(self.name, "python"))
        return [(sys.executable, "-m", f"{__package__}.programs", each) for each in _IN_PYTHON[self.name]]

    def _behind_recipe(self, language: str, file: str) -> str:
        path = self._trial.directory / file
        path.write_text(self._route.recipe(self.name, language) + Path(__file__).with_name(file).read_text())
        return str(path)
