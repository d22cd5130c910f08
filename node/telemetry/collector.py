"""Converts the statistics of a node's components to Prometheus metrics on each scrape. Stateless."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any

from prometheus_client import CollectorRegistry, GCCollector, PlatformCollector, ProcessCollector
from prometheus_client.core import (
    CounterMetricFamily,
    GaugeMetricFamily,
    HistogramMetricFamily,
    InfoMetricFamily,
    SummaryMetricFamily,
)
from prometheus_client.core import (
    Metric as Family,
)
from prometheus_client.registry import Collector

from node.telemetry.histograms import Histogram
from node.telemetry.metrics import NODE_WIDE, OTHER, SERIES_MAX, Metric, MetricGroup

MetricValues = Mapping[str, Any]


def build_registry(
    groups: Iterable[MetricGroup],
    figures: Callable[[], MetricValues],
    other_partitions: Callable[[], Mapping[str, MetricValues]] = dict,
) -> CollectorRegistry:
    """Build the registry for `/metrics`: the given groups, and the process and interpreter metrics.

    The series of `other_partitions` get the label `partition`. Those of `default` have none.
    """
    registry = CollectorRegistry()
    registry.register(NodeCollector(groups, figures, other_partitions))
    ProcessCollector(registry=registry)
    PlatformCollector(registry=registry)
    GCCollector(registry=registry)
    return registry


class NodeCollector(Collector):
    """A Prometheus collector that looks up the current value of each declared metric."""

    def __init__(
        self,
        groups: Iterable[MetricGroup],
        figures: Callable[[], MetricValues],
        other_partitions: Callable[[], Mapping[str, MetricValues]],
    ) -> None:
        self._metrics = [metric for group in groups for metric in group.metrics]
        self._figures = figures
        self._other_partitions = other_partitions

    def describe(self) -> list[Family]:
        """Return nothing. Without this method, the registry could collect before the components exist."""
        return []

    def collect(self) -> Iterator[Family]:
        """Yield a family for each metric that has a value."""
        figures, others = self._figures(), self._other_partitions()
        for metric in self._metrics:
            found = _value_at(figures, metric.path)
            family = None if found is None else _family(metric, found)
            for partition, values in others.items() if metric.path.partition(".")[0] not in NODE_WIDE else ():
                if (found := _value_at(values, metric.path)) is None:
                    continue
                more = _family(metric, found)
                more.samples = [
                    each._replace(labels={**each.labels, "partition": partition}) for each in more.samples
                ]
                if family is None:
                    family = more
                else:
                    family.samples += more.samples
            if family is not None:
                yield family


def _value_at(figures: MetricValues, path: str) -> Any:
    value: Any = figures
    for name in path.split("."):
        if not isinstance(value, Mapping) or name not in value:
            return None
        value = value[name]
    return value


def _family(metric: Metric, found: Any) -> Family:
    if metric.kind == "info":
        info = InfoMetricFamily(metric.name, metric.help)
        info.add_metric([], {name: str(value) for name, value in found.items()})
        return info
    if metric.kind == "summary":
        count, total = found
        return SummaryMetricFamily(metric.name, metric.help, count_value=count, sum_value=total)
    if metric.kind == "histogram":
        histograms = HistogramMetricFamily(metric.name, metric.help, labels=metric.labels)
        for names, histogram in _series(metric, found):
            assert isinstance(histogram, Histogram)
            histograms.add_metric(names, histogram.buckets(), sum_value=histogram.total)
        return histograms
    make = CounterMetricFamily if metric.kind == "counter" else GaugeMetricFamily
    family = make(metric.name, metric.help, labels=metric.labels)
    for names, value in _series(metric, found):
        family.add_metric(names, float(value))
    return family


def _series(metric: Metric, found: Any) -> list[tuple[list[str], Any]]:
    """Return the (label values, value) of each time series."""
    if not metric.labels:
        return [([], found)]
    if metric.values:
        return [([value], found.get(value, 0)) for value in metric.values]
    if len(metric.labels) > 1:
        return [([str(name) for name in names], value) for names, value in sorted(found.items())]
    if metric.kind == "gauge" and len(found) > SERIES_MAX:
        found = _largest(found)
    return [([str(name)], value) for name, value in sorted(found.items())]


def _largest(found: Mapping[str, float]) -> dict[str, float]:
    ranked = sorted(found.items(), key=lambda item: (-item[1], item[0]))
    largest = dict(ranked[: SERIES_MAX - 1])
    largest[OTHER] = largest.get(OTHER, 0) + sum(value for _, value in ranked[SERIES_MAX - 1 :])
    return largest
