"""Real clusters get a near and a distant learner, and the distance shows in the lag."""

import pytest

from benchmarks import standby


@pytest.mark.process
@pytest.mark.slow
def test_the_distant_learner_lags():
    cells = standby.run([0], 0.3, 1, round_trip_ms=200)
    assert [cell["learner"] for cell in cells] == ["none", "near", "distant"]
    assert cells[-1]["lag_ms_max"] > 50
    assert standby.table(cells).count("(1.00)") >= 3
