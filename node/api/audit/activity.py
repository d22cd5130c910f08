"""Who is here, and what they read: for the audit log, without a record for each request.

A token, a certificate and the node's own credential are shown with each request, and have no moment of logging in. So
the first request of a caller is told as `useLogin`, and again after VISIT_S. Reads of routes that are `is_counted` are
told the first time; equal ones that follow share a record in COUNT_S. A node that is killed loses its counts, not that
somebody has read.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from node.caller import Caller
from node.coordinator.state.audit.audit_records import DONE, ReportedCall

LOGIN_RECORD_INTERVAL_S: Final = 3600.0
READ_RECORD_INTERVAL_S: Final = 600.0
"""A console that is left open adds 144 records a day."""
TRACKED_MAX: Final = 10_000
"""Of visits, and of reads; some 300 bytes each. Beyond: all are forgotten, and told anew when they come again."""


class CallerActivityRecorder:
    """Of one server."""

    def __init__(
        self, report: Callable[[ReportedCall], None], *, count_s: float = READ_RECORD_INTERVAL_S
    ) -> None:
        self._report = report
        self._count_s = count_s
        self._logins: dict[tuple[str, str, str, str], float] = {}
        self._reads: dict[tuple[str, ...], ReportedCall] = {}
        """With the count of those that are not told yet."""
        self._timer: asyncio.TimerHandle | None = None

    def record_login(self, caller: Caller, now: float) -> None:
        """They have proved who they are. `now`: monotonic seconds."""
        key = caller.subject, caller.tenant, caller.role, caller.address
        if self._logins.get(key, now) > now or caller.method == "none":
            return
        if len(self._logins) >= TRACKED_MAX:
            self._logins.clear()
        self._logins[key] = now + LOGIN_RECORD_INTERVAL_S
        self._report(ReportedCall(caller.as_logged(), "useLogin", "", DONE))

    def record_read(self, call: ReportedCall) -> None:
        """Equal reads have one caller, address, action and target, whatever their queries."""
        caller = call.caller
        key = caller.subject, caller.tenant, caller.role, caller.address, call.action, call.target
        known = self._reads.get(key)
        if known is not None:
            self._reads[key] = replace(known, count=known.count + 1)
            return
        if len(self._reads) >= TRACKED_MAX:
            self.close()
        self._report(call)
        self._reads[key] = replace(call, caller=replace(caller, request_id=""), count=0)
        self._schedule_flush()

    def close(self) -> None:
        """Tell what is counted, and forget it."""
        self._flush_counts()
        self._reads.clear()

    def _flush_counts(self) -> None:
        """Who has read meanwhile stays known: a console reads again because of this very record."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        counted = {key: call for key, call in self._reads.items() if call.count}
        for call in counted.values():
            self._report(call)
        self._reads = {key: replace(call, count=0) for key, call in counted.items()}

    def _schedule_flush(self) -> None:
        if self._timer is None and self._reads:
            self._timer = asyncio.get_running_loop().call_later(self._count_s, self._on_timer)

    def _on_timer(self) -> None:
        self._flush_counts()
        self._schedule_flush()
