"""The entries of a released feature level replay with the replies, charges and rows of their release."""

import pytest

from tests.fixtures.replay import REPLAYED, load, results


@pytest.mark.slow
@pytest.mark.parametrize("path", sorted(REPLAYED.iterdir()), ids=lambda path: path.stem)
def test_a_log_of_all_commands_has_the_results_of_its_release(path):
    log, expected = load(path)
    level = int(path.stem.removeprefix("level-"))
    for (database, args), ours, theirs in zip(log, results(level, log), expected, strict=True):
        assert ours == theirs, (database, [word[:40] for word in args[:12]])
