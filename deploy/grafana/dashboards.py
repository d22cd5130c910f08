"""The dashboards, as tables of panels; `python deploy/grafana/dashboards.py` writes their JSON beside this file.

A panel is (title, unit, width in 24ths, queries); a query is (legend, PromQL). Tests check every query: its syntax
by promtool, its metrics and labels against those of a running cluster.
"""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any, Final, NamedTuple

HERE: Final = Path(__file__).parent
_RATE: Final = "$__rate_interval"
_HEIGHT: Final = 8


class Panel(NamedTuple):
    title: str
    unit: str
    width: int
    queries: tuple[tuple[str, str], ...]
    about: str = ""
    kind: str = "timeseries"


class Dashboard(NamedTuple):
    name: str
    title: str
    panels: tuple[Panel, ...]
    by_instance: bool = False


def quantile(part: float, metric: str, by: str, where: str = 'job="$job"') -> str:
    """Return the PromQL for a quantile of a histogram's rate."""
    names = f"{by}, le" if by else "le"
    return f"histogram_quantile({part}, sum by ({names}) (rate({metric}_bucket{{{where}}}[{_RATE}])))"


def rate(metric: str, by: str, where: str = 'job="$job"') -> str:
    """Return the PromQL for a counter's per-second rate."""
    return f"sum by ({by}) (rate({metric}{{{where}}}[{_RATE}]))"


_HERE_ONLY: Final = 'job="$job",instance="$instance"'

DASHBOARDS: Final = (
    Dashboard(
        "cluster",
        "Thaiyyal: cluster",
        (
            Panel(
                "Leaders",
                "none",
                4,
                (("", 'min(sum by (partition) (thaiyyal_leader{job="$job"}))'),),
                "Must be 1.",
                "stat",
            ),
            Panel(
                "Voters to spare",
                "none",
                4,
                (
                    (
                        "",
                        'min(thaiyyal:voters_to_spare{job="$job"})',
                    ),
                ),
                "How many more may be lost before the cluster stops.",
                "stat",
            ),
            Panel(
                "Nodes that answer", "none", 4, (("", 'count(thaiyyal_node_info{job="$job"})'),), "", "stat"
            ),
            Panel(
                "Executions without a next step",
                "none",
                4,
                (("", 'max(thaiyyal_executions_without_next_step{job="$job"})'),),
                "Must be 0.",
                "stat",
            ),
            Panel(
                "Dead letters",
                "none",
                4,
                (("", 'sum(max by (partition, queue) (thaiyyal_dead_letters{job="$job"}))'),),
                "",
                "stat",
            ),
            Panel(
                "Live executions",
                "none",
                4,
                (("", 'sum(max by (partition) (thaiyyal_executions_live{job="$job"}))'),),
                "",
                "stat",
            ),
            Panel(
                "Executions per second",
                "ops",
                12,
                (
                    ("{{outcome}}", rate("thaiyyal_starts_total", "outcome")),
                    ("ended: {{status}}", rate("thaiyyal_executions_ended_total", "status")),
                ),
            ),
            Panel(
                "Requests by status",
                "reqps",
                12,
                (("{{status}}", rate("thaiyyal_api_requests_total", "status")),),
            ),
            Panel(
                "Commit and sync of the log",
                "s",
                12,
                (
                    ("commit p50", quantile(0.5, "thaiyyal_raft_commit_seconds", "")),
                    ("commit p99", quantile(0.99, "thaiyyal_raft_commit_seconds", "")),
                    ("sync p99 {{instance}}", quantile(0.99, "thaiyyal_raft_sync_seconds", "instance")),
                ),
            ),
            Panel(
                "Utilisation of runners",
                "percentunit",
                12,
                (
                    (
                        "{{instance}}",
                        rate("thaiyyal_runner_busy_seconds_total", "instance")
                        + ' / sum by (instance) (thaiyyal_slots{job="$job",partition=""})',
                    ),
                ),
            ),
            Panel(
                "Members as gossip sees them",
                "none",
                12,
                (("{{state}}", 'max by (state) (thaiyyal_members{job="$job"})'),),
            ),
            Panel("Elections", "none", 12, (("term", 'max(thaiyyal_raft_term{job="$job"})'),)),
            Panel(
                "Event loop late, p99",
                "s",
                12,
                (("{{instance}}", quantile(0.99, "thaiyyal_loop_lag_seconds", "instance")),),
            ),
            Panel(
                "Disk free",
                "percentunit",
                12,
                (
                    (
                        "{{instance}}",
                        'thaiyyal_disk_free_bytes{job="$job"} / thaiyyal_disk_size_bytes{job="$job"}',
                    ),
                ),
            ),
            Panel(
                "Regions: round trips and commit",
                "s",
                12,
                (
                    (
                        "{{region}} to {{to}}",
                        'max by (region, to) (thaiyyal_region_round_trip_seconds{job="$job"})',
                    ),
                    ("commit", 'max(thaiyyal_region_commit_seconds{job="$job"})'),
                ),
                "Empty without --region.",
            ),
            Panel(
                "Regions: nodes up, and whether any loss is survived",
                "none",
                12,
                (
                    ("{{region}}", 'max by (region) (thaiyyal_region_nodes_up{job="$job"})'),
                    ("survives any loss", 'max(thaiyyal_region_loss_survived{job="$job"})'),
                ),
                "Empty without --region.",
            ),
            Panel(
                "Audit streams: age of what waits",
                "s",
                12,
                (("{{stream}}", 'max by (stream) (thaiyyal_audit_stream_behind_seconds{job="$job"})'),),
                "",
            ),
            Panel(
                "Audit streams: records that did not arrive",
                "none",
                12,
                (
                    (
                        "{{stream}}",
                        'max by (stream) (thaiyyal_audit_stream_refused_records{job="$job"}'
                        ' + thaiyyal_audit_stream_gone_records{job="$job"})',
                    ),
                ),
                "Refused by the receiver, or gone before their turn.",
            ),
            Panel(
                "Audit log: room taken by what no archive has",
                "percentunit",
                12,
                (
                    (
                        "{{instance}}",
                        'thaiyyal_audit_unarchived_bytes{job="$job"} / thaiyyal_audit_disk_bytes_max{job="$job"}',
                    ),
                ),
                "When it is full, the oldest records are lost.",
            ),
            Panel(
                "Audit log: time without an outside stamp",
                "s",
                12,
                (("", 'min(thaiyyal_audit_unstamped_seconds{job="$job"})'),),
                "",
            ),
        ),
    ),
    Dashboard(
        "queues",
        "Thaiyyal: queues",
        (
            Panel(
                "Tasks that wait",
                "none",
                12,
                (("{{queue}}", 'sum by (queue) (thaiyyal_tasks_queued{job="$job"})'),),
            ),
            Panel(
                "Age of the oldest task",
                "s",
                12,
                (("{{queue}}", 'max by (queue) (thaiyyal_queue_oldest_age_seconds{job="$job"})'),),
            ),
            Panel(
                "Wait for a worker, p95",
                "s",
                12,
                (("{{queue}}", quantile(0.95, "thaiyyal_task_wait_seconds", "queue")),),
            ),
            Panel(
                "Run, p95",
                "s",
                12,
                (("{{step_type}}", quantile(0.95, "thaiyyal_task_run_seconds", "step_type")),),
            ),
            Panel(
                "Attempts per second",
                "ops",
                12,
                (("{{outcome}}", rate("thaiyyal_attempts_total", "outcome")),),
            ),
            Panel(
                "Retries per second",
                "ops",
                12,
                (("{{step_type}}", rate("thaiyyal_retries_total", "step_type")),),
            ),
            Panel(
                "Way to the worker and back",
                "s",
                12,
                (
                    ("p50", quantile(0.5, "thaiyyal_task_dispatch_seconds", "")),
                    ("p95", quantile(0.95, "thaiyyal_task_dispatch_seconds", "")),
                ),
            ),
            Panel(
                "Tasks with workers",
                "none",
                12,
                (
                    ("running", 'sum(thaiyyal_tasks_running{job="$job"})'),
                    ("slots", 'sum(thaiyyal_slots{job="$job",partition=""})'),
                ),
            ),
            Panel(
                "Dead letters",
                "none",
                12,
                (
                    (
                        "{{queue}}",
                        'sum by (queue) (max by (partition, queue) (thaiyyal_dead_letters{job="$job"}))',
                    ),
                ),
            ),
            Panel(
                "Circuit breakers",
                "none",
                12,
                (
                    ("{{state}}", 'max by (state) (thaiyyal_breakers{job="$job"})'),
                    ("tasks held", 'sum(max by (partition) (thaiyyal_breaker_tasks{job="$job"}))'),
                ),
            ),
        ),
    ),
    Dashboard(
        "executions",
        "Thaiyyal: executions",
        (
            Panel(
                "Live, by status",
                "none",
                12,
                (("{{status}}", 'sum by (status) (thaiyyal_executions{job="$job"})'),),
            ),
            Panel(
                "Ended per second",
                "ops",
                12,
                (("{{status}}", rate("thaiyyal_executions_ended_total", "status")),),
            ),
            Panel(
                "From acceptance to the end",
                "s",
                12,
                (
                    ("p50", quantile(0.5, "thaiyyal_execution_duration_seconds", "")),
                    ("p95", quantile(0.95, "thaiyyal_execution_duration_seconds", "")),
                ),
            ),
            Panel(
                "Share that fails",
                "percentunit",
                12,
                (
                    (
                        "failed",
                        f'sum(rate(thaiyyal_executions_ended_total{{job="$job",status="failed"}}[{_RATE}]))'
                        f' / sum(rate(thaiyyal_executions_ended_total{{job="$job"}}[{_RATE}]))',
                    ),
                ),
            ),
            Panel(
                "Starts per second", "ops", 12, (("{{outcome}}", rate("thaiyyal_starts_total", "outcome")),)
            ),
            Panel(
                "Waiting",
                "none",
                12,
                (
                    ("timers", 'sum(thaiyyal_timers{job="$job"})'),
                    ("clients", 'sum(thaiyyal_waiting_clients{job="$job"})'),
                    ("paused steps", 'sum(max by (partition) (thaiyyal_steps_paused{job="$job"}))'),
                ),
            ),
            Panel(
                "Values in memory",
                "bytes",
                12,
                (("state", 'sum(max by (partition) (thaiyyal_state_bytes{job="$job"}))'),),
            ),
            Panel(
                "Payloads",
                "bytes",
                12,
                (("kept", 'sum(max by (partition) (thaiyyal_payload_bytes{job="$job"}))'),),
            ),
        ),
    ),
    Dashboard(
        "node",
        "Thaiyyal: one node",
        (
            Panel(
                "Processor",
                "percentunit",
                12,
                (("node", f"rate(process_cpu_seconds_total{{{_HERE_ONLY}}}[{_RATE}])"),),
            ),
            Panel("Memory", "bytes", 12, (("node", f"process_resident_memory_bytes{{{_HERE_ONLY}}}"),)),
            Panel(
                "Event loop late",
                "s",
                12,
                (
                    ("p50", quantile(0.5, "thaiyyal_loop_lag_seconds", "", _HERE_ONLY)),
                    ("p99", quantile(0.99, "thaiyyal_loop_lag_seconds", "", _HERE_ONLY)),
                ),
            ),
            Panel(
                "The log",
                "s",
                12,
                (
                    ("sync p99", quantile(0.99, "thaiyyal_raft_sync_seconds", "", _HERE_ONLY)),
                    ("apply p99", quantile(0.99, "thaiyyal_raft_apply_seconds", "", _HERE_ONLY)),
                ),
            ),
            Panel(
                "Runners",
                "none",
                12,
                (
                    ("ready", f"thaiyyal_runners_ready{{{_HERE_ONLY}}}"),
                    ("tasks", f"thaiyyal_runner_tasks{{{_HERE_ONLY}}}"),
                    ("backlog", f"thaiyyal_runner_backlog{{{_HERE_ONLY}}}"),
                ),
            ),
            Panel(
                "Runners lost",
                "none",
                12,
                (("lost", f"increase(thaiyyal_runners_lost_total{{{_HERE_ONLY}}}[{_RATE}])"),),
            ),
            Panel("Data on the disk", "bytes", 12, (("{{part}}", f"thaiyyal_data_bytes{{{_HERE_ONLY}}}"),)),
            Panel("Disk free", "bytes", 12, (("free", f"thaiyyal_disk_free_bytes{{{_HERE_ONLY}}}"),)),
            Panel("Links up", "none", 12, (("{{class}}", f"thaiyyal_links_up{{{_HERE_ONLY}}}"),)),
            Panel(
                "Gossip",
                "s",
                12,
                (
                    (
                        "probe",
                        f"rate(thaiyyal_gossip_probe_seconds_sum{{{_HERE_ONLY}}}[{_RATE}])"
                        f" / rate(thaiyyal_gossip_probe_seconds_count{{{_HERE_ONLY}}}[{_RATE}])",
                    ),
                ),
            ),
            Panel(
                "Requests",
                "reqps",
                12,
                (("{{route}}", rate("thaiyyal_api_requests_total", "route", _HERE_ONLY)),),
            ),
            Panel(
                "Certificate ends in",
                "s",
                12,
                (("", f"thaiyyal_certificate_expiry_timestamp_seconds{{{_HERE_ONLY}}} - time()"),),
                "",
                "stat",
            ),
        ),
        by_instance=True,
    ),
)


def document(dashboard: Dashboard) -> dict[str, Any]:
    """Return the dashboard in Grafana's import format."""
    variables = [
        {"name": "datasource", "type": "datasource", "query": "prometheus", "label": "Data source"},
        _variable("job", "label_values(thaiyyal_node_info, job)", "Cluster"),
    ]
    if dashboard.by_instance:
        variables.append(
            _variable("instance", 'label_values(thaiyyal_node_info{job="$job"}, instance)', "Node")
        )
    panels, x, y, row = [], 0, 0, 0
    for number, panel in enumerate(dashboard.panels, 1):
        height = _HEIGHT if panel.kind == "timeseries" else _HEIGHT // 2
        if x + panel.width > 24:
            x, y, row = 0, y + row, 0
        panels.append(_panel(number, panel, {"x": x, "y": y, "w": panel.width, "h": height}))
        x, row = x + panel.width, max(row, height)
    return {
        "uid": f"thaiyyal-{dashboard.name}",
        "title": dashboard.title,
        "tags": ["thaiyyal"],
        "schemaVersion": 39,
        "version": 1,
        "editable": True,
        "refresh": "10s",
        "time": {"from": "now-1h", "to": "now"},
        "templating": {"list": variables},
        "links": [
            {
                "type": "dashboards",
                "tags": ["thaiyyal"],
                "title": "Thaiyyal",
                "asDropdown": True,
                "keepTime": True,
            }
        ],
        "panels": panels,
    }


def _variable(name: str, query: str, label: str) -> dict[str, Any]:
    source = {"type": "prometheus", "uid": "${datasource}"}
    return {
        "name": name,
        "type": "query",
        "label": label,
        "datasource": source,
        "query": {"query": query, "refId": name},
        "refresh": 2,
        "sort": 1,
    }


def _panel(number: int, panel: Panel, place: dict[str, int]) -> dict[str, Any]:
    source = {"type": "prometheus", "uid": "${datasource}"}
    return {
        "id": number,
        "type": panel.kind,
        "title": panel.title,
        "description": panel.about,
        "datasource": source,
        "gridPos": place,
        "fieldConfig": {"defaults": {"unit": panel.unit, "min": 0}, "overrides": []},
        "targets": [
            {"refId": chr(ord("A") + index), "datasource": source, "expr": query, "legendFormat": legend}
            for index, (legend, query) in enumerate(panel.queries)
        ],
    }


def text(dashboard: Dashboard) -> str:
    """Return the content of the dashboard's JSON file."""
    return json.dumps(document(dashboard), indent=2) + "\n"


if __name__ == "__main__":
    for each in DASHBOARDS:
        (HERE / f"{each.name}.json").write_text(text(each))
