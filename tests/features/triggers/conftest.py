"""Fixtures that serve the API over a real leader, with the workflow `report` and a clock that tests set."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from dataclasses import replace
from datetime import datetime

import pytest

from node.coordinator.coordinator import Coordinator
from node.features.audit.log.queries import GetAuditStatus
from node.features.audit.streams.queries import ListAuditStreams
from tests.support.nodes.api_server import Served, serve
from tests.support.nodes.embedded_node import Tenant
from tests.support.rigs.forwarding_rig import engine_of
from tests.support.rigs.language_v2_rig import v2
from tests.unit.cli.conftest import command as command
from thaiyyal.client import Client

REPORT = {"nodes": [{"id": "a", "type": "number", "data": {"value": 5}}], "edges": []}


class ScheduleServer:
    """An API server with direct access to its leader and clock."""

    def __init__(self, served: Served, leader: Coordinator) -> None:
        self.address = served.address
        self.served = served
        self.leader = leader
        self._now = 0.0
        leader.set_wall(lambda: self._now)

    def set_time(self, text: str) -> None:
        """Set the wall clock to an ISO time such as `2027-01-04T08:00Z`."""
        self._now = datetime.fromisoformat(text).timestamp()


@pytest.fixture
async def office(tenant: Tenant) -> AsyncIterator[ScheduleServer]:
    """A separate coordinator, on which no schedule fires automatically. It is Monday, 2027-01-04, 08:00 UTC."""
    node, cleanup = tenant.node, AsyncExitStack()
    leader = node.call(cleanup.enter_async_context, v2()).engine
    others = {name: part for name, part in node.parts.background.items() if name != "schedules"}
    try:
        async with serve(
            replace(tenant, name="default"),
            engine=node.call(engine_of, leader),
            background=others,
            policies=None,
        ) as served:
            # `doctor` sends these queries, which need the background components of a whole node.
            served.engine.responses = dict.fromkeys(
                (GetAuditStatus, ListAuditStreams), node.parts.engine.call_leader
            )
            async with Client(served.address) as client:
                await client.register_workflow(REPORT, workflow_id="report")
            found = ScheduleServer(served, leader)
            found.set_time("2027-01-04T08:00Z")
            yield found
    finally:
        node.call(cleanup.aclose)
