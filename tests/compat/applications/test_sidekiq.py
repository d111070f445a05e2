"""Sidekiq: jobs for Ruby, half of them delayed. On Debian, it is in the package ruby-sidekiq."""

import os
import subprocess
from pathlib import Path

import pytest

from tests.compat.applications.trial import Trial

JOBS = 200
PROGRAM = str(Path(__file__).with_name("sidekiq_jobs.rb"))


@pytest.mark.requires_tool("sidekiq")
def test_each_job_runs_once(trial: Trial) -> None:
    for _ in range(2):
        trial.start("sidekiq", "--require", PROGRAM, "--concurrency", "5")
    add_jobs(trial, 0, JOBS // 2)
    trial.wait_for_notes(5)
    trial.kill_leader()
    add_jobs(trial, JOBS // 2, JOBS)
    trial.wait_for_notes(JOBS)
    assert sorted(trial.notes(), key=int) == [str(number) for number in range(JOBS)]


def add_jobs(trial: Trial, first: int, end: int) -> None:
    environment = {**os.environ, "APPLICATION_URL": trial.url}
    subprocess.run(["ruby", PROGRAM, str(first), str(end)], check=True, env=environment)
