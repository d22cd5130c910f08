"""Calls without a command, most of them refused, on their way to the log.

A flood of denied calls must not become a flood of entries. So many a second are told one by one; what is beyond is
counted by caller, action and outcome, and those counts are bounded as well. Calls that were done, such as logins,
have bounds of their own: no flood of refusals hides them. Pure: time is an argument.
"""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from node.caller import Caller
from node.coordinator.state.audit.audit_records import CLUSTER, DONE, ReportedCall, clean

SINGLE_PER_S: Final = 5.0
"""Told one by one from one node: with its own words each is some 300 bytes, so a flood adds 130 MB a day at most."""
SINGLE_BURST: Final = 100.0
KINDS_MAX: Final = 50
"""Different ones that are counted apart in one report; the rest is one number."""
OTHERS: Final = Caller("many callers", CLUSTER, "", "")


class AuditCallBuffer:
    """What this node has to tell since the last report."""

    def __init__(self) -> None:
        self._done, self._refused = _RateLimitedBuffer(DONE), _RateLimitedBuffer("refused")

    def add(self, call: ReportedCall, now: float) -> None:
        """One more. `now`: monotonic seconds."""
        (self._done if call.outcome == DONE else self._refused).add(call, now)

    def take(self) -> list[ReportedCall]:
        """Everything since the last time."""
        return [*self._done.take(), *self._refused.take()]

    def __bool__(self) -> bool:
        return bool(self._done or self._refused)


class _RateLimitedBuffer:
    """`outcome`: of the one number for the rest."""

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
