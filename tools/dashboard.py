"""The Grafana dashboard. `dashboard_tiles.py` has its first row, and `dashboard_graphs.py` the others."""

import json
import re
from itertools import count
from string import ascii_uppercase
from typing import Any, Final

from grafana_foundation_sdk.builders import common, prometheus, stat, table, timeseries
from grafana_foundation_sdk.builders import dashboard as build
from grafana_foundation_sdk.cog.encoder import JSONEncoder
from grafana_foundation_sdk.models import common as style
from grafana_foundation_sdk.models import dashboard as model
from grafana_foundation_sdk.models.prometheus import PromQueryFormat

from tools.dashboard_graphs import COLLAPSED, TRAFFIC, Graph
from tools.dashboard_tiles import NEUTRAL, TABLES, TILES, Table, Tile
from tools.source import PROJECT

DASHBOARD_PATH: Final = PROJECT / "grafana/dashboards/respraft.json"

LINES_MAX: Final = 10
"""A graph shows at most so many lines at a time."""

_SOURCE: Final = model.DataSourceRef(type_val="prometheus", uid="${datasource}")
_VARIABLES: Final = {"namespace": "Namespace", "job": "Cluster", "group": "Group", "instance": "Node"}
_OF_NODES: Final = tuple(_VARIABLES)
_OF_CLUSTERS: Final = _OF_NODES[:-1]  # The choice of a node must not change what is said about its quorum.
_METRIC: Final = re.compile(r"\b(respraft[_:]\w+|process_\w+|up\b)(?:\{(.*?)\})?")


def dashboard() -> str:
    """Return the text of grafana/dashboards/respraft.json."""
    board = (
        build.Dashboard("respraft")
        .uid("respraft")
        .description("Whether the chosen clusters are safe, what they serve, and details in collapsed rows.")
        .tags(["respraft"])
        .tooltip(model.DashboardCursorSync.CROSSHAIR)
        .refresh("10s")
        .time("now-30m", "now")
        .with_variable(build.DatasourceVariable("datasource").label("Data source").type("prometheus"))
        .annotation(_leader_changes())
    )
    for name in _VARIABLES:
        board.with_variable(_variable(name))
    ids = count(1)
    opened = {
        "Is it safe?": [*map(_tile, TILES), *map(_table, TABLES)],
        "Rate, latency and errors": [*map(_graph, TRAFFIC)],
    }
    for title, panels in opened.items():
        board.with_row(build.Row(title).id(next(ids)))
        for panel in panels:
            board.with_panel(panel.id(next(ids)).datasource(_SOURCE))
    for title, graphs in COLLAPSED.items():
        row = build.Row(title).id(next(ids)).collapsed(True)
        for graph in graphs:
            row.with_panel(_graph(graph).id(next(ids)).datasource(_SOURCE))
        board.with_row(row)
    plain: dict[str, Any] = json.loads(JSONEncoder().encode(board.build()))
    # The SDK lacks these fields. Without a step, Grafana asks for the marks only once a minute.
    plain["templating"]["list"][0]["refresh"] = model.VariableRefresh.ON_DASHBOARD_LOAD
    plain["annotations"]["list"][0] |= {
        "step": "15s",
        "titleFormat": "{{instance}} leads",
        "tagKeys": ",".join(_OF_CLUSTERS),
    }
    return json.dumps(plain, indent=2) + "\n"


def _scoped(expression: str, variables: tuple[str, ...]) -> str:
    """Return an expression in which each metric is filtered by the variables."""
    filters = [f'{name}=~"${name}"' for name in variables]
    return _METRIC.sub(
        lambda found: f"{found[1]}{{{', '.join(filter(None, [*filters, found[2]]))}}}", expression
    )


def _variable(name: str) -> build.QueryVariable:
    metric = _scoped("respraft_build_info", _OF_NODES[: _OF_NODES.index(name)]).removesuffix("{}")
    return (
        build.QueryVariable(name)
        .label(_VARIABLES[name])
        .datasource(_SOURCE)
        .query(f"label_values({metric}, {name})")
        .refresh(model.VariableRefresh.ON_TIME_RANGE_CHANGED)
        .sort(model.VariableSort.NUMERICAL_ASC if name == "group" else model.VariableSort.ALPHABETICAL_ASC)
        .multi(True)
        .include_all(True)
        .all_value(".*")  # Also targets without the label, and clusters that died before the time range.
        .current(model.VariableOption(text=["All"], value=["$__all"]))
    )


def _leader_changes() -> build.AnnotationQuery:
    elected = "changes(respraft_is_leader[$__rate_interval]) > 0 and respraft_is_leader == 1"
    marks = build.AnnotationQuery().name("Leader changes").datasource(_SOURCE).icon_color("orange")
    return marks.expr(_scoped(elected, _OF_CLUSTERS))


def _now(expression: str) -> prometheus.Dataquery:
    """Return an instant query. A range query would keep the last value of a node that has died."""
    return prometheus.Dataquery().ref_id("A").expr(_scoped(expression, _OF_CLUSTERS)).instant()


def _tile(tile: Tile) -> stat.Panel:
    # Grafana paints "No data" in the colour of the base step.
    steps = [model.Threshold(value, colour) for value, colour in {None: NEUTRAL, **tile.colours}.items()]
    words = {f"{value:.15g}": model.ValueMappingResult(text) for value, text in tile.words.items()}
    return (
        stat.Panel()
        .title(tile.title)
        .description(tile.description)
        .span(4)
        .height(4)
        .with_target(_now(tile.expression))
        .unit(tile.unit)
        .decimals(0)
        .thresholds(build.ThresholdsConfig().mode(model.ThresholdsMode.ABSOLUTE).steps(steps))
        .color_scheme(build.FieldColor().mode(model.FieldColorModeId.THRESHOLDS))
        .mappings([model.ValueMap(words)] if words else [])
        .reduce_options(common.ReduceDataOptions().calcs(["last"]))
        .color_mode(style.BigValueColorMode.BACKGROUND)
        .graph_mode(style.BigValueGraphMode.NONE)
        .text_mode(style.BigValueTextMode.VALUE)
    )


def _table(listing: Table) -> table.Panel:
    columns = {
        "excludeByName": {"Time": True, "Value": True},
        "indexByName": {name: place for place, name in enumerate((*listing.columns, *_OF_CLUSTERS))},
    }
    return (
        table.Panel()
        .title(listing.title)
        .description(listing.description)
        .span(12)
        .height(6)
        .no_value("-")
        .with_target(_now(listing.expression).format(PromQueryFormat.TABLE))
        .with_transformation(model.DataTransformerConfig("organize", options=columns))
    )


def _graph(graph: Graph) -> timeseries.Panel:
    panel = (
        timeseries.Panel()
        .title(graph.title)
        .description(graph.description)
        .span(8)
        .height(8)
        .unit(graph.unit)
        .min(0)
        .no_value(graph.empty)
        .fill_opacity(5)
        .show_points(style.VisibilityMode.NEVER)
        .line_interpolation(style.LineInterpolation.STEP_AFTER)
        .legend(common.VizLegendOptions().show_legend(True).placement(style.LegendPlacement.BOTTOM))
        .tooltip(
            common.VizTooltipOptions().mode(style.TooltipDisplayMode.MULTI).sort(style.SortOrder.DESCENDING)
        )
    )
    for name, lines in zip(ascii_uppercase, graph.lines, strict=False):
        expression = _scoped(lines.expression, _OF_NODES)
        if lines.keep:
            expression = f"{lines.keep}({LINES_MAX // len(graph.lines)}, {expression})"
        panel.with_target(prometheus.Dataquery().ref_id(name).expr(expression).legend_format(lines.legend))
        if lines.unit:
            own = {"unit": lines.unit, "custom.axisPlacement": "right"}
            panel.override_by_query(name, [model.DynamicConfigValue(*each) for each in own.items()])
    return panel
