"""Clusters with schedules, in virtual time."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from datetime import datetime
from pathlib import Path
from typing import Any

from msgspec import json as msgspec_json

from node.cluster.rpc.queries import Mutation
from node.coordinator.state.executions.execution import Execution
from node.features.triggers.background import ScheduleService
from node.features.triggers.queries import (
    DeleteSchedule,
    GetSchedule,
    GetScheduleLog,
    PauseSchedule,
    PutCalendar,
    PutSchedule,
    ScheduleLogPage,
)
from node.features.triggers.rows import SCHEDULE_PROGRESS
from node.features.triggers.views import ScheduleView
from node.language import codec
from tests.unit.coordinator.dispatch_rig import Behave, Cluster, cluster_of
from tests.unit.coordinator.plans import Seg, make_plan

WORK = make_plan([Seg()], name="work")
TOLD = make_plan([Seg()], name="told")


class ScheduleCluster:
    """A cluster with helpers to manage and inspect its schedules."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.keepers: dict[str, ScheduleService] = {}
        self.ended: list[Execution] = []
        """Finished executions, in the order in which the leaders saw them end."""

    async def ask(self, question: Any) -> Any:
        """Execute a query or mutation on the leader."""
        leader = self.cluster.coordinator
        if isinstance(question, Mutation):
            return await question.execute(leader, False)
        return await question.execute(leader)

    async def put(self, name: str = "s", *, inputs: Any = None, **definition: Any) -> ScheduleView:
        """Create or update a schedule of the workflow `work`."""
        text = msgspec_json.encode({"workflow": "work", **definition})
        encoded = codec.encode(inputs) if inputs is not None else None
        return await self.ask(PutSchedule("default", name, text, encoded))

    async def view(self, name: str = "s") -> ScheduleView:
        return await self.ask(GetSchedule("default", name))

    async def log(self, name: str = "s") -> list[tuple[Any, ...]]:
        """Return (kind, scheduled time, count) for each log line, oldest first."""
        page: ScheduleLogPage = await self.ask(GetScheduleLog("default", name, 500, None))
        return [(line.what, stamp(line.time), line.count) for line in reversed(page.lines)]

    async def lines(self, name: str = "s") -> list[Any]:
        """Return the log lines, oldest first."""
        page: ScheduleLogPage = await self.ask(GetScheduleLog("default", name, 500, None))
        return list(reversed(page.lines))

    async def pause(self, name: str = "s", *, pause: bool = True) -> ScheduleView:
        return await self.ask(PauseSchedule("default", name, pause, "tests"))

    async def delete(self, name: str = "s") -> None:
        await self.ask(DeleteSchedule("default", name))

    async def close_days(self, name: str, **definition: Any) -> None:
        await self.ask(PutCalendar("default", name, msgspec_json.encode(definition)))

    def now(self) -> float:
        return self.cluster.coordinator.consensus_wall_time()

    async def sleep_until(self, text: str) -> None:
        """Sleep until an ISO time such as `2023-11-15T02:00Z`.

        Wall clocks skip periods in which nothing is due, because a day of traffic between nodes takes a minute to
        simulate.
        """
        end = datetime.fromisoformat(text).timestamp()
        assert end >= self.now(), f"{text} has passed"
        while (left := end - self.now()) > 0:
            places = SCHEDULE_PROGRESS.of(self.cluster.coordinator.state).values()
            following = min([place.start for place in places if place.start > self.now()], default=end)
            if following - self.now() > 2.0 and left > 2.0:
                self.jump(min(following, end) - self.now() - 1.0)
            await asyncio.sleep(min(max(end - self.now(), 0.001), 2.0))

    def jump(self, seconds: float) -> None:
        """Advance all wall clocks."""
        for node in self.cluster.nodes.values():
            node.clock.wall_offset += seconds

    def told(self) -> list[dict[str, Any]]:
        """Return the inputs of each execution of the failure handler workflow, oldest first."""
        leader = self.cluster.coordinator
        found = [*self.ended, *leader.state.executions.values()]
        return [codec.decode(x.context) for x in found if x.workflow_id == "told" and x.context]


def stamp(moment: float) -> str:
    """Format a timestamp as day, hour and minute."""
    return datetime.fromtimestamp(moment).astimezone().strftime("%d %H:%M")


def _noting(found: ScheduleCluster, coordinator: Any) -> Any:
    applied = coordinator.replica.on_applied

    def note(batch: Any, fx: Any) -> None:
        applied(batch, fx)
        if coordinator.is_leading:
            found.ended += [each.execution for each in fx.finished]

    return note


@contextlib.asynccontextmanager
async def scheduled(
    directory: Path, *, voters: int = 1, behave: Behave | None = None, **settings: Any
) -> AsyncIterator[ScheduleCluster]:
    """Yield a cluster of voters with timekeepers, led by v1, with the workflows "work" and "told"."""
    plans = {"work": WORK, "told": TOLD}
    async with cluster_of(directory, plans, voters=voters, behave=behave, **settings) as cluster:
        found = ScheduleCluster(cluster)
        for id, node in cluster.nodes.items():
            timekeeper = ScheduleService(node.coordinator, found.ask, node.coordinator.starts.start)
            found.keepers[id] = timekeeper
        leader = cluster.coordinator
        await leader.cluster.raise_level()
        for name in plans:
            await leader.workflows.register(workflow_id=name, payload=name.encode())
        for node in cluster.nodes.values():
            node.coordinator.replica.on_applied = _noting(found, node.coordinator)
        running = [asyncio.create_task(timekeeper.run()) for timekeeper in found.keepers.values()]
        try:
            yield found
        finally:
            for task in running:
                task.cancel()
                with contextlib.suppress(asyncio.CancelledError):
                    await task
