"""The generated archive is one that the tools accept."""

from contextlib import closing

from benchmarks.restores.__main__ import RESTORE, Drill, prepared
from benchmarks.restores.bucket import serving
from benchmarks.restores.week import SEGMENT_S, Shape


def test_a_generated_day_is_restored_from_one_copy(tmp_path):
    shape = Shape(days=1, rate=10, day_s=60, since_accident_s=4)
    bucket, week = prepared(tmp_path, shape)
    with closing(bucket), serving(bucket, 0) as endpoint:
        runs = dict(Drill(bucket, endpoint, shape, week, tmp_path).runs(["restore"]))
    assert 1 <= runs[RESTORE].gets / (shape.day_s / SEGMENT_S) < 2
