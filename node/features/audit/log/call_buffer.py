"""Buffers calls that produced no command, mostly refused ones, for the audit log.

A flood of denied calls must not flood the log. Calls are recorded individually up to a rate limit. The excess is
counted in a bounded number of groups, by caller, action and outcome. Successful calls, such as logins, have separate
limits, so that refusals cannot hide them. This module is pure: the time is passed in.
"""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from node.authorization.caller import Caller
from node.coordinator.state.audit.audit_records import CLUSTER, DONE, ReportedCall, clean

SINGLE_PER_S: Final = 5.0
"""The rate of individually recorded calls per node. At about 300 bytes each, a flood adds at most 130 MB a day."""
SINGLE_BURST: Final = 100.0
KINDS_MAX: Final = 50
"""The maximum number of groups in one report. All further calls share one count."""
OTHERS: Final = Caller("many callers", CLUSTER, "", "")


class AuditCallBuffer:
    """Collects this node's calls since the last report."""

    def __init__(self) -> None:
        self._done, self._refused = _RateLimitedBuffer(DONE), _RateLimitedBuffer("refused")

    def add(self, call: ReportedCall, now: float) -> None:
        """Add a call. `now` is monotonic time in seconds."""
        (self._done if call.outcome == DONE else self._refused).add(call, now)

    def take(self) -> list[ReportedCall]:
        """Remove and return all buffered calls."""
        return [*self._done.take(), *self._refused.take()]

    def __bool__(self) -> bool:
        return bool(self._done or self._refused)


class _RateLimitedBuffer:
    """The buffer for either successful or refused calls. `outcome` labels the overflow count."""

    def __init__(self, outcome: str) -> None:
        self._outcome = outcome
        self._singles: list[ReportedCall] = []
        self._counted: dict[tuple[str, str, str, str, str], ReportedCall] = {}
        self._others = 0
        self._tokens = SINGLE_BURST
        self._refilled_at = float("-inf")

    def add(self, call: ReportedCall, now: float) -> None:
        self._tokens = min(self._tokens + (now - self._refilled_at) * SINGLE_PER_S, SINGLE_BURST)
        self._refilled_at = now
        if self._tokens >= 1.0 and len(self._singles) < SINGLE_BURST:
            self._tokens -= 1.0
            self._singles.append(replace(call, target=clean(call.target)))
            return
        caller = call.caller
        key = (caller.tenant, caller.subject, caller.address, call.action, call.outcome)
        known = self._counted.get(key)
        if known is not None:
            self._counted[key] = replace(known, count=known.count + call.count)
        elif len(self._counted) < KINDS_MAX:
            self._counted[key] = replace(call, target="", caller=replace(caller, request_id=""))
        else:
            self._others += call.count

    def take(self) -> list[ReportedCall]:
        found = [*self._singles, *self._counted.values()]
        if self._others:
            found.append(ReportedCall(OTHERS, "several", "", self._outcome, self._others))
        self._singles, self._counted, self._others = [], {}, 0
        return found

    def __bool__(self) -> bool:
        return bool(self._singles or self._counted)
