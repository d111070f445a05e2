"""The fixture of all backlogs."""

from collections.abc import Iterator

import pytest

from tests.compat.applications.backlogs.backlog import Backlog
from tests.compat.applications.trial import Trial


@pytest.fixture(params=[1, 10], ids=["onefold", "tenfold"])
def backlog(request: pytest.FixtureRequest, trial: Trial) -> Iterator[Backlog]:
    """Three nodes for a backlog. After the test, they must have the same rows."""
    made = Backlog(trial, request.param)
    with made.client:
        yield made
    request.node.user_properties.append(("outcome", made.outcome))
    made.compare_nodes()
