"""Fixtures of the tests of the swap."""

import pytest

from tests.integration.swapping.instance import Instance


@pytest.fixture
def instance(tmp_path):
    made = []

    def make(lines="", directory="data"):
        made.append(Instance(tmp_path / directory, lines))
        return made[-1]

    yield make
    for each in made:
        each.kill()
