"""The figures of a load."""

from respraft.cli.inspection.bench import Figures, figures


def test_one_answer_is_enough_for_figures() -> None:
    """A slow machine may answer no more than one request in a short run."""
    assert figures([0.002], 1, 0.5) == Figures(rps=2, p50_ms=2, p99_ms=2)
