"""The reference of metrics, from the calls that write them.

It reads the source, because no running node shows all metrics: one without samples is left out of /metrics.
"""

from __future__ import annotations

import ast
import inspect
from collections.abc import Iterator
from contextlib import suppress
from types import ModuleType

from millstream.broker.extensions.admin import (
    group_metrics,
    metrics,
    mirror_metrics,
    node_metrics,
    partition_metrics,
    site_metrics,
)
from reference.markdown import GENERATED, plain, table

# The functions of text_format.py that take the name and the description of a metric.
WRITERS = ("family", "single", "summary")
GROUPS = """\
The group is in the label `consumergroup`, or in `group` for lag in seconds, dead letters and delays. A share group's
lag is its unfinished records.

- Without a committed offset, all records of a partition count, so a consumer that is stuck on its first record has a
  lag. So has one with `auto.offset.reset=latest`, until it commits or you run `groups reset-offsets --to-latest`. A
  node counts up to 200,000 such partitions. They have no `kafka_consumergroup_current_offset`.
- A node reports up to 100,000 partitions of groups one by one, and counts the rest in
  `millstream_group_partitions_left_out`. The sums include all."""
SECTIONS = (
    ("Node", node_metrics, "The label `kind` of `millstream_problems` is a [health warning](health-warnings.md)."),
    (
        "Requests, traffic and controller",
        metrics,
        "Request metrics have the label `request`. For Kafka's `Fetch`, add up `FetchConsumer` and "
        "`FetchFollower`. Client traffic appears for each `topic`, and as a sum without it.",
    ),
    (
        "Partitions and tiered storage",
        partition_metrics,
        "All have the label `topic`, and those of a partition also `partition`. Every replica reports `kafka_log_*`, "
        "and the leader reports the others.",
    ),
    ("Groups", group_metrics, GROUPS),
    ("Mirrors", mirror_metrics, "All have the labels `mirror` and `topic`."),
    (
        "Sites",
        site_metrics,
        "All have the label `site`. One node reports each [site](../guides/sites.md).",
    ),
)

Variables = dict[str, object]


def page() -> str:
    """The text of docs/reference/metrics.md."""
    sections = [f"## {title}\n\n{note}\n\n{_table_of(module)}" for title, module, note in SECTIONS]
    return f"""{GENERATED}
# Metrics

A node with `admin.port` serves these at `/metrics`, in Prometheus' format. A metric without samples is absent, such as
the lag on a node without groups. Only one node reports a value of the whole cluster, so sums over all nodes are right.
[Monitoring](../operations/monitoring.md) has the set-up, a dashboard and alerts.

The names are those of Strimzi's JMX export and of kafka_exporter. Strimzi's dashboards work if you add the labels
`namespace` and `strimzi_io_cluster`, except for panels on the JVM, the container, and KRaft's rates and latencies.

{chr(10).join(sections)}"""


def _table_of(module: ModuleType) -> str:
    tree = ast.parse(inspect.getsource(module))
    functions = [node for node in ast.walk(tree) if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)]
    rows = [row for function in functions for row in _rows(function, dict(vars(module)))]
    return table(["Metric", "Type", "Meaning"], rows)


def _rows(node: ast.AST, variables: Variables) -> Iterator[list[str]]:
    """The metrics that `node` writes. It follows assignments of text, and loops over tuples."""
    match node:
        case ast.Call(func=ast.Name(id=writer), args=[first, second, *_]) if writer in WRITERS:
            name, description = _value(first, variables), _value(second, variables)
            assert isinstance(name, str) and isinstance(description, str), f"no constant text: {ast.unparse(node)}"
            kind = "summary" if writer == "summary" else "counter" if name.endswith("_total") else "gauge"
            yield [f"`{name}`", kind, plain(description)]
        case ast.Assign(targets=[target]):
            _assign(target, _value(node.value, variables), variables)
            yield from _rows(node.value, variables)
        case ast.For() if isinstance(items := _value(node.iter, variables), tuple):
            for item in items:
                _assign(node.target, item, variables)
                for statement in node.body:
                    yield from _rows(statement, variables)
        case _:
            for child in ast.iter_child_nodes(node):
                yield from _rows(child, variables)


def _value(node: ast.expr, variables: Variables) -> object:
    """The value of an expression, or None if only a running node has it."""
    if isinstance(node, ast.Tuple):
        return tuple(_value(element, variables) for element in node.elts)
    if not any(isinstance(part, ast.Call | ast.Await) for part in ast.walk(node)):
        with suppress(NameError):
            return eval(ast.unparse(node), variables)
    return None


def _assign(target: ast.expr, value: object, variables: Variables) -> None:
    if isinstance(target, ast.Name) and isinstance(value, str):
        variables[target.id] = value
    elif isinstance(target, ast.Tuple) and isinstance(value, tuple):
        for element, item in zip(target.elts, value, strict=True):
            _assign(element, item, variables)
