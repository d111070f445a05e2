"""Lets each job and each report of each service raise an exception, while a file exists."""

import logging
from collections import Counter

from respraft.runtime.jobs import Runner
from respraft.runtime.services import Service, Services

RECOVERED = "all planted defects are over"


def plant(flag, patch=setattr, error=KeyError):
    attempt, complete, add, failing = Runner.attempt, Runner.complete, Services.add, Counter()

    def struck(job, work):
        def run():
            if flag.exists():
                failing[job] += 1
                raise error(f"planted in {job.name}")
            if failing.pop(job, 0) and not failing:
                logging.getLogger("respraft.server").warning(RECOVERED)
            return work()

        return run

    def add_asked(self, services):
        for each in services:  # So those without a job are asked something, too.
            if type(each).findings is Service.findings:
                patch(type(each), "findings", lambda _self: ())
        add(self, services)

    patch(Runner, "attempt", lambda self, job, work: attempt(self, job, struck(job, work)))
    patch(Runner, "complete", lambda self, job, work: complete(self, job, struck(job, work)))
    patch(Services, "add", add_asked)
