"""Every number of the coordinator, each with its reason. Those that decide inside `apply` are in `state.Limits`."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Final

import msgspec

from node.coordinator.state.audit_segments import RECORDS_MAX
from node.coordinator.state.levels import LEVEL
from node.coordinator.state.limits import Limits

MIB = 1024 * 1024


@dataclass(frozen=True, slots=True, kw_only=True)
class Settings:
    """Numbers of one node's coordinator; the leader's count."""

    limits: Limits = field(default_factory=Limits)
    """Replicated when this node leads."""

    executions_live_max: int = 200_000
    """Twice the 100,000 that restart in 15 s; about 2 KiB each without their values."""
    tasks_queued_max: int = 500_000
    """Ready and not handed out; a start is refused above it."""
    clients_waiting_min: int = 50
    """Clients that wait for the result of their start: so many are let in although there is a queue. Above it one is
    refused whose task would have to queue."""
    executions_live_per_tenant_max: int = 200_000
    """As the limit of the whole: a lower one keeps room for the others."""
    tasks_queued_per_tenant_max: int = 500_000
    """Likewise."""
    state_bytes_per_tenant_max: int = 1024 * MIB
    """As the limits of the whole: a lower one keeps room for the others."""
    reserve_bytes: int = 256 * MIB
    """Above `state_bytes_max`: signals may fill half of it, reports of what runs all of it (admission.py)."""
    state_bytes_max: int = 1024 * MIB
    """Values held by live executions; they are in memory on every voter."""
    history_waiting_max: int = 100_000
    """Finished and not yet in history.db, some 2 KiB each with small values; a start is refused above it."""
    inbox_commands_max: int = 100_000
    """Requests waiting to be proposed: some 30 s of starts at the best rate measured."""
    inbox_bytes_max: int = 256 * MIB
    """Of those requests: they are in memory; four of the biggest commands."""
    value_bytes_max: int = 64 * MIB
    """One command with all its values; the codec's own bound."""

    entry_bytes_max: int = 900 * 1024
    """Of one batch: fits into one log entry (1 MiB) with its frame. A bigger one goes in parts."""
    entry_commands_max: int = 4096
    """Of one batch: some 60 ms of applying at the most."""
    proposals_max: int = 2
    """Batches under way at once, where disk or network are slow: the next need not wait for the commit of the last."""
    quick_commit_s: float = 0.005
    """Where commits take less, one batch is under way: each costs as much as ten starts, and they are half as many."""
    far_proposals_max: int = 32
    """Batches under way at once, where each commit goes to another region: half of them are spread over the way, so
    that none waits for a commit before its own."""
    far_bytes_max: int = 8 * MIB
    """Of these batches together: what the log sends unanswered, and takes at once beside the parts of a big batch."""
    far_gap_s: float = 0.002
    """The least time between two of these: closer ones would cost more than they gain."""
    parts_max: int = 8
    """Parts of one big batch under way at once."""
    retry_s: float = 0.2
    """A report or timer that could not be proposed (overloaded, disk full) is proposed again after this."""

    flush_interval_s: float = 1.0
    """Between flushes of the stores: what a restart has to replay."""
    flush_big_bytes_per_s: int = 2 * MIB
    """A live execution of over 256 KiB, a long loop for one, is written whole with each flush: the next one then waits
    until the disk had no more to write than this, up to `flush_interval_s_max`."""
    flush_interval_s_max: float = 10.0
    """What a restart has to replay at the most."""
    flush_rows_max: int = 5_000
    """Ended executions waiting for history.db that make a flush due at once: bounds memory at high rates."""
    flush_moves_max: int = 50_000
    """Likewise moves of recordings, some 300 bytes each beside their values."""
    moves_waiting_max: int = 1_000_000
    """Of those, while history.db cannot be written; more are not kept, and their recordings end there on this node."""
    encode_slice: int = 200
    """Rows encoded at once: about 1 ms."""
    history_keep_s: float = 30 * 86_400.0
    """Ended executions are found for so long; a month of looking back."""
    history_keep_max: int = 5_000_000
    """About 5 GB of small executions."""
    recordings_execution_bytes_max: int = 64 * MIB
    """Of the recording of one execution; above it the execution goes on unrecorded. Give all voters the same."""
    recordings_bytes_max: int = 16 * 1024 * MIB
    """Of all recordings on this node; above it those go that ended first, then the oldest live ones. 0: none is
    kept."""
    recordings_keep_s: float = 7 * 86_400.0
    """After the end of its execution: as long as the big payloads that it names."""
    analytics_keep_s: float = 400 * 86_400.0
    """The tables of analytics have executions for so long: a year, and the same month of the year before."""
    analytics_bytes_max: int = 10 * 10**9
    """For their files on this node; above it the oldest days go."""
    audit_keep_s: float = 365 * 86_400.0
    """Records of the audit log are kept for so long: what most rules for audits ask for."""
    audit_keep_max: int = 0
    """0: as many as `audit_disk_bytes` hold. Each start of an execution leaves one."""
    audit_disk_bytes: int = 20 * 10**9
    """For segments on this node: some five days at 1,000 starts a second."""
    audit_segment_max: int = RECORDS_MAX
    """Records after which a segment ends before its hour does; no more than this."""
    audit_archive: str = ""
    """A directory, or `s3://bucket/prefix`."""
    audit_tsa: str = field(default="", repr=False)
    """The address of a time stamp authority."""
    definition_keep_s: float = 3600.0
    """An inline definition nobody uses is dropped from the state after this."""
    definitions_idle_max: int = 2_000
    """So many are kept for that long, some 10 KiB each on every voter: a program may make a new one for each start."""
    compiled_max: int = 2_000
    """Raw payloads whose compiled form is remembered."""
    compiled_bytes_max: int = 64 * MIB
    """Of those payloads, as they came; the compiled forms take some times as much."""
    compile_inline_bytes_max: int = 32 * 1024
    """Bigger payloads are compiled in a thread: about 2 ms of the loop's time at this size."""

    ahead_s: float = 0.05
    """What a worker has ahead should wait there no longer: behind it waits what comes with a higher priority."""
    aging_s: float = 300.0
    """An attempt that has waited so long for a worker competes as the highest: one hand-out in `aging_every` of its
    queue goes to what has waited longest. It starts after `aging_every` hand-outs for each that has waited longer."""
    breaker_window_s: float = 30.0
    """Calls to a destination are counted for so long: a bad minute is over, a bad request is not yet a trend."""
    breaker_calls_min: int = 20
    """Fewer calls in that time open nothing: half of five is chance."""
    breaker_errors: float = 0.5
    """Share of calls without an answer, or with a 5xx or 429, at which a breaker opens; above 1: it never does."""
    breaker_slow_s: float = 10.0
    """A call that took so long is slow: a third of what an http step waits for an answer."""
    breaker_slow: float = 0.8
    """Share of slow calls at which a breaker opens; above 1: it never does."""
    breaker_open_s: float = 10.0
    """Before the first probe; doubles with each that fails, up to `breaker_open_s_max`."""
    breaker_open_s_max: float = 300.0
    """A service that is back gets work again within five minutes, whatever happened before."""
    breaker_probe_s: float = 30.0
    """A probe that has told nothing after so long is given up, and another one goes: an http step's own time limit."""
    breaker_probes: int = 1
    """Out at once: what is down needs no more to be found down."""
    breaker_windows_max: int = 10_000
    """Destinations that are counted, the least recently used ones are forgotten; about 1.5 KiB each."""
    hedge_sample_min: int = 20
    """Attempts of a step that must have ended before one of them counts as slow: fewer say nothing of the last 5 %."""
    hedge_share: float = 0.05
    """Second attempts for each attempt of steps with `hedge`: when all of them are slow, more load is no cure."""
    hedge_retry_s: float = 0.1
    """A slow attempt for which no worker was free is looked at again after this."""
    aging_every: int = 4
    """1: nothing goes before what has aged. Above it priorities keep the other hand-outs, however old a backlog is."""
    requeues_max: int = 20
    """A task that workers return unstarted is handed out again so often, then it fails with their reason."""
    requeue_delay_s: float = 0.05
    """Before such a task is handed out again; doubles up to `requeue_delay_s_max`."""
    requeue_delay_s_max: float = 2.0
    """With `requeues_max` a task is given half a minute to find a worker that starts it."""
    heartbeat_check_s: float = 0.05
    """Shortest time between two looks for attempts without a heartbeat."""
    writes_end_s: float = 5.0
    """Writes that run when their execution, or their item of a loop, fails may end for so long: most requests do. What
    is stopped then may have taken effect."""
    deadline_grace_s: float = 5.0
    """A runner may overrun its execution's deadline by this before it is stopped for it: the coordinator acts first."""
    timers_per_tick_max: int = 2_000
    """Due timers taken at once; the rest comes with the next turn of the loop."""
    wait_s_max: float = 600.0
    """Longest wait of a client for a result."""
    waiters_max: int = 100_000
    """Clients waiting for results or following events."""
    list_limit_max: int = 1_000
    """Items of one page: some hundred KiB as JSON."""
    token_ttl_s_max: float = 366 * 86_400.0
    """Longest life of a join token: a forgotten one must not open the cluster for ever."""
    history_page_bytes_max: int = 2 * MIB
    """Of one page that a new voter copies; one execution bigger than this goes alone."""
    history_copy_bytes_per_s_max: int = 32 * MIB
    """A new voter copies history no faster: the leader and the links have other work."""
    history_copy_retry_s: float = 1.0
    """Before a page is asked for again after an error; doubles up to 10 s."""
    history_source_wait_s: float = 10.0
    """A node that is asked for history waits this long for its own store to be far enough."""
    feature_level: int = LEVEL
    """The highest that this node speaks; another one only to try what a later version will do."""
    store_retry_s: float = 1.0
    """After a store could not be written (disk full)."""

    @property
    def audit_rows_max(self) -> int:
        """Records of the audit log in history.db, 400 bytes each. So many come together only while no segments are
        cut; what is set to be kept is counted exactly, unless an archive waits for it."""
        if self.audit_keep_max and not self.audit_archive:
            return self.audit_keep_max
        return max(self.audit_keep_max, 20_000_000, self.audit_disk_bytes // 400)


FLOW_LIMITS: Final = (
    "executions_live_max",
    "executions_live_per_tenant_max",
    "tasks_queued_max",
    "tasks_queued_per_tenant_max",
    "clients_waiting_min",
    "state_bytes_max",
    "state_bytes_per_tenant_max",
    "reserve_bytes",
    "aging_s",
    "aging_every",
    "breaker_calls_min",
    "breaker_open_s",
    "dead_letters_keep_s",
    "dead_letters_max",
    "history_keep_s",
    "history_keep_max",
    "recordings_execution_bytes_max",
    "recordings_bytes_max",
    "recordings_keep_s",
    "analytics_keep_s",
    "analytics_bytes_max",
    "audit_keep_s",
    "audit_keep_max",
    "audit_segment_max",
)
"""What an operator sets with `start --limit`: how much is let in, what goes first, what is kept."""
_OF_LETTERS: Final = {"dead_letters_keep_s": "keep_s", "dead_letters_max": "count_max"}


def with_limits(settings: Settings, limits: Mapping[str, str]) -> Settings:
    """The settings with these of FLOW_LIMITS changed. Raises ValueError for another name, or no number from 1 on;
    `recordings_bytes_max` may be 0."""
    changed: dict[str, float | int] = {}
    letters: dict[str, float | int] = {}
    for name, text in limits.items():
        if name not in FLOW_LIMITS:
            raise ValueError(f"{name!r} is not a limit; there are {', '.join(FLOW_LIMITS)}")
        whole = not name.endswith("_s")
        try:
            value = int(text) if whole else float(text)
        except ValueError:
            value = -1
        least = 0 if name == "recordings_bytes_max" else 1
        if not least <= value < 2**53:
            raise ValueError(
                f"{name} must be a {'whole ' if whole else ''}number of at least {least}, not {text!r}"
            )
        if name == "audit_segment_max" and value > RECORDS_MAX:
            raise ValueError(f"{name} is {RECORDS_MAX} at most, not {text}")
        if name in _OF_LETTERS:
            letters[_OF_LETTERS[name]] = value
        else:
            changed[name] = value
    replicated = settings.limits
    if letters:
        kept = msgspec.structs.replace(replicated.dead_letters, **letters)
        replicated = msgspec.structs.replace(replicated, dead_letters=kept)
    return replace(settings, limits=replicated, **changed)  # type: ignore[arg-type]
