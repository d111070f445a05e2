"""The picture: well-formed, and a bar for each figure."""

import xml.etree.ElementTree as ElementTree

from benchmarks.picture import as_svg, figure_of
from benchmarks.table import Cell
from benchmarks.workload import IDLE

CELLS = {
    ("SET <1>", "respraft"): Cell(12_000.0, 1.0, 9.0, 60.0),
    ("SET <1>", "redis"): Cell(50_000.0, 0.5, 2.0, 12.0),
    ("GET", "respraft"): Cell(300_000.0, 2.0, 4.0, 6.0),
    (IDLE, "respraft"): Cell(0.0, 0.0, 0.0, 20_000.0),
}


def test_every_figure_has_a_bar_and_every_workload_but_the_idle_one_a_name() -> None:
    figure = figure_of(CELLS)
    assert [[bar.get_width() for bar in axes.patches] for axes in figure.axes] == [
        [12_000, 300_000, 50_000],
        [1, 2, 0.5],
    ]
    texts = {
        each.text for each in ElementTree.fromstring(as_svg(figure)).iter("{http://www.w3.org/2000/svg}text")
    }
    assert {"SET <1>", "GET", "respraft", "redis"} <= texts and IDLE not in texts
