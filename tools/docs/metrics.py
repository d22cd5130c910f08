"""Generates docs/reference/metrics.md from the metric definitions.

`python -m tools.docs.metrics` rewrites the page, and test_metrics.py checks that it is current.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

from node.features import metrics
from node.telemetry.metrics import Metric

DOCUMENT: Final = Path(__file__).parents[2] / "docs/reference/metrics.md"

_HEAD: Final = """\
# Metrics

<!-- Generated from the metrics.py files in node/ by `python -m tools.docs.metrics`; do not edit. -->

Every node serves metrics at `GET /metrics`, in Prometheus' text format. The *Reported by* column shows which nodes
report a metric:

- `node`: Each node reports its own value.
- `voter`: Every node that stores the Raft log reports a value. Cluster-wide values, such as the number of workflows,
  are the same on every up-to-date voter, so aggregate them with `max`, not `sum`. Values that describe a voter's own
  work or disk, such as elections won, differ between voters.
- `leader`: Only the leader updates the metric. On other nodes, gauges are 0 and counters do not increase. Aggregate
  with `sum`.

Each node also reports `process_…` and `python_…` metrics about its own process.

A metric's labels are shown in braces. HTTP routes are labelled by their pattern. If there are more than 100 queues, the
smallest are summed under the label value `other`.

The series of a [partition](../operations/partitions.md) other than `default` also have the label `partition`.
Metrics of the node itself, such as those of the API, the disk and gossip, never have it.
"""


def row(metric: Metric) -> str:
    labels = "{" + ",".join(metric.labels) + "}" if metric.labels else ""
    values = f" Label values: {', '.join(metric.values)}." if metric.values else ""
    name = metric.name + {"counter": "_total", "info": "_info"}.get(metric.kind, "")
    return f"| `{name}{labels}` | {metric.kind} | {metric.scope} | {metric.help}{values} |"


def document() -> str:
    parts = [_HEAD]
    for group in metrics():
        parts.append(f"\n## {group.title}\n\n| Metric | Type | Reported by | Description |")
        parts.append("| --- | --- | --- | --- |")
        parts += [row(metric) for metric in group.metrics]
    return "\n".join(parts) + "\n"


if __name__ == "__main__":
    DOCUMENT.write_text(document())
