"""Admission control: under load, the leader rejects starts first and signals later.

Running executions continue to make progress, using a memory reserve.

    state size  0 ─────────── state_bytes_max ──── + half of reserve_bytes ──── + reserve_bytes
    starts      accepted      │ rejected
    signals     accepted      │ accepted           │ rejected
    dispatch    continues     │ continues          │ continues                  │ one task at a time
    reports, cancellations, membership changes: always accepted

Each dispatched task reserves space for its report, based on the size of recent reports. The state, these reservations
and the pending commands together stay within the reserve. When it is exhausted, one task at a time is still dispatched,
because only executions that end free memory.

There are cluster-wide and per-tenant limits, and an error names the one that was reached. This module does no I/O.
"""

from __future__ import annotations

from typing import Any, Final, Protocol

from node.coordinator.settings import Settings
from node.coordinator.state.state import State
from node.errors import Overloaded

REPORT_BYTES_FIRST: Final = 1024
_REPORT_SHARE: Final = 0.05  # Weight of a new report in the moving average.
_RETRY_AFTER_S: Final = {
    "tasks_queued_max": 2.0,
    "tasks_queued_per_tenant_max": 2.0,
    "state_bytes_max": 2.0,
    "state_bytes_per_tenant_max": 2.0,
}


def _effective_limit(own: int | None, default: int) -> int:
    """Return the tenant's own limit if it has one, otherwise the default."""
    return default if own is None else own


def _in_memory(state: State) -> int:
    """Return the number of executions in memory. A group of sleeping ones counts as one."""
    return len(state.executions.awake) + state.executions.sleeping.group_count


def _bytes_in_memory(state: State) -> int:
    return state.held - state.executions.sleeping.held


class SchedulerLoad(Protocol):
    """The scheduler's counters that admission control reads."""

    def __len__(self) -> int:
        """Return the number of attempts that wait for a worker."""
        ...

    def waiting_of(self, tenant: str) -> int:
        """Return the number of the tenant's attempts that wait for a worker."""
        ...

    @property
    def running(self) -> int:
        """The number of dispatched attempts."""
        ...


class ProposalInbox(Protocol):
    """Counters of the commands that wait to be appended to the log."""

    inbox_bytes: int
    """The approximate size of the pending commands."""
    far_requests: int
    """Requests that are proposed but not yet applied, because they wait for a round trip to distant voters."""

    @property
    def inbox_commands(self) -> int:
        """The number of pending commands."""
        ...


class AdmissionController:
    """Admits or rejects starts and signals, throttles dispatch, and counts the rejections."""

    def __init__(self, settings: Settings, inbox: ProposalInbox, scheduler: SchedulerLoad) -> None:
        self._settings = settings
        self._inbox = inbox
        self._scheduler = scheduler
        self._report_bytes = float(REPORT_BYTES_FIRST)
        self.refused: dict[str, int] = {}  # Keyed by the name of the limit.

    def start_refusal(self, state: State, tenant: str, unwritten: int) -> Overloaded | None:
        """Return and count the error that rejects a start of this tenant, or None if it is admitted.

        `unwritten` is the number of ended executions that are not in history.db yet.
        """
        refusal = self.cluster_refusal(state, unwritten) or self.tenant_refusal(state, tenant)
        return refusal and self._count(refusal)

    def cluster_refusal(self, state: State, unwritten: int) -> Overloaded | None:
        """Return the error that a cluster-wide limit would give a start, without counting it."""
        settings, inbox, scheduler = self._settings, self._inbox, self._scheduler
        commands = inbox.inbox_commands
        sleeping, arriving = state.executions.sleeping, commands + inbox.far_requests
        awake = len(state.executions.awake) + arriving  # Each start runs this, so the helpers are inlined.
        live = awake + sleeping.count
        if live >= settings.executions_live_max:
            return self._refuse(
                "executions_live_max", f"{live} executions are live", settings.executions_live_max
            )
        in_memory = awake + sleeping.group_count
        if in_memory >= settings.executions_in_memory_max:
            text = f"{in_memory} live executions are in memory"
            return self._refuse("executions_in_memory_max", text, settings.executions_in_memory_max)
        queued = len(scheduler)
        if queued >= settings.tasks_queued_max:
            return self._refuse(
                "tasks_queued_max", f"{queued} tasks are waiting for a worker", settings.tasks_queued_max
            )
        if unwritten >= settings.history_waiting_max:
            text = f"{unwritten} finished executions are waiting to be written"
            return self._refuse("history_waiting_max", text, settings.history_waiting_max)
        held = state.held - sleeping.held + inbox.inbox_bytes
        if held >= settings.state_bytes_max:
            return self._refuse(
                "state_bytes_max", f"live executions hold {held} bytes", settings.state_bytes_max
            )
        if commands >= settings.inbox_commands_max or inbox.inbox_bytes >= settings.inbox_bytes_max:
            text = f"{commands} requests with {inbox.inbox_bytes} bytes are waiting to be written to the log"
            return self._refuse("inbox_commands_max", text, settings.inbox_commands_max)
        return None

    def tenant_refusal(self, state: State, tenant: str) -> Overloaded | None:
        """Return the error that the tenant's quota would give a start, without counting it."""
        settings = self._settings
        live_max, held_max = settings.executions_live_per_tenant_max, settings.state_bytes_per_tenant_max
        queued_max = settings.tasks_queued_per_tenant_max
        if (quota := state.access.quotas.get(tenant)) is not None:
            live_max = _effective_limit(quota.executions_live_max, live_max)
            held_max = _effective_limit(quota.state_bytes_max, held_max)
            queued_max = _effective_limit(quota.tasks_queued_max, queued_max)
        live, held = state.tenants.get(tenant, (0, 0))
        held -= state.executions.sleeping.held_by_tenant.get(tenant, 0)
        if live >= live_max:
            text = f"tenant {tenant!r} has {live} live executions"
            return self._refuse("executions_live_per_tenant_max", text, live_max)
        if held >= held_max:
            text = f"live executions of tenant {tenant!r} hold {held} bytes"
            return self._refuse("state_bytes_per_tenant_max", text, held_max)
        queued = self._scheduler.waiting_of(tenant)
        if queued >= queued_max:
            text = f"{queued} tasks of tenant {tenant!r} are waiting for a worker"
            return self._refuse("tasks_queued_per_tenant_max", text, queued_max)
        return None

    def signal_refusal(self, state: State) -> Overloaded | None:
        """Return and count the error that rejects a signal, if any. Signals have higher limits than starts."""
        settings, inbox = self._settings, self._inbox
        limit = settings.executions_in_memory_max
        # A signal may be what frees memory, so it is refused only while the workers have a backlog to clear.
        if (
            state.executions.sleeping.count
            and _in_memory(state) >= 2 * limit
            and len(self._scheduler) >= limit
        ):
            text = f"{len(self._scheduler)} tasks are waiting for a worker, and a signal could wake another execution"
            return self._count(self._refuse("executions_in_memory_max", text, limit))
        held = _bytes_in_memory(state) + inbox.inbox_bytes
        limit = settings.state_bytes_max + settings.reserve_bytes // 2
        if held >= limit:
            return self._count(self._refuse("state_bytes_max", f"live executions hold {held} bytes", limit))
        if inbox.inbox_commands >= settings.inbox_commands_max + settings.inbox_commands_max // 4:
            text = f"{inbox.inbox_commands} requests are waiting to be written to the log"
            return self._count(self._refuse("inbox_commands_max", text, settings.inbox_commands_max))
        return None

    def memory_in_use(self, state: State) -> float:
        """Return the used share of the limit on executions in memory or on their values, whichever is higher."""
        settings = self._settings
        return max(
            _in_memory(state) / settings.executions_in_memory_max,
            _bytes_in_memory(state) / settings.state_bytes_max,
        )

    def record_report_size(self, size: int) -> None:
        """Update the moving average of report sizes."""
        self._report_bytes += (size - self._report_bytes) * _REPORT_SHARE

    @property
    def reserved_bytes(self) -> float:
        """The space that is reserved for the reports of running attempts."""
        return self._scheduler.running * self._report_bytes

    def dispatch_allowance(self, state: State) -> int | None:
        """Return how many tasks may be dispatched now, or None if only worker capacity limits them."""
        settings = self._settings
        end = settings.state_bytes_max + settings.reserve_bytes
        left = end - _bytes_in_memory(state) - self._inbox.inbox_bytes - self.reserved_bytes
        if left >= settings.reserve_bytes:
            return None
        return max(int(left / max(self._report_bytes, 1.0)), 0 if self._scheduler.running else 1)

    def _count(self, refusal: Overloaded) -> Overloaded:
        self.refused[refusal.limit] = self.refused.get(refusal.limit, 0) + 1
        return refusal

    def _refuse(self, limit: str, text: str, value: int) -> Overloaded:
        return Overloaded(
            f"{text} (limit {limit}: {value})", limit=limit, retry_after_s=_RETRY_AFTER_S.get(limit, 1.0)
        )

    def stats(self, state: State) -> dict[str, Any]:
        """Return the usage of each limit, the rejections per limit, and the tenants with the most executions."""
        settings, inbox = self._settings, self._inbox
        used = {
            "executions_live_max": (len(state.executions), settings.executions_live_max),
            "executions_in_memory_max": (_in_memory(state), settings.executions_in_memory_max),
            "tasks_queued_max": (len(self._scheduler), settings.tasks_queued_max),
            "state_bytes_max": (_bytes_in_memory(state), settings.state_bytes_max),
            "inbox_commands_max": (inbox.inbox_commands, settings.inbox_commands_max),
            "inbox_bytes_max": (inbox.inbox_bytes, settings.inbox_bytes_max),
            "reserve_bytes": (
                int(max(_bytes_in_memory(state) - settings.state_bytes_max, 0) + self.reserved_bytes),
                settings.reserve_bytes,
            ),
        }
        largest_tenants = sorted(state.tenants.items(), key=lambda item: (-item[1][0], item[0]))[:20]
        return {
            "limits": {name: {"used": value, "max": limit} for name, (value, limit) in used.items()},
            "refused_by_limit": dict(self.refused),
            "tenants": {
                name: {
                    "executions_live": live,
                    "state_bytes": held - state.executions.sleeping.held_by_tenant[name],
                    "tasks_queued": self._scheduler.waiting_of(name),
                }
                for name, (live, held) in largest_tenants
            },
        }
