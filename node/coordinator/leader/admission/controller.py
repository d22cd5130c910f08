"""Who is let in when much is there already: starts stop first, then signals; completions go on from a reserve.

    bytes held  0 ─────────── state_bytes_max ──── + half of reserve_bytes ──── + reserve_bytes
    starts      taken         │ refused
    signals     taken         │ taken              │ refused
    dispatch    goes on       │ goes on            │ goes on                    │ one task at a time
    reports, cancels, membership: always taken

A dispatch books room for its report in the reserve, as much as reports had of late; what is held, booked and waiting to
be logged stays below the end of the reserve. One task at a time is handed out even then: only what ends makes room.

Limits exist for the whole and for each tenant; a refusal names the one that was met. Pure but for what it reads.
"""

from __future__ import annotations

from typing import Any, Final, Protocol

from node.coordinator.settings import Settings
from node.coordinator.state.auth.access import Quota
from node.coordinator.state.state import State
from node.errors import Overloaded

REPORT_BYTES_FIRST: Final = 1024
_REPORT_SHARE: Final = 0.05  # of a new report in the mean
_RETRY_AFTER_S: Final = {
    "tasks_queued_max": 2.0,
    "tasks_queued_per_tenant_max": 2.0,
    "state_bytes_max": 2.0,
    "state_bytes_per_tenant_max": 2.0,
}


_NO_QUOTA: Final = Quota()


def _effective_limit(own: int | None, default: int) -> int:
    """A tenant's own limit counts, if it has one."""
    return default if own is None else own


class SchedulerLoad(Protocol):
    """What admission needs of the scheduler."""

    def __len__(self) -> int:
        """Attempts that wait for a worker."""
        ...

    def waiting_of(self, tenant: str) -> int:
        """Of these, one tenant's."""
        ...

    @property
    def running(self) -> int:
        """Attempts that are out."""
        ...


class ProposalInbox(Protocol):
    """What admission needs of the leader: what waits to be logged."""

    far_requests: int
    """Those of a whole round trip to another region: proposed, and not applied yet."""

    @property
    def inbox_commands(self) -> int:
        """How many commands."""
        ...

    @property
    def inbox_bytes(self) -> int:
        """About their bytes."""
        ...


class AdmissionController:
    """Decides on starts, signals and hand-outs. Counts what it refuses."""

    def __init__(self, settings: Settings, inbox: ProposalInbox, scheduler: SchedulerLoad) -> None:
        self._settings = settings
        self._inbox = inbox
        self._scheduler = scheduler
        self._report_bytes = float(REPORT_BYTES_FIRST)
        self.refused: dict[str, int] = {}  # by limit

    def start_refusal(self, state: State, tenant: str, unwritten: int) -> Overloaded | None:
        """Why no start of this tenant can be taken now. `unwritten`: ended executions that history.db has not."""
        refusal = self.cluster_refusal(state, unwritten) or self.tenant_refusal(state, tenant)
        return refusal and self._count(refusal)

    def cluster_refusal(self, state: State, unwritten: int) -> Overloaded | None:
        """Return the error that a cluster-wide limit would give a start, without counting it."""
        settings, inbox, scheduler = self._settings, self._inbox, self._scheduler
        commands = inbox.inbox_commands
        live = len(state.executions) + commands + inbox.far_requests
        if live >= settings.executions_live_max:
            return self._refuse(
                "executions_live_max", f"{live} executions are live", settings.executions_live_max
            )
        queued = len(scheduler)
        if queued >= settings.tasks_queued_max:
            return self._refuse(
                "tasks_queued_max", f"{queued} tasks wait for a worker", settings.tasks_queued_max
            )
        if unwritten >= settings.history_waiting_max:
            text = f"{unwritten} finished executions wait to be written"
            return self._refuse("history_waiting_max", text, settings.history_waiting_max)
        held = state.held + inbox.inbox_bytes
        if held >= settings.state_bytes_max:
            return self._refuse(
                "state_bytes_max", f"live executions hold {held} bytes", settings.state_bytes_max
            )
        if commands >= settings.inbox_commands_max or inbox.inbox_bytes >= settings.inbox_bytes_max:
            text = f"{commands} requests with {inbox.inbox_bytes} bytes wait to be logged"
            return self._refuse("inbox_commands_max", text, settings.inbox_commands_max)
        return None

    def tenant_refusal(self, state: State, tenant: str) -> Overloaded | None:
        """Return the error that the tenant's quota would give a start, without counting it."""
        settings = self._settings
        quota = state.access.quotas.get(tenant, _NO_QUOTA)
        live, held = state.tenants.get(tenant, (0, 0))
        live_max = _effective_limit(quota.executions_live_max, settings.executions_live_per_tenant_max)
        if live >= live_max:
            text = f"tenant {tenant!r} has {live} live executions"
            return self._refuse("executions_live_per_tenant_max", text, live_max)
        held_max = _effective_limit(quota.state_bytes_max, settings.state_bytes_per_tenant_max)
        if held >= held_max:
            text = f"live executions of tenant {tenant!r} hold {held} bytes"
            return self._refuse("state_bytes_per_tenant_max", text, held_max)
        queued = self._scheduler.waiting_of(tenant)
        queued_max = _effective_limit(quota.tasks_queued_max, settings.tasks_queued_per_tenant_max)
        if queued >= queued_max:
            text = f"{queued} tasks of tenant {tenant!r} wait for a worker"
            return self._refuse("tasks_queued_per_tenant_max", text, queued_max)
        return None

    def signal_refusal(self, state: State) -> Overloaded | None:
        """Why no signal can be taken now: later than no start can."""
        settings, inbox = self._settings, self._inbox
        held = state.held + inbox.inbox_bytes
        limit = settings.state_bytes_max + settings.reserve_bytes // 2
        if held >= limit:
            return self._count(self._refuse("state_bytes_max", f"live executions hold {held} bytes", limit))
        if inbox.inbox_commands >= settings.inbox_commands_max + settings.inbox_commands_max // 4:
            text = f"{inbox.inbox_commands} requests wait to be logged"
            return self._count(self._refuse("inbox_commands_max", text, settings.inbox_commands_max))
        return None

    def record_report_size(self, size: int) -> None:
        """A report of so many bytes has come."""
        self._report_bytes += (size - self._report_bytes) * _REPORT_SHARE

    @property
    def reserved_bytes(self) -> float:
        """For the reports of what runs."""
        return self._scheduler.running * self._report_bytes

    def dispatch_allowance(self, state: State) -> int | None:
        """How many tasks may be handed out now; None: as many as there is room for at the workers."""
        settings = self._settings
        end = settings.state_bytes_max + settings.reserve_bytes
        left = end - state.held - self._inbox.inbox_bytes - self.reserved_bytes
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
        """How full everything is: {limit: {used, max}}; what was refused by each limit; tenants with most."""
        settings, inbox = self._settings, self._inbox
        used = {
            "executions_live_max": (len(state.executions), settings.executions_live_max),
            "tasks_queued_max": (len(self._scheduler), settings.tasks_queued_max),
            "state_bytes_max": (state.held, settings.state_bytes_max),
            "inbox_commands_max": (inbox.inbox_commands, settings.inbox_commands_max),
            "inbox_bytes_max": (inbox.inbox_bytes, settings.inbox_bytes_max),
            "reserve_bytes": (
                int(max(state.held - settings.state_bytes_max, 0) + self.reserved_bytes),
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
                    "state_bytes": held,
                    "tasks_queued": self._scheduler.waiting_of(name),
                }
                for name, (live, held) in largest_tenants
            },
        }
