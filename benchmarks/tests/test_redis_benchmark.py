"""Reading what redis-benchmark prints, and joining the reports of several processes."""

from collections import Counter

import pytest

from benchmarks.load import worst_second
from benchmarks.redis_benchmark import Report, parse
from respraft.cli.inspection.bench import Figures, LoadFailed

OUTPUT = """\
SET: rps=0.0 (overall: 0.0) avg_msec=-nan (overall: -nan)
SET: rps=420.0 (overall: 418.0) avg_msec=1.100 (overall: 1.100)
====== SET ======
  200 requests completed in 0.50 seconds

Latency by percentile distribution:
0.000% <= 0.343 milliseconds (cumulative count 1)
50.000% <= 1.383 milliseconds (cumulative count 100)
100.000% <= 9.799 milliseconds (cumulative count 200)
100.000% <= 9.799 milliseconds (cumulative count 200)

Cumulative distribution of latencies:
0.000% <= 0.103 milliseconds (cumulative count 0)
99.000% <= 6.103 milliseconds (cumulative count 198)
100.000% <= 10.103 milliseconds (cumulative count 200)

Summary:
  throughput summary: 400.00 requests per second
"""


def test_a_report_has_throughput_two_percentiles_and_the_ticks_after_the_start() -> None:
    report = parse(OUTPUT)
    assert (report.requests, report.figures, report.ticks) == (200, Figures(400.0, 1.383, 6.103), [420.0])


@pytest.mark.parametrize("output", ["", OUTPUT[:200] + "Error from server: CLUSTERDOWN No raft leader\n"])
def test_an_error_gives_no_figure(output: str) -> None:
    with pytest.raises(LoadFailed):
        parse(output)


def test_joined_reports_count_each_request_once() -> None:
    report = Report(1.0, Counter({1.0: 980}))
    report.add(Report(3.0, Counter({1.0: 5, 80.0: 15})))
    assert report.figures == Figures(250.0, 1.0, 80.0)


def test_the_worst_second_may_begin_at_any_tick() -> None:
    report = Report(ticks=[100.0] * 10 + [50.0] * 4 + [100.0] * 10)
    assert worst_second(report.rates) == 0.5


def test_a_run_of_less_than_a_second_has_no_worst_one() -> None:
    assert worst_second(Report(ticks=[100.0] * 3).rates) == 0
