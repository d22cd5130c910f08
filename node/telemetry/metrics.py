"""The table of a node's core metrics. Features declare their metrics next to their own code.

`collector.py` finds each metric's value by its `path` in the statistics of the node's components. The value is a
number, or a `Histogram`. For a metric with labels, it is a mapping from label values (a tuple if there are several) to
those. A metric without a value is omitted: a worker, for example, has no log.

Label cardinality is limited where values are counted, or by `values`. A gauge with more than `SERIES_MAX` series
exports the largest ones, and sums the rest as `other`.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final, Literal

SERIES_MAX: Final = 100
"""The maximum number of series per gauge, because users choose the names of queues."""
OTHER: Final = "other"
NODE_WIDE: Final = frozenset(
    {"api", "certificate_ends_at", "disk", "gossip", "link_totals", "loop_lag", "node", "services", "tracing"}
)
"""The first keys of the paths whose values a node has only once, and not for each partition."""

Kind = Literal["gauge", "counter", "histogram", "summary", "info"]
MetricScope = Literal["node", "voter", "leader"]
"""The nodes that export a metric.

With `node`, each node reports on itself. With `voter`, all nodes with a log report the same value, as far as they have
applied the log. With `leader`, only the leader reports.
"""


@dataclass(frozen=True, slots=True)
class Metric:
    """The definition of one metric. Counters are exported with `_total` appended to `name`."""

    name: str
    kind: Kind
    scope: MetricScope
    help: str
    path: str
    """The dot-separated keys that lead to the value."""
    labels: tuple[str, ...] = ()
    values: tuple[str, ...] = ()
    """The values of a single label, which are exported even when 0. If empty, the existing ones are exported."""

    @property
    def exported(self) -> str:
        """The name to use in a query. For a histogram, this is the name of its buckets."""
        return self.name + {
            "counter": "_total",
            "histogram": "_bucket",
            "summary": "_sum",
            "info": "_info",
        }.get(self.kind, "")


@dataclass(frozen=True, slots=True)
class MetricGroup:
    """Metrics that are read together."""

    title: str
    metrics: tuple[Metric, ...]


FINAL_STATUSES: Final = ("completed", "failed", "cancelled", "terminated")
LIVE: Final = ("queued", "running", "waiting", "paused", "cancelling")
OUTCOMES: Final = ("completed", "failed", "timeout", "cancelled", "lost")
DEAD_LETTER_CHANGES: Final = ("made", "redriven", "resolved", "purged", "expired", "dropped", "refused")

GROUPS: Final = (
    MetricGroup(
        "Executions",
        (
            Metric(
                "thaiyyal_executions_live",
                "gauge",
                "voter",
                "Executions that have not ended.",
                "executions_live",
            ),
            Metric(
                "thaiyyal_executions_sleeping",
                "gauge",
                "voter",
                "Live executions that this node has only on disk.",
                "executions_sleeping",
            ),
            Metric(
                "thaiyyal_executions",
                "gauge",
                "leader",
                "Unfinished executions by status, as of the last periodic scan.",
                "executions_by_status",
                ("status",),
                LIVE,
            ),
            Metric(
                "thaiyyal_executions_without_next_step",
                "gauge",
                "voter",
                "Stuck executions, which have no task, timer or wait. Must be 0.",
                "executions_without_next_step",
            ),
            Metric(
                "thaiyyal_executions_accepted",
                "counter",
                "voter",
                "Executions that the cluster has accepted.",
                "executions_accepted_total",
            ),
            Metric(
                "thaiyyal_executions_ended",
                "counter",
                "leader",
                "Executions that ended while this node was the leader.",
                "executions_ended_here",
                ("status",),
                FINAL_STATUSES,
            ),
            Metric(
                "thaiyyal_starts",
                "counter",
                "leader",
                "Start requests. `deduplicated` means that the idempotency key was already used.",
                "executions_ended_here",
                ("outcome",),
                ("accepted", "deduplicated", "refused"),
            ),
            Metric(
                "thaiyyal_execution_duration_seconds",
                "histogram",
                "leader",
                "Time from accepting an execution to its end.",
                "tasks.executions",
            ),
            Metric(
                "thaiyyal_state_bytes",
                "gauge",
                "voter",
                "Size of unfinished executions' values.",
                "state_bytes",
            ),
            Metric("thaiyyal_workflows", "gauge", "voter", "Registered workflows.", "workflows"),
            Metric(
                "thaiyyal_dedupe_keys",
                "gauge",
                "voter",
                "Stored idempotency keys.",
                "dedupe_keys",
            ),
            Metric("thaiyyal_timers", "gauge", "leader", "Timers that have not fired.", "timers"),
            Metric(
                "thaiyyal_timers_fired", "counter", "leader", "Timers that have fired.", "timers_fired_total"
            ),
            Metric(
                "thaiyyal_timer_lag_seconds",
                "gauge",
                "leader",
                "How late the last timer fired.",
                "timer_lag_s",
            ),
            Metric(
                "thaiyyal_waiting_clients",
                "gauge",
                "voter",
                "Requests waiting on this node for an execution's result.",
                "waiting_clients",
            ),
        ),
    ),
    MetricGroup(
        "Queues and steps",
        (
            Metric(
                "thaiyyal_tasks_queued",
                "gauge",
                "leader",
                "Tasks waiting for a worker.",
                "tasks_queued_by_queue",
                ("queue",),
            ),
            Metric(
                "thaiyyal_queue_oldest_age_seconds",
                "gauge",
                "leader",
                "How long the oldest task in the queue has waited.",
                "queue_ages_s",
                ("queue",),
            ),
            Metric(
                "thaiyyal_queues_paused",
                "gauge",
                "voter",
                "Queues that an operator has paused.",
                "queues_paused",
            ),
            Metric(
                "thaiyyal_tasks_running", "gauge", "leader", "Tasks assigned to workers.", "tasks_running"
            ),
            Metric(
                "thaiyyal_tasks_dispatched", "counter", "leader", "Tasks sent to workers.", "dispatched_total"
            ),
            Metric(
                "thaiyyal_hedges", "counter", "leader", "Slow tasks sent to a second worker.", "hedges_total"
            ),
            Metric(
                "thaiyyal_task_wait_seconds",
                "histogram",
                "leader",
                "Time that ready tasks waited before being sent to a worker.",
                "tasks.waits",
                ("queue", "step_type"),
            ),
            Metric(
                "thaiyyal_task_run_seconds",
                "histogram",
                "leader",
                "Run time of attempts. `step_type` is the type of the task's last step.",
                "tasks.runs",
                ("queue", "step_type"),
            ),
            Metric(
                "thaiyyal_task_dispatch_seconds",
                "histogram",
                "leader",
                "Time from sending a task to receiving its result, minus its run time.",
                "tasks.dispatches",
            ),
            Metric(
                "thaiyyal_attempts",
                "counter",
                "leader",
                "Finished attempts. The outcome `lost` means that the worker or its runner process was lost.",
                "tasks.attempts",
                ("step_type", "outcome"),
            ),
            Metric(
                "thaiyyal_retries",
                "counter",
                "leader",
                "Tasks dispatched for a second or later attempt.",
                "tasks.retries",
                ("step_type",),
            ),
            Metric(
                "thaiyyal_reports_fenced",
                "counter",
                "voter",
                "Late results that were ignored because their attempt was no longer current.",
                "reports_dropped_total",
            ),
            Metric(
                "thaiyyal_attempts_rescued",
                "counter",
                "leader",
                "Orphaned attempts that the leader found and rescheduled. Must be 0.",
                "attempts_rescued_total",
            ),
            Metric(
                "thaiyyal_dead_letters",
                "gauge",
                "voter",
                "Failed steps in the dead-letter queue.",
                "dead_letters.by_queue",
                ("queue",),
            ),
            Metric(
                "thaiyyal_dead_letter_changes",
                "counter",
                "voter",
                "Changes to the dead-letter queue. `made` counts new dead letters.",
                "dead_letters.changes",
                ("change",),
                DEAD_LETTER_CHANGES,
            ),
            Metric(
                "thaiyyal_cleanups_waiting",
                "gauge",
                "leader",
                "Executions whose cleanup waits for a person: `blocked` by an in-doubt write, or with a `failed` "
                "compensation or `finally` step in the dead-letter queue.",
                "tasks.cleanups",
                ("reason",),
                ("blocked", "failed"),
            ),
            Metric(
                "thaiyyal_cleanups_given_up",
                "counter",
                "leader",
                "Executions that ended after a failed compensation or `finally` step was given up.",
                "tasks.cleanups_given_up",
            ),
            Metric(
                "thaiyyal_steps_paused",
                "gauge",
                "voter",
                "Failed steps paused by `on_exhausted: pause`, and paused workflow functions.",
                "dead_letters.paused",
            ),
            Metric(
                "thaiyyal_functions_paused",
                "gauge",
                "voter",
                "Executions that a bug or a differing replay of their workflow function has paused.",
                "dead_letters.faults",
                ("reason",),
                ("function_bug", "nondeterministic"),
            ),
            Metric(
                "thaiyyal_audit_records",
                "counter",
                "voter",
                "Records written to the audit log.",
                "audit.records_total",
            ),
            Metric(
                "thaiyyal_breakers",
                "gauge",
                "voter",
                "Circuit breakers that are open, half-open, or forced closed by an operator.",
                "breakers",
                ("state",),
                ("open", "half_open", "forced"),
            ),
            Metric(
                "thaiyyal_breaker_tasks",
                "gauge",
                "voter",
                "Tasks blocked by circuit breakers.",
                "breaker_tasks",
            ),
        ),
    ),
    MetricGroup(
        "Workers",
        (
            Metric(
                "thaiyyal_workers",
                "gauge",
                "leader",
                "Workers registered with the leader.",
                "workers_count",
            ),
            Metric(
                "thaiyyal_slots",
                "gauge",
                "node",
                "Target number of runners, the processes that run steps.",
                "runners.slots",
            ),
            Metric(
                "thaiyyal_runners_ready",
                "gauge",
                "node",
                "Runners that accept tasks.",
                "runners.runners_ready",
            ),
            Metric("thaiyyal_runner_tasks", "gauge", "node", "Tasks assigned to runners.", "runners.running"),
            Metric(
                "thaiyyal_runner_backlog",
                "gauge",
                "node",
                "Tasks waiting for a runner.",
                "runners.backlog",
            ),
            Metric(
                "thaiyyal_runner_busy_seconds",
                "counter",
                "node",
                "Time that runners spent on CPU tasks. Divide its rate by `thaiyyal_slots` for utilization.",
                "runners.busy_s",
            ),
            Metric(
                "thaiyyal_runner_tasks_ended",
                "counter",
                "node",
                "Tasks finished on this node.",
                "runners.finished",
            ),
            Metric(
                "thaiyyal_tasks_lost", "counter", "node", "Tasks that ended without a result.", "runners.lost"
            ),
            Metric(
                "thaiyyal_runners_lost",
                "counter",
                "node",
                "Runner processes that died or were killed.",
                "runners.runners_lost",
            ),
            Metric(
                "thaiyyal_runners_walled",
                "gauge",
                "node",
                "Sandboxed runners, excluding spares.",
                "runners.walled",
            ),
            Metric("thaiyyal_hosts", "gauge", "node", "Processes that run step packages.", "runners.hosts"),
            Metric(
                "thaiyyal_runners_held",
                "gauge",
                "node",
                "Runners for steps with `resources`.",
                "runners.held",
            ),
        ),
    ),
    MetricGroup(
        "Raft log",
        (
            Metric("thaiyyal_leader", "gauge", "voter", "1 if this node is the leader.", "raft.leads"),
            Metric(
                "thaiyyal_leader_known", "gauge", "node", "1 if this node knows the leader.", "leader_known"
            ),
            Metric(
                "thaiyyal_raft_term",
                "gauge",
                "voter",
                "Current Raft term. It increases with every election.",
                "raft.term",
            ),
            Metric(
                "thaiyyal_elections_won",
                "counter",
                "voter",
                "Elections that this node has won.",
                "raft.elections_won_total",
            ),
            Metric("thaiyyal_voters", "gauge", "voter", "Voters in the cluster.", "raft.voters_count"),
            Metric(
                "thaiyyal_voters_live",
                "gauge",
                "node",
                "Voters that this node considers alive.",
                "voters_live",
            ),
            Metric(
                "thaiyyal_raft_commit_index",
                "gauge",
                "voter",
                "Highest committed log index.",
                "raft.commit_index",
            ),
            Metric(
                "thaiyyal_raft_applied_index",
                "gauge",
                "voter",
                "Highest applied log index.",
                "raft.applied_index",
            ),
            Metric(
                "thaiyyal_raft_commit_seconds",
                "histogram",
                "leader",
                "Time from appending a log entry to applying it.",
                "log.commits",
            ),
            Metric(
                "thaiyyal_raft_sync_seconds",
                "histogram",
                "voter",
                "Time to sync the log to disk.",
                "log.syncs",
            ),
            Metric(
                "thaiyyal_raft_apply_seconds",
                "histogram",
                "voter",
                "Time spent applying log entries in one event loop iteration.",
                "log.applies",
            ),
            Metric(
                "thaiyyal_proposals",
                "counter",
                "leader",
                "Command batches proposed to the log.",
                "proposals_total",
            ),
            Metric(
                "thaiyyal_commands", "counter", "leader", "Commands proposed to the log.", "commands_total"
            ),
            Metric("thaiyyal_inbox_commands", "gauge", "leader", "Commands waiting to be proposed.", "inbox"),
            Metric(
                "thaiyyal_raft_storage_full",
                "gauge",
                "voter",
                "1 if the disk is too full to write the log.",
                "raft.storage_full",
            ),
            Metric(
                "thaiyyal_history_waiting",
                "gauge",
                "voter",
                "Finished executions not yet written to history.db.",
                "store.history_waiting",
            ),
            Metric(
                "thaiyyal_recordings_bytes",
                "gauge",
                "voter",
                "Size of the time travel recordings in history.db.",
                "store.recordings_bytes",
            ),
            Metric(
                "thaiyyal_recordings_cut",
                "counter",
                "voter",
                "Recordings truncated at `recordings_execution_bytes_max`.",
                "store.recordings_cut_total",
            ),
            Metric(
                "thaiyyal_recordings_dropped",
                "counter",
                "voter",
                "Recordings deleted early to stay within `recordings_bytes_max`.",
                "store.recordings_dropped_total",
            ),
        ),
    ),
    MetricGroup(
        "Disk",
        (
            Metric(
                "thaiyyal_data_bytes",
                "gauge",
                "node",
                "Disk space used by this node's data.",
                "disk.parts",
                ("part",),
            ),
            Metric(
                "thaiyyal_disk_free_bytes",
                "gauge",
                "node",
                "Free space on the data directory's disk.",
                "disk.free",
            ),
            Metric(
                "thaiyyal_disk_size_bytes", "gauge", "node", "Size of the data directory's disk.", "disk.size"
            ),
        ),
    ),
    MetricGroup(
        "Payloads",
        (
            Metric(
                "thaiyyal_payloads", "gauge", "voter", "Payloads stored in the cluster.", "payloads.payloads"
            ),
            Metric(
                "thaiyyal_payload_bytes", "gauge", "voter", "Size of all payloads.", "payloads.payload_bytes"
            ),
            Metric(
                "thaiyyal_payload_objects",
                "gauge",
                "node",
                "Objects in this node's payload store.",
                "payloads.objects",
            ),
            Metric(
                "thaiyyal_payloads_missing",
                "gauge",
                "node",
                "Payloads that this node should have and is fetching.",
                "payloads.missing",
            ),
            Metric(
                "thaiyyal_payloads_damaged",
                "counter",
                "node",
                "Corrupt objects found in the payload store.",
                "payloads.damaged_total",
            ),
        ),
    ),
    MetricGroup(
        "Membership and peer connections",
        (
            Metric(
                "thaiyyal_members",
                "gauge",
                "node",
                "Nodes by gossip state, as seen by this node.",
                "gossip.members",
                ("state",),
                ("alive", "suspect", "dead", "left"),
            ),
            Metric("thaiyyal_gossip_probes", "counter", "node", "Gossip probes sent.", "gossip.probes"),
            Metric(
                "thaiyyal_gossip_probes_failed",
                "counter",
                "node",
                "Gossip probes that got no response.",
                "gossip.probes_failed",
            ),
            Metric(
                "thaiyyal_gossip_probe_seconds",
                "summary",
                "node",
                "Round-trip time of gossip probes.",
                "gossip.probe",
            ),
            Metric(
                "thaiyyal_gossip_refutations",
                "counter",
                "node",
                "Times that this node refuted a report that it was down.",
                "gossip.refutations",
            ),
            Metric(
                "thaiyyal_links_up",
                "gauge",
                "node",
                "Open peer connections.",
                "link_totals.up",
                ("class",),
            ),
            Metric(
                "thaiyyal_link_frames_dropped",
                "counter",
                "node",
                "Frames dropped because a peer connection was down or its buffer was full.",
                "link_totals.dropped",
                ("class",),
            ),
        ),
    ),
    MetricGroup(
        "API",
        (
            Metric("thaiyyal_api_connections", "gauge", "node", "Open API connections.", "api.connections"),
            Metric("thaiyyal_api_streams", "gauge", "node", "Open event streams.", "api.streams"),
            Metric(
                "thaiyyal_api_requests",
                "counter",
                "node",
                "Completed API requests.",
                "api.requests",
                ("route", "status"),
            ),
            Metric(
                "thaiyyal_api_request_duration_seconds",
                "histogram",
                "node",
                "API response time, including any wait requested with `wait_s`.",
                "api.durations",
                ("route",),
            ),
        ),
    ),
    MetricGroup(
        "Node process",
        (
            Metric("thaiyyal_node", "info", "node", "This node's `version`, `node_id` and `role`.", "node"),
            Metric(
                "thaiyyal_service_failing",
                "gauge",
                "node",
                "1 if a service or a whole `partition` is stopped, or has failed in the last minute.",
                "services.failing",
                ("service", "partition"),
            ),
            Metric(
                "thaiyyal_service_failures",
                "counter",
                "node",
                "Unexpected errors in a service or partition.",
                "services.failures_total",
                ("service", "partition"),
            ),
            Metric(
                "thaiyyal_spans",
                "counter",
                "node",
                "Trace spans created. Requires `--otlp`.",
                "tracing.spans_total",
            ),
            Metric(
                "thaiyyal_spans_not_exported",
                "counter",
                "node",
                "Trace spans that the collector did not accept. Requires `--otlp`.",
                "tracing.failed_total",
            ),
            Metric(
                "thaiyyal_loop_lag_seconds",
                "histogram",
                "node",
                "Event loop lag, sampled twice a second.",
                "loop_lag",
            ),
            Metric(
                "thaiyyal_certificate_expiry_timestamp_seconds",
                "gauge",
                "node",
                "Unix time at which this node's certificate expires.",
                "certificate_ends_at",
            ),
        ),
    ),
)
