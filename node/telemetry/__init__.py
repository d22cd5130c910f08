"""The logs, metrics and traces of a node.

- `metrics.py` (read this first) is the table of metrics, and `collector.py` fills it for Prometheus.
- `histograms.py` counts durations in buckets, and `measurements.py` measures the event loop, disk and log.
- `logs.py` formats each event as one log line.
- `tracing.py` queues spans, and `otlp.py` sends them to the collector that `--otlp` names.
- `trace_ids.py` handles trace context and span IDs, and `http_spans.py` the attributes of HTTP spans.

docs/reference/metrics.md is generated from the table (`python -m tools.docs.metrics`). On the hot path, a metric
is a plain integer that its owner increments. All other work happens during a scrape.
"""
