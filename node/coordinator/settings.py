"""The coordinator's tunable values, each with its rationale. Limits that `apply` uses are in `state.Limits`."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Final

import msgspec

from node.coordinator.state.feature_levels import LEVEL
from node.coordinator.state.limits import WORKER_LEASE_S_MAX, WORKER_LEASE_S_MIN, Limits

AUDIT_SEGMENT_RECORDS_MAX: Final = 1_000_000
"""The maximum number of records in one segment of the audit log."""

MIB = 1024 * 1024


@dataclass(frozen=True, slots=True, kw_only=True)
class Settings:
    """The settings of one node's coordinator. For cluster-wide behaviour, the leader's values apply."""

    limits: Limits = field(default_factory=Limits)
    """Limits that this node replicates to the cluster when it becomes the leader."""

    executions_live_max: int = 20_000_000
    """Maximum live executions, including those that sleep on disk; further starts are rejected."""
    executions_in_memory_max: int = 200_000
    """Maximum live executions that do not sleep, about 2 KiB each without values; further starts are rejected. If only
    `executions_live_max` is set, this limit has the same value."""
    sleep_after_s: float = 60.0
    """Time until its next timer from which a waiting execution sleeps on disk. One without a timer always sleeps."""
    disk_free_bytes_min: int = 1024 * MIB
    """Free disk space that the leader reserves for running executions, besides space for a snapshot; below it, starts
    are rejected. At most 5 % of the disk."""
    tasks_queued_max: int = 500_000
    """Maximum tasks that are ready and waiting for a worker. Further starts are rejected."""
    clients_waiting_min: int = 50
    """Number of clients waiting for a result that are admitted despite a backlog. Beyond it, such starts are rejected
    if their task would queue."""
    executions_live_per_tenant_max: int = 20_000_000
    """Maximum live executions per tenant; further starts are rejected. Set it below the cluster limit to reserve
    capacity for other tenants."""
    tasks_queued_per_tenant_max: int = 500_000
    """Maximum queued tasks per tenant; further starts are rejected. Set it below the cluster limit to reserve capacity
    for other tenants."""
    state_bytes_per_tenant_max: int = 1024 * MIB
    """Maximum size of a tenant's execution values in memory; further starts are rejected. Lower it to reserve
    capacity for other tenants."""
    reserve_bytes: int = 256 * MIB
    """Headroom above `state_bytes_max` for running executions. Signals may fill half of it, and task results all of
    it."""
    state_bytes_max: int = 1024 * MIB
    """Maximum total size of the values of executions that do not sleep, which every voter holds in memory. Further
    starts are rejected."""
    history_waiting_max: int = 100_000
    """Maximum finished executions not yet written to history.db, about 2 KiB each if small. Further starts are
    rejected."""
    inbox_commands_max: int = 100_000
    """Maximum requests waiting to enter the Raft log, about 30 s of starts at peak rate. Further starts are
    rejected."""
    inbox_bytes_max: int = 256 * MIB
    """Maximum memory for requests waiting to enter the Raft log, enough for four maximum-size commands. Further starts
    are rejected."""
    value_bytes_max: int = 64 * MIB
    """Maximum size of one command with its values, which is the codec's limit. Larger requests are rejected, and larger
    results fail their step."""

    entry_bytes_max: int = 900 * 1024
    """Maximum size of a command batch that fits into one 1 MiB log entry. A larger batch is split into parts."""
    entry_commands_max: int = 4096
    """Maximum commands in one batch, so that applying a batch takes at most about 60 ms."""
    proposals_max: int = 2
    """Maximum batches in flight when the disk or network is slow, so that a batch need not wait for the previous
    commit."""
    quick_commit_s: float = 0.005
    """Commit latency below which only one batch is in flight. This halves the number of batches, each as costly as ten
    starts."""
    quick_commands_max: int = 256
    """Maximum commands in a batch while commits are quick. Applying a batch blocks the event loop."""
    far_proposals_max: int = 32
    """Maximum batches in flight when voters are far apart. Half are spread over the round trip, so none waits for an
    earlier commit."""
    far_bytes_max: int = 8 * MIB
    """Maximum total size of in-flight batches when voters are far apart. Matches the amount that the Raft log sends
    unacknowledged."""
    far_gap_s: float = 0.002
    """Minimum interval between batches when voters are far apart. More frequent batches would cost more than they
    gain."""
    parts_max: int = 8
    """Maximum parts of one large batch that are in flight at once."""
    retry_s: float = 0.2
    """Delay before a task result or timer is proposed again after a failure, such as overload or a full disk."""

    flush_interval_s: float = 1.0
    """Interval between flushes of the state to disk, which determines how much log a restart must replay."""
    flush_big_bytes_per_s: int = 2 * MIB
    """Target write rate for live executions over 256 KiB, which every flush rewrites in full. Flushes are delayed to
    meet it, up to `flush_interval_s_max`."""
    flush_interval_s_max: float = 10.0
    """Maximum interval between flushes, which limits how much log a restart must replay."""
    flush_rows_max: int = 5_000
    """Number of unwritten finished executions that triggers an immediate flush, which limits memory use at high
    rates."""
    flush_new_executions_max: int = 1_000
    """Growth in the number of live executions that triggers an immediate flush, so that those that only wait leave
    memory soon."""
    flush_moves_max: int = 50_000
    """Number of unwritten recording entries that triggers an immediate flush. Each takes about 300 bytes plus its
    values."""
    moves_waiting_max: int = 1_000_000
    """Maximum recording entries buffered while history.db cannot be written. Further entries are dropped, which
    truncates their recordings on this node."""
    encode_slice: int = 200
    """Rows that a flush encodes before it yields to the event loop, about 1 ms of work."""
    history_keep_s: float = 30 * 86_400.0
    """Time for which finished executions are retained in the history."""
    history_keep_max: int = 5_000_000
    """Maximum finished executions in the history, about 5 GB if they are small. The oldest are deleted first."""
    recordings_execution_bytes_max: int = 64 * MIB
    """Maximum size of one execution's recording; beyond it, the execution continues unrecorded. Use the same value on
    all voters."""
    recordings_bytes_max: int = 16 * 1024 * MIB
    """Maximum size of all recordings on this node; 0 disables recording. The oldest are deleted first, finished
    executions before live ones."""
    recordings_keep_s: float = 30 * 86_400.0
    """Time for which a recording is retained after its execution ends. Follows `history_keep_s` unless it is set."""
    analytics_keep_s: float = 400 * 86_400.0
    """Time for which the analytics tables retain executions. The default allows comparing a month with the same month a
    year earlier."""
    analytics_bytes_max: int = 10 * 10**9
    """Maximum disk space for analytics files on this node. The oldest days are deleted first."""
    audit_keep_s: float = 365 * 86_400.0
    """Time for which audit records are retained. Most audit standards require the default of one year."""
    audit_keep_max: int = 0
    """Maximum audit records retained, or 0 for no limit. Each execution start adds one record."""
    audit_disk_bytes: int = 0
    """Maximum size of the audit segments on this node, or 0 for no limit. At the limit, archived segments are deleted
    first, then the oldest."""
    audit_segment_max: int = AUDIT_SEGMENT_RECORDS_MAX
    """Number of records at which an audit segment is closed before its hour ends. The default is also the maximum."""
    audit_archive: str = ""
    """Long-term archive for the audit log: a directory or `s3://bucket/prefix`."""
    audit_tsa: str = field(default="", repr=False)
    """URL of a time stamp authority that timestamps the audit log."""
    definition_keep_s: float = 3600.0
    """Time after which an unused inline workflow definition is removed from the replicated state."""
    definitions_idle_max: int = 2_000
    """Maximum unused inline definitions, about 10 KiB each, since every start may bring a new one. The longest unused
    are removed first."""
    compiled_max: int = 2_000
    """Maximum workflow definitions in the cache of compiled definitions."""
    compiled_bytes_max: int = 64 * MIB
    """Maximum source size of the definitions in the compile cache. Their compiled forms take several times as much
    memory."""
    compile_inline_bytes_max: int = 32 * 1024
    """Largest definition that is compiled on the event loop, which takes about 2 ms. Larger ones are compiled in a
    thread."""

    ahead_s: float = 0.05
    """Target time that a prefetched task waits at a worker. Prefetch is limited so that high-priority tasks are not
    stuck behind it."""
    aging_s: float = 300.0
    """Wait after which a task competes at the highest priority. One in every `aging_every` dispatches of its queue goes
    to the longest-waiting task."""
    breaker_window_s: float = 30.0
    """Window in which a circuit breaker counts calls to a destination: short enough to forget an outage, long enough to
    ignore one failure."""
    breaker_calls_min: int = 20
    """Minimum calls in the window before a circuit breaker can open, because failures in a smaller sample may be
    chance."""
    breaker_errors: float = 0.5
    """Share of failed calls (no response, 5xx or 429) that opens a circuit breaker. A value above 1 disables this
    check."""
    breaker_slow_s: float = 10.0
    """Duration at which a circuit breaker counts a call as slow, a third of the `http` step's timeout."""
    breaker_slow: float = 0.8
    """Share of slow calls that opens a circuit breaker. A value above 1 disables this check."""
    breaker_open_s: float = 10.0
    """Time that a circuit breaker stays open before its first probe. Doubles after each failed probe, up to
    `breaker_open_s_max`."""
    breaker_open_s_max: float = 300.0
    """Maximum time between circuit breaker probes, so that a recovered service gets work again within this time."""
    breaker_probe_s: float = 30.0
    """Time after which a probe without a result is abandoned and another is sent. Matches the `http` step's timeout."""
    breaker_probes: int = 1
    """Concurrent probes per half-open circuit breaker. One is enough to find that a service is still down."""
    breaker_windows_max: int = 10_000
    """Maximum destinations whose calls are counted, about 1.5 KiB each. The least recently used are evicted."""
    hedge_sample_min: int = 20
    """Finished attempts of a step that are needed before hedging starts, because fewer give no reliable 95th
    percentile."""
    hedge_share: float = 0.05
    """Maximum ratio of hedged attempts to attempts of steps with `hedge`, because extra load does not help when all are
    slow."""
    hedge_retry_s: float = 0.1
    """Delay before hedging a slow attempt is tried again when no worker was free."""
    aging_every: int = 4
    """One in this many dispatches goes to a task older than `aging_s`; the rest follow priority. With 1, aged tasks
    always go first."""
    requeues_max: int = 20
    """Maximum times a task is dispatched again after workers return it unstarted. It then fails with the worker's
    reason."""
    requeue_delay_s: float = 0.05
    """Delay before a task that was returned unstarted is dispatched again. Doubles up to `requeue_delay_s_max`."""
    requeue_delay_s_max: float = 2.0
    """Maximum delay before a returned task is dispatched again. With `requeues_max`, a task has about 30 s to find a
    worker."""
    heartbeat_check_s: float = 0.05
    """Minimum interval between checks for attempts that have missed their heartbeat."""
    writes_end_s: float = 5.0
    """Time that running writes get to finish after their execution or loop item fails. A write that is then
    interrupted is in doubt. This limit does not apply to a cancellation."""
    deadline_grace_s: float = 5.0
    """Time that a task may overrun its execution's deadline before the worker stops it, so that the coordinator acts
    first."""
    timers_per_tick_max: int = 2_000
    """Maximum due timers fired in one event loop iteration. The rest fire in the next one."""
    wait_s_max: float = 600.0
    """Maximum time that one request waits for an execution's result. Longer waits are shortened to this."""
    waiters_max: int = 100_000
    """Maximum clients waiting for results at once. Further requests to wait are rejected."""
    list_limit_max: int = 1_000
    """Maximum items that the leader returns in one page of a list, a few hundred KiB of JSON. Most API routes reject a
    `limit` above 500."""
    token_ttl_s_max: float = 366 * 86_400.0
    """Maximum lifetime of a join token, so that a forgotten token eventually expires. Longer lifetimes are rejected."""
    history_page_bytes_max: int = 2 * MIB
    """Maximum size of one page of history that a new voter copies. A larger execution is sent alone."""
    history_copy_bytes_per_s_max: int = 32 * MIB
    """Maximum rate at which a new voter copies history, which leaves the leader and network capacity for other work."""
    history_copy_retry_s: float = 1.0
    """Delay before a page of history is requested again after an error. Doubles up to 10 s."""
    history_source_wait_s: float = 10.0
    """Time that a node waits for its own history store to catch up before it serves a copy request."""
    feature_level: int = LEVEL
    """Highest cluster feature level that this node supports. Change it only to test how a later version will behave."""
    store_retry_s: float = 1.0
    """Delay before a failed write to the state or history store is retried, for example on a full disk."""

    @property
    def audit_rows_max(self) -> int:
        """Maximum number of audit records in history.db, at 400 bytes each.

        A configured `audit_keep_max` applies exactly, unless records must wait for an archive. The limit that follows
        from `audit_disk_bytes` is reached only while no segments are finalized.
        """
        if self.audit_keep_max and not self.audit_archive:
            return self.audit_keep_max
        return max(
            self.audit_keep_max,
            20_000_000,
            self.audit_disk_bytes // 400 if self.audit_disk_bytes else 1 << 62,
        )

    def __post_init__(self) -> None:
        """Retain payloads as long as the executions that refer to them."""
        payloads = msgspec.structs.replace(self.limits.payloads, history_keep_s=self.history_keep_s)
        object.__setattr__(self, "limits", msgspec.structs.replace(self.limits, payloads=payloads))


FLOW_LIMITS: Final = (
    "executions_live_max",
    "executions_live_per_tenant_max",
    "executions_in_memory_max",
    "sleep_after_s",
    "tasks_queued_max",
    "tasks_queued_per_tenant_max",
    "clients_waiting_min",
    "state_bytes_max",
    "state_bytes_per_tenant_max",
    "reserve_bytes",
    "worker_lease_s",
    "write_grace_s",
    "aging_s",
    "aging_every",
    "breaker_calls_min",
    "breaker_open_s",
    "dead_letters_keep_s",
    "dead_letters_max",
    "history_keep_s",
    "history_keep_max",
    "payloads_bytes_max",
    "payloads_count_max",
    "recordings_execution_bytes_max",
    "recordings_bytes_max",
    "recordings_keep_s",
    "analytics_keep_s",
    "analytics_bytes_max",
    "audit_keep_s",
    "audit_keep_max",
    "audit_segment_max",
)
"""The admission, scheduling and retention settings that an operator can change with `start --limit`."""
_REPLICATED_LIMITS: Final = {
    "dead_letters_keep_s": ("dead_letters", "keep_s"),
    "dead_letters_max": ("dead_letters", "count_max"),
    "payloads_bytes_max": ("payloads", "bytes_max"),
    "payloads_count_max": ("payloads", "count_max"),
}
_TIMEOUT_RANGES: Final = {
    "worker_lease_s": (WORKER_LEASE_S_MIN, WORKER_LEASE_S_MAX),
    "write_grace_s": (1, 600),
}


def with_limits(settings: Settings, limits: Mapping[str, str]) -> Settings:
    """Return the settings with the given `FLOW_LIMITS` changed.

    Raises ValueError for an unknown name, or a value that is not a number of at least 1. `recordings_bytes_max` and
    `sleep_after_s` may be 0.
    """
    changed: dict[str, float | int] = {}
    replicated = settings.limits
    for name, text in limits.items():
        if name not in FLOW_LIMITS:
            raise ValueError(f"{name!r} is not a limit; the limits are {', '.join(FLOW_LIMITS)}")
        is_integer = not name.endswith("_s")
        try:
            value = int(text) if is_integer else float(text)
        except ValueError:
            value = -1
        if name in _TIMEOUT_RANGES and not _TIMEOUT_RANGES[name][0] <= value <= _TIMEOUT_RANGES[name][1]:
            least_s, most_s = _TIMEOUT_RANGES[name]
            raise ValueError(
                f"{name} must be a number of seconds from {least_s:g} to {most_s:g}, not {text!r}"
            )
        least = 0 if name in ("recordings_bytes_max", "sleep_after_s") else 1
        if not least <= value < 2**53:
            raise ValueError(
                f"{name} must be a {'whole ' if is_integer else ''}number of at least {least}, not {text!r}"
            )
        if name == "audit_segment_max" and value > AUDIT_SEGMENT_RECORDS_MAX:
            raise ValueError(f"{name} must be at most {AUDIT_SEGMENT_RECORDS_MAX}, not {text}")
        if name in _TIMEOUT_RANGES:
            replicated = msgspec.structs.replace(replicated, **{name: value})
        elif name in _REPLICATED_LIMITS:
            group, limit = _REPLICATED_LIMITS[name]
            updated = msgspec.structs.replace(getattr(replicated, group), **{limit: value})
            replicated = msgspec.structs.replace(replicated, **{group: updated})
        else:
            changed[name] = value
    if "executions_live_max" in changed:  # In release 0.22.0, this was the limit of executions in memory.
        changed.setdefault("executions_in_memory_max", changed["executions_live_max"])
    if "history_keep_s" in changed:
        changed.setdefault("recordings_keep_s", changed["history_keep_s"])
    return replace(settings, limits=replicated, **changed)  # type: ignore[arg-type]
