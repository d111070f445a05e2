"""Histograms show the same as those of the library."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client import Histogram as LibraryHistogram

from respraft.status.histograms import Histogram

BOUNDS = (0.0001, 0.5, 1, 2048)


@given(st.lists(st.sampled_from([0.0, 0.0001, 0.25, 0.5, 1.0, 1.5, 2048.0, 5000.0])))
def test_a_histogram_shows_what_that_of_the_library_shows(values: list[float]) -> None:
    ours, theirs = CollectorRegistry(), CollectorRegistry()
    Histogram("name", "Text.", buckets=BOUNDS, registry=ours).add(values)
    expected = LibraryHistogram("name", "Text.", buckets=BOUNDS, registry=theirs)
    for value in values:
        expected.observe(value)
    shown = generate_latest(theirs).decode().partition("# HELP name_created")[0]
    counts, _, total = generate_latest(ours).decode().rpartition(" ")
    assert counts == shown.rpartition(" ")[0]
    assert float(total) == pytest.approx(sum(values))  # The order of the additions differs.
