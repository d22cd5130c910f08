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
                "thaiyyal_executions",
                "gauge",
                "leader",
                "Live executions by status, counted in rounds of some seconds.",
                "executions_by_status",
                ("status",),
                LIVE,
            ),
            Metric(
                "thaiyyal_executions_without_next_step",
                "gauge",
                "voter",
                "Executions that have no task, no timer and no wait: must be 0.",
                "executions_without_next_step",
            ),
            Metric(
                "thaiyyal_executions_accepted",
                "counter",
                "voter",
                "Executions accepted, ever.",
                "executions_accepted_total",
            ),
            Metric(
                "thaiyyal_executions_ended",
                "counter",
                "leader",
                "Executions that ended while this node led.",
                "executions_ended_here",
                ("status",),
                FINAL_STATUSES,
            ),
            Metric(
                "thaiyyal_starts",
                "counter",
                "leader",
                "Starts by what became of them; deduplicated: the key was known, and nothing was started twice.",
                "executions_ended_here",
                ("outcome",),
                ("accepted", "deduplicated", "refused"),
            ),
            Metric(
                "thaiyyal_execution_duration_seconds",
                "histogram",
                "leader",
                "From an execution's acceptance to its end.",
                "tasks.executions",
            ),
            Metric(
                "thaiyyal_state_bytes", "gauge", "voter", "Values held by live executions.", "state_bytes"
            ),
            Metric("thaiyyal_workflows", "gauge", "voter", "Registered workflows.", "workflows"),
            Metric(
                "thaiyyal_dedupe_keys",
                "gauge",
                "voter",
                "Idempotency keys that are remembered.",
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
                "Requests that wait for a result.",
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
                "Tasks that wait for a worker.",
                "tasks_queued_by_queue",
                ("queue",),
            ),
            Metric(
                "thaiyyal_queue_oldest_age_seconds",
                "gauge",
                "leader",
                "How long the task that has waited longest has waited.",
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
                "thaiyyal_tasks_running", "gauge", "leader", "Tasks that are with workers.", "tasks_running"
            ),
            Metric("thaiyyal_tasks_dispatched", "counter", "leader", "Tasks handed out.", "dispatched_total"),
            Metric(
                "thaiyyal_hedges", "counter", "leader", "Slow tasks given to a second worker.", "hedges_total"
            ),
            Metric(
                "thaiyyal_task_wait_seconds",
                "histogram",
                "leader",
                "From ready to handed out to a worker.",
                "tasks.waits",
                ("queue", "step_type"),
            ),
            Metric(
                "thaiyyal_task_run_seconds",
                "histogram",
                "leader",
                "How long attempts ran, by the type of their last step.",
                "tasks.runs",
                ("queue", "step_type"),
            ),
            Metric(
                "thaiyyal_task_dispatch_seconds",
                "histogram",
                "leader",
                "From handed out to reported, less the run itself: the way to the worker, its queue, and back.",
                "tasks.dispatches",
            ),
            Metric(
                "thaiyyal_attempts",
                "counter",
                "leader",
                "Attempts that ended; lost: their worker was, or the runner died.",
                "tasks.attempts",
                ("step_type", "outcome"),
            ),
            Metric(
                "thaiyyal_retries",
                "counter",
                "leader",
                "Tasks handed out for a second or later attempt.",
                "tasks.retries",
                ("step_type",),
            ),
            Metric(
                "thaiyyal_reports_fenced",
                "counter",
                "voter",
                "Late reports of attempts that were no longer current: they changed nothing.",
                "reports_dropped_total",
            ),
            Metric(
                "thaiyyal_attempts_rescued",
                "counter",
                "leader",
                "Attempts that nobody had and that were handed out again: must be 0.",
                "attempts_rescued_total",
            ),
            Metric(
                "thaiyyal_dead_letters",
                "gauge",
                "voter",
                "Steps that failed for good and wait.",
                "dead_letters.by_queue",
                ("queue",),
            ),
            Metric(
                "thaiyyal_dead_letter_changes",
                "counter",
                "voter",
                "What became of dead letters.",
                "dead_letters.changes",
                ("change",),
                DEAD_LETTER_CHANGES,
            ),
            Metric(
                "thaiyyal_steps_paused",
                "gauge",
                "voter",
                "Steps that wait by on_exhausted: pause.",
                "dead_letters.paused",
            ),
            Metric(
                "thaiyyal_audit_records",
                "counter",
                "voter",
                "Records of the audit log.",
                "audit.records_total",
            ),
            Metric(
                "thaiyyal_breakers",
                "gauge",
                "voter",
                "Circuit breakers that are not simply closed; forced: closed by an operator.",
                "breakers",
                ("state",),
                ("open", "half_open", "forced"),
            ),
            Metric(
                "thaiyyal_breaker_tasks", "gauge", "voter", "Tasks that wait for a breaker.", "breaker_tasks"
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
                "Workers that the leader gives tasks to.",
                "workers_count",
            ),
            Metric(
                "thaiyyal_slots",
                "gauge",
                "node",
                "Runner processes that this node is to have.",
                "runners.slots",
            ),
            Metric(
                "thaiyyal_runners_ready",
                "gauge",
                "node",
                "Runner processes that take tasks.",
                "runners.runners_ready",
            ),
            Metric(
                "thaiyyal_runner_tasks", "gauge", "node", "Tasks that are with runners.", "runners.running"
            ),
            Metric(
                "thaiyyal_runner_backlog",
                "gauge",
                "node",
                "Tasks that wait for a runner here.",
                "runners.backlog",
            ),
            Metric(
                "thaiyyal_runner_busy_seconds",
                "counter",
                "node",
                "Time that runners spent computing; its rate by thaiyyal_slots is their utilisation.",
                "runners.busy_s",
            ),
            Metric(
                "thaiyyal_runner_tasks_ended", "counter", "node", "Tasks that ended here.", "runners.finished"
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
                "Runners behind walls, without those in reserve.",
                "runners.walled",
            ),
            Metric(
                "thaiyyal_hosts", "gauge", "node", "Processes in which step packages run.", "runners.hosts"
            ),
            Metric(
                "thaiyyal_runners_held", "gauge", "node", "Runners of steps with `resources`.", "runners.held"
            ),
        ),
    ),
    MetricGroup(
        "The log",
        (
            Metric("thaiyyal_leader", "gauge", "voter", "1 on the node that leads.", "raft.leads"),
            Metric(
                "thaiyyal_leader_known", "gauge", "node", "1 while this node knows a leader.", "leader_known"
            ),
            Metric(
                "thaiyyal_raft_term",
                "gauge",
                "voter",
                "Raft term: it rises with every election.",
                "raft.term",
            ),
            Metric(
                "thaiyyal_elections_won",
                "counter",
                "voter",
                "Elections that this node has won.",
                "raft.elections_won_total",
            ),
            Metric("thaiyyal_voters", "gauge", "voter", "Nodes that have a vote.", "raft.voters_count"),
            Metric(
                "thaiyyal_voters_live",
                "gauge",
                "node",
                "Of these, those that gossip takes for alive.",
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
                "From an entry's append to its apply.",
                "log.commits",
            ),
            Metric(
                "thaiyyal_raft_sync_seconds",
                "histogram",
                "voter",
                "Syncs of the log to the disk.",
                "log.syncs",
            ),
            Metric(
                "thaiyyal_raft_apply_seconds",
                "histogram",
                "voter",
                "Applying entries: one turn of the event loop each.",
                "log.applies",
            ),
            Metric(
                "thaiyyal_proposals", "counter", "leader", "Batches proposed to the log.", "proposals_total"
            ),
            Metric("thaiyyal_commands", "counter", "leader", "Commands in them.", "commands_total"),
            Metric(
                "thaiyyal_inbox_commands", "gauge", "leader", "Commands that wait to be proposed.", "inbox"
            ),
            Metric(
                "thaiyyal_raft_storage_full",
                "gauge",
                "voter",
                "1 while the disk has no room for the log.",
                "raft.storage_full",
            ),
            Metric(
                "thaiyyal_history_waiting",
                "gauge",
                "voter",
                "Ended executions not yet in history.db.",
                "store.history_waiting",
            ),
            Metric(
                "thaiyyal_recordings_bytes",
                "gauge",
                "voter",
                "Recordings of executions in history.db.",
                "store.recordings_bytes",
            ),
            Metric(
                "thaiyyal_recordings_cut",
                "counter",
                "voter",
                "Executions that went on unrecorded, over `recordings_execution_bytes_max`.",
                "store.recordings_cut_total",
            ),
            Metric(
                "thaiyyal_recordings_dropped",
                "counter",
                "voter",
                "Recordings deleted before their time, to keep within `recordings_bytes_max`.",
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
                "What this node's data takes on the disk.",
                "disk.parts",
                ("part",),
            ),
            Metric(
                "thaiyyal_disk_free_bytes",
                "gauge",
                "node",
                "Free on the disk of the data directory.",
                "disk.free",
            ),
            Metric("thaiyyal_disk_size_bytes", "gauge", "node", "Size of that disk.", "disk.size"),
        ),
    ),
    MetricGroup(
        "Payloads",
        (
            Metric(
                "thaiyyal_payloads", "gauge", "voter", "Payloads that the cluster keeps.", "payloads.payloads"
            ),
            Metric("thaiyyal_payload_bytes", "gauge", "voter", "Their size.", "payloads.payload_bytes"),
            Metric(
                "thaiyyal_payload_objects",
                "gauge",
                "node",
                "Objects in this node's store.",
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
                "Objects that were found damaged.",
                "payloads.damaged_total",
            ),
        ),
    ),
    MetricGroup(
        "Members and links",
        (
            Metric(
                "thaiyyal_members",
                "gauge",
                "node",
                "Nodes by what gossip believes of them here.",
                "gossip.members",
                ("state",),
                ("alive", "suspect", "dead", "left"),
            ),
            Metric("thaiyyal_gossip_probes", "counter", "node", "Probes sent.", "gossip.probes"),
            Metric(
                "thaiyyal_gossip_probes_failed",
                "counter",
                "node",
                "Probes that nobody answered.",
                "gossip.probes_failed",
            ),
            Metric(
                "thaiyyal_gossip_probe_seconds",
                "summary",
                "node",
                "From a probe to its answer.",
                "gossip.probe",
            ),
            Metric(
                "thaiyyal_gossip_refutations",
                "counter",
                "node",
                "Times that this node had to say that it is alive.",
                "gossip.refutations",
            ),
            Metric(
                "thaiyyal_links_up",
                "gauge",
                "node",
                "Links to other nodes that are up.",
                "link_totals.up",
                ("class",),
            ),
            Metric(
                "thaiyyal_link_frames_dropped",
                "counter",
                "node",
                "Frames that found no link, or a full one.",
                "link_totals.dropped",
                ("class",),
            ),
        ),
    ),
    MetricGroup(
        "API",
        (
            Metric("thaiyyal_api_connections", "gauge", "node", "Open connections.", "api.connections"),
            Metric("thaiyyal_api_streams", "gauge", "node", "Open event streams.", "api.streams"),
            Metric(
                "thaiyyal_api_requests",
                "counter",
                "node",
                "Answered requests.",
                "api.requests",
                ("route", "status"),
            ),
            Metric(
                "thaiyyal_api_request_duration_seconds",
                "histogram",
                "node",
                "From request to answer; with wait_s that is a wait for the result.",
                "api.durations",
                ("route",),
            ),
        ),
    ),
    MetricGroup(
        "The process",
        (
            Metric("thaiyyal_node", "info", "node", "Who this node is: version, node_id, role.", "node"),
            Metric("thaiyyal_spans", "counter", "node", "Spans told, with --otlp.", "tracing.spans_total"),
            Metric(
                "thaiyyal_spans_not_exported",
                "counter",
                "node",
                "Spans that the collector did not take, all of a request or some of them, with --otlp.",
                "tracing.failed_total",
            ),
            Metric(
                "thaiyyal_loop_lag_seconds",
                "histogram",
                "node",
                "How late the event loop was for an appointment, four times a second.",
                "loop_lag",
            ),
            Metric(
                "thaiyyal_certificate_expiry_timestamp_seconds",
                "gauge",
                "node",
                "When this node's certificate ends, Unix time.",
                "certificate_ends_at",
            ),
        ),
    ),
)
