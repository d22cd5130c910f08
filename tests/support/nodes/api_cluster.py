"""Serves the cluster routes of the API from a real in-memory cluster of `tests/support/rigs/cluster_rig.py`.

The cluster has the voters n1, n2 and n3, of which n1 leads, and the worker w4aa. Its timeouts are long, so that roles
change only when a test requests it.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import AbstractAsyncContextManager
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from msgspec import structs

from node.cluster.admin import ClusterView, MemberView
from node.coordinator.state.feature_levels import LEVEL
from tests.support.nodes.api_server import Served, serve
from tests.support.nodes.embedded_node import Tenant
from tests.support.rigs import cluster_rig
from tests.support.rigs.cluster_rig import Rig
from tests.waiting import DEADLINE_S, until


@pytest.fixture
def rig(tenant: Tenant, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Rig]:
    """The cluster, which runs on the event loop of the shared node."""
    patient = replace(
        cluster_rig.RAFT,
        election_timeout_min_s=DEADLINE_S,
        election_timeout_max_s=2 * DEADLINE_S,
        read_timeout_s=DEADLINE_S,
        transfer_timeout_s=DEADLINE_S,
        rest_after_beats=10**9,
    )
    monkeypatch.setattr(cluster_rig, "RAFT", patient)
    never = dict.fromkeys(("replace_after_s", "lag_s", "even_after_s", "learner_patience_s"), DEADLINE_S)
    autopilot = replace(cluster_rig.AUTOPILOT, stable_s=0.0, first_stable_s=0.0, **never)
    rig = tenant.node.call(Rig, tmp_path / "cluster", autopilot)

    async def is_settled() -> bool:
        view = await rig.nodes["n1"].control.view()
        return (view.voters_live, view.feature_level) == (3, LEVEL) and not view.next

    async def start() -> None:
        await rig.found()
        for name, role in (("n2", "voter"), ("n3", "voter"), ("w4aa", "worker")):
            await rig.join(name, role)
        control = rig.nodes["n1"].control
        for token in await control.tokens():
            await control.revoke_token(token.id)
        await until(is_settled, every_s=0.01)

    try:
        tenant.node.call(start)
        yield rig
    finally:
        tenant.node.call(rig.close)


def serve_member(tenant: Tenant, rig: Rig, name: str, **facts: Any) -> AbstractAsyncContextManager[Served]:
    return serve(tenant, admin=rig.nodes[name].control, facts={"node_id": name, **facts})


@pytest.fixture
async def leader(tenant: Tenant, rig: Rig) -> AsyncIterator[Served]:
    """The API server of n1."""
    async with serve_member(tenant, rig, "n1") as served:
        yield served


async def settled(served: Served) -> None:
    """Wait until the leader has seen that every other voter is up to date."""
    await until(
        lambda: all(each.lag_entries == 0 for each in members_of(served).values() if each.vote == "voter")
    )


def members_of(served: Served) -> dict[str, MemberView]:
    return {member.id: member for member in served.tenant.node.call(served.admin.real.members)}


def override_member(served: Served, name: str, **fields: Any) -> None:
    """Override fields in the list of members, for states that need a real network or real load."""
    members = served.admin.members

    async def overridden() -> list[MemberView]:
        return [structs.replace(each, **fields) if each.id == name else each for each in await members()]

    served.admin.members = overridden


def override_view(served: Served, *, delay_s: float = 0.0, **fields: Any) -> None:
    """Override fields in the summary of the cluster."""

    async def overridden() -> ClusterView:
        await asyncio.sleep(delay_s)
        return structs.replace(await served.admin.real.view(), **fields)

    served.admin.view = overridden
