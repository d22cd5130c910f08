"""Tests how a debug session renews its breakpoint leases, using a manual clock."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from cli.debugging.dap.leases import BreakpointLeases, lease_s_max
from tests.transcripts import transcribed
from thaiyyal.errors import ApiError, Unreachable

CHARGE = ("charge", "")


class Cluster:
    """A fake `client.breakpoints` whose breakpoints expire."""

    def __init__(self) -> None:
        self.now, self.is_up, self.added = 0.0, True, 0
        self.ends: dict[str, float] = {}
        self.leases = BreakpointLeases(self, "order", None, lambda: self.now)

    def reached(self) -> None:
        if not self.is_up:
            raise Unreachable("no node answers")
        self.ends = {id: end for id, end in self.ends.items() if end > self.now}

    async def add(self, workflow_id: str, step: str, *, for_s: float, **_: Any) -> Any:
        self.reached()
        self.added += 1
        self.ends[f"bp-{self.added}"] = self.now + for_s
        return SimpleNamespace(id=f"bp-{self.added}")

    async def list(self, **_: Any) -> Any:
        self.reached()
        return [SimpleNamespace(id=id, problem=None, paused=()) for id in self.ends]

    async def extend(self, id: str, *, for_s: float) -> None:
        self.reached()
        self.ends[id] = self.now + for_s

    async def remove(self, id: str) -> None:
        self.reached()
        if self.ends.pop(id, None) is None:
            raise ApiError(404, {})


async def test_a_breakpoint_is_renewed_and_is_recreated_if_it_expired_in_an_outage() -> None:
    cluster = Cluster()
    await cluster.leases.set_desired([CHARGE])
    for cluster.now in range(0, 600, 5):
        await cluster.leases.renew()
        assert cluster.now + lease_s_max / 2 < cluster.ends["bp-1"] <= cluster.now + lease_s_max
    cluster.now += lease_s_max
    await cluster.leases.renew()
    assert list(cluster.ends) == ["bp-2"]
    assert (await cluster.leases.close(), cluster.ends) == (0, {})


async def test_a_breakpoint_removed_by_someone_else_is_not_recreated() -> None:
    cluster = Cluster()
    await cluster.leases.set_desired([CHARGE])
    cluster.ends.clear()
    for cluster.now in (1, 1000):
        await cluster.leases.renew()
    assert (cluster.ends, cluster.leases.leases[CHARGE].refusal) == (
        {},
        transcribed(),
    )


async def test_breakpoint_changes_during_an_outage_are_applied_afterwards() -> None:
    cluster = Cluster()
    await cluster.leases.set_desired([("ship", "")])
    cluster.is_up = False
    await cluster.leases.set_desired([CHARGE])
    assert cluster.leases.leases[CHARGE].refusal == transcribed("answers")
    with pytest.raises(Unreachable):
        await cluster.leases.renew()
    cluster.is_up = True
    await cluster.leases.renew()
    assert (list(cluster.ends), cluster.leases.leases[CHARGE].refusal) == (["bp-2"], "")
    cluster.is_up = False
    assert await cluster.leases.close() == 1
