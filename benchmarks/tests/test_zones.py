"""The relays put a distance between real nodes, and each shape of load gets its replies."""

import pytest

from benchmarks import zones
from benchmarks.picture import as_svg


@pytest.mark.process
@pytest.mark.slow
def test_no_request_is_faster_than_the_round_trip():
    rows = [zones.Row("SET", True, 1, 0), zones.Row("GET", True), zones.Row("GET", False, 1)]
    cells = zones.run(rows, 0.3)
    assert sum(cell["peer"] == "respraft" for cell in cells) == len(rows)
    assert all(cell["p50_ms"] >= 10 for cell in cells)
    assert "GET on a follower" in as_svg(zones.picture(cells))
