"""Records logins and reads in the audit log, without writing a record for every request.

Tokens, certificates and the local credential are sent with every request, so they have no login event. A caller's first
request is therefore recorded as `useLogin`, and again after `LOGIN_RECORD_INTERVAL_S`.

On routes with `is_counted`, the first read is recorded immediately. Identical reads then share one record for each
`READ_RECORD_INTERVAL_S`. A killed node loses those counts, but not the fact that the read happened.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from node.authorization.caller import Caller
from node.coordinator.state.audit.audit_records import DONE, ReportedCall

LOGIN_RECORD_INTERVAL_S: Final = 3600.0
READ_RECORD_INTERVAL_S: Final = 600.0
"""The interval for which identical reads share a record. An open console adds 144 records a day."""
TRACKED_MAX: Final = 10_000
"""The most logins, and the most reads, that are tracked, at about 300 bytes each.

A full table is cleared, and its entries are recorded again when they recur.
"""


class CallerActivityRecorder:
    """Deduplicates the login and read records of one server."""

    def __init__(
        self, report: Callable[[ReportedCall], None], *, count_s: float = READ_RECORD_INTERVAL_S
    ) -> None:
        self._report = report
        self._count_s = count_s
        self._logins: dict[tuple[str, str, str, str], float] = {}
        self._reads: dict[tuple[str, ...], ReportedCall] = {}
        """The tracked reads, each with the number of repeats that have not been reported yet."""
        self._timer: asyncio.TimerHandle | None = None

    def record_login(self, caller: Caller, now: float) -> None:
        """Record that a caller has authenticated, unless that was done recently. `now` is monotonic time."""
        key = caller.subject, caller.tenant, caller.role, caller.address
        if self._logins.get(key, now) > now or caller.method == "none":
            return
        if len(self._logins) >= TRACKED_MAX:
            self._logins.clear()
        self._logins[key] = now + LOGIN_RECORD_INTERVAL_S
        self._report(ReportedCall(caller.as_logged(), "useLogin", "", DONE))

    def record_read(self, call: ReportedCall) -> None:
        """Record or count a read. Reads are identical if caller, address, action and target match.

        Query parameters are ignored.
        """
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
        """Report the pending counts, and forget the tracked reads."""
        self._flush_counts()
        self._reads.clear()

    def _flush_counts(self) -> None:
        """Report the pending counts. Active readers stay tracked, because this record makes a console read again."""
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
