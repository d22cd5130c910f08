"""Maintains cluster breakpoints as short leases that are renewed while the session runs.

An editor that is killed or loses its network therefore cannot pause executions for long.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Collection
from dataclasses import dataclass
from typing import Final

from cli.debugging.dap.failures import describe_error
from thaiyyal.api.debugging.breakpoints import BreakpointCalls, PausedStep
from thaiyyal.errors import ApiError, ApprovalRequired, ClientError

lease_s_max: Final = 60.0
"""How long a breakpoint can outlive its session. It is renewed after a third of this time."""
removal_s_max: Final = 5.0
"""The time allowed for removing the breakpoints on exit. Any that remain will expire."""
_DAY_S: Final = 86_400.0  # the cluster's limit on a breakpoint's lifetime

BreakpointSpec = tuple[str, str]
"""A step, and a condition or ""."""


@dataclass(slots=True)
class BreakpointLease:
    """One leased breakpoint.

    `id` is "" while it does not exist in the cluster, and `refusal` gives the reason. `problem` is its condition's
    error.
    """

    id: str = ""
    refusal: str = ""
    is_given_up: bool = False
    problem: str = ""
    added_at: float = 0.0
    extended_at: float = 0.0


class BreakpointLeases:
    """The leased breakpoints of one workflow. Calls must not overlap."""

    def __init__(
        self, calls: BreakpointCalls, workflow_id: str, most: int | None, monotonic: Callable[[], float]
    ) -> None:
        self.leases: dict[BreakpointSpec, BreakpointLease] = {}
        self._calls, self._workflow_id, self._most, self._monotonic = calls, workflow_id, most, monotonic
        self._dropped: set[str] = set()  # no longer wanted, and not yet removed

    async def set_desired(self, desired: Collection[BreakpointSpec]) -> None:
        """Replace the set of breakpoints, retrying any that were rejected.

        New ones are added before old ones are removed, so no execution slips through when a condition changes.
        """
        self._dropped |= {lease.id for spec, lease in self.leases.items() if spec not in desired and lease.id}
        self.leases = {spec: self.leases.get(spec) or BreakpointLease() for spec in desired}
        failure = ""
        for spec, lease in self.leases.items():
            if not lease.id:
                lease.refusal, lease.is_given_up = failure, False
                try:
                    await (asyncio.sleep(0) if failure else self._add(spec, lease))
                except ClientError as error:
                    lease.refusal = failure = f"not yet: {describe_error(error)}"
        if not failure:
            with contextlib.suppress(ClientError):
                await self._remove_dropped()

    async def renew(self) -> dict[PausedStep, list[BreakpointSpec]]:
        """Renew due leases and add missing ones. Return the paused steps with their breakpoints. Raises
        `ClientError`.
        """
        await self._remove_dropped()
        if all(lease.is_given_up for lease in self.leases.values()):
            return {}
        known = {each.id: each for each in await self._calls.list(workflow_id=self._workflow_id)}
        paused: dict[PausedStep, list[BreakpointSpec]] = {}
        for spec, lease in self.leases.items():
            now = self._monotonic()
            if lease.id in known:
                lease.problem = known[lease.id].problem or ""
                for each in known[lease.id].paused:
                    paused.setdefault(each, []).append(spec)
                if now - lease.extended_at >= lease_s_max / 3:
                    await self._extend(lease, now)
            elif lease.id and now < min(lease.extended_at + lease_s_max, lease.added_at + _DAY_S) - 1:
                lease.id, lease.refusal, lease.is_given_up = (
                    "",
                    "someone deleted this breakpoint in the cluster",
                    True,
                )
            elif not lease.is_given_up:
                lease.id, lease.refusal = "", "the breakpoint expired, and is being created again"
                await self._add(spec, lease)
        return paused

    async def close(self) -> int:
        """Remove all breakpoints, which resumes their steps. Return how many could not be removed and must expire."""
        self._dropped |= {lease.id for lease in self.leases.values() if lease.id}
        self.leases = {}
        with contextlib.suppress(TimeoutError, ClientError):
            async with asyncio.timeout(removal_s_max):
                await self._remove_dropped()
        return len(self._dropped)

    async def _add(self, spec: BreakpointSpec, lease: BreakpointLease) -> None:
        now = self._monotonic()
        try:
            added = await self._calls.add(
                self._workflow_id, spec[0], when=spec[1] or None, for_s=lease_s_max, paused_max=self._most
            )
        except (ApiError, ApprovalRequired) as error:
            if _is_transient(error):
                raise
            lease.refusal, lease.is_given_up = describe_error(error), True
        else:
            lease.id, lease.refusal, lease.added_at, lease.extended_at = added.id, "", now, now

    async def _extend(self, lease: BreakpointLease, now: float) -> None:
        try:
            await self._calls.extend(lease.id, for_s=lease_s_max)
        except (ApiError, ApprovalRequired) as error:
            if _is_transient(error):
                raise
            # a 404 is handled after the next listing
            if not (isinstance(error, ApiError) and error.status == 404):
                self._dropped.add(lease.id)
                lease.id, lease.refusal, lease.is_given_up = (
                    "",
                    f"the breakpoint could not be extended: {describe_error(error)}",
                    True,
                )
        else:
            lease.extended_at = now

    async def _remove_dropped(self) -> None:
        for id in sorted(self._dropped):
            try:
                await self._calls.remove(id)
            except (ApiError, ApprovalRequired) as error:  # it is gone, or will expire
                if _is_transient(error):
                    raise
            self._dropped.discard(id)


def _is_transient(error: ClientError) -> bool:
    return isinstance(error, ApiError) and (error.status >= 500 or error.status == 429)
