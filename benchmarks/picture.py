"""The result as a picture: throughput and latency side by side, one group of bars per workload, as SVG.

Both scales are logarithmic: one client and a pipeline of 64 are a factor of 500 apart. A latency is a bar to
the median with a thin line to the 99th percentile.
"""

import io

from matplotlib import rc_context
from matplotlib.figure import Figure

from benchmarks.table import Medians
from benchmarks.workload import IDLE


def figure_of(cells: Medians) -> Figure:
    """Return the picture of a run that has measured something. The idle row has no bars, and is left out."""
    cells = {key: cell for key, cell in cells.items() if key[0] != IDLE}
    workloads = list(dict.fromkeys(workload for workload, _peer in cells))
    peers = list(dict.fromkeys(peer for _workload, peer in cells))
    figure = Figure(figsize=(11, 1.2 + 0.17 * len(workloads) * (len(peers) + 1)), layout="constrained")
    throughput, latency = figure.subplots(1, 2, sharey=True)
    height = 0.8 / len(peers)
    for place, peer in enumerate(peers):
        rows = {
            row + height * place: cells[name, peer]
            for row, name in enumerate(workloads)
            if (name, peer) in cells
        }
        tails = [[0] * len(rows), [max(0, cell.p99_ms - cell.p50_ms) for cell in rows.values()]]
        throughput.barh(list(rows), [cell.rps for cell in rows.values()], height, label=peer)
        latency.barh(list(rows), [cell.p50_ms for cell in rows.values()], height, xerr=tails)
    throughput.set_yticks([row + 0.4 - height / 2 for row in range(len(workloads))], workloads)
    throughput.invert_yaxis()
    throughput.set(xscale="log", title="requests a second (longer is better)")
    latency.set(xscale="log", title="ms: p50, line to p99 (shorter is better)")
    figure.legend(loc="outside upper left", ncols=len(peers))
    return figure


def as_svg(figure: Figure) -> str:
    """Return a figure as an SVG element, for a file or a page. Its text stays text."""
    file = io.StringIO()
    with rc_context({"svg.fonttype": "none", "svg.hashsalt": ""}):
        figure.savefig(file, format="svg", metadata=dict.fromkeys(("Creator", "Date", "Format", "Type")))
    return file.getvalue()[file.getvalue().index("<svg") :]
