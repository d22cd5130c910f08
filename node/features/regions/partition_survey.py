"""Asks the partitions about a region, for the drains and drills that `default` runs.

The other partitions copy the rows of drains and drills, and apply them to their own tasks and leaders. Their responses
may leave their regions, so they name no execution.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from node.cluster.background import NodeContext
from node.cluster.partitions.directory import Partition
from node.cluster.rpc.wire import decoded
from node.coordinator.state.refusal import Refusal
from node.errors import Conflict, ThaiyyalError
from node.features.regions import state
from node.features.regions.drain_status import RegionDrainView, drain_view
from node.features.regions.drills import safety_checks
from node.features.regions.rows import Drill, RegionTables, members_in

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

METHOD: Final = "admin.region_in_partition"
_TIMEOUT_S: Final = 1.5


class RegionInPartition(Struct, frozen=True, kw_only=True):
    """The report of one partition's leader about a region."""

    leads: bool
    why_not_drained: str
    drain: RegionDrainView
    why_not_survived: str
    relied_on: tuple[str, ...]  # the healthy voters in other regions
    drill: Drill | None  # its copy of the running drill
    has_write_there: bool
    has_write_anywhere: bool


def is_affected_by_drill(partition: Partition, region: str) -> bool:
    """Return whether isolating the region separates some nodes of the partition from the others."""
    return partition.allows(region) and partition.within != (region,)


def serve_survey(node: NodeContext, leader: Coordinator) -> None:
    """Respond to the survey while this node leads its partition."""

    async def handle(sender: str, payload: bytes) -> bytes:
        region = decoded(payload, str)
        _, memory = node.control().observe_as_leader()
        members, voters = leader.cluster.members(), node.voters()
        there = {member.id for member in members_in(members, region)}
        working = {id for id, health in memory.health.items() if health.working}
        drill = RegionTables(leader.state).drill
        report = RegionInPartition(
            leads=node.site.region == region,
            why_not_drained=_why_not_drained(node.partition, leader, region),
            drain=drain_view(leader, region),
            why_not_survived=safety_checks.why_not_survived(region, members, voters, working),
            relied_on=tuple(working & voters - there),
            drill=drill,
            has_write_there=drill is not None and bool(safety_checks.pending_write(leader, there)),
            has_write_anywhere=drill is not None
            and bool(
                safety_checks.pending_write(leader)
                or any(service.unrecorded_sends() for service in node.background.values())
            ),
        )
        return msgspec.msgpack.encode(report)

    node.calls.serve(METHOD, handle)


def _why_not_drained(partition: Partition, leader: Coordinator, region: str) -> str:
    if partition.voting_region == region:
        return (
            f"{region} cannot be drained: it has all voters. First move the partition's tenants and delete it"
        )
    try:
        state.check_other_regions(leader.state, region, "drained")
    except Refusal as refusal:
        return refusal.message
    return ""


class PartitionSurvey:
    """Surveys the partitions on the leader of `default`. Get it with `coordinator.singleton`."""

    def __init__(self, coordinator: Coordinator) -> None:
        self.node: NodeContext | None = None

    async def check_drain(self, region: str) -> None:
        """Raise `Conflict` if a partition could not lead or run tasks without the region."""
        for name, report in (await self._ask(region)).items():
            if report is None:
                raise Conflict(f"{region} cannot be drained now: {_silent(name)}")
            if report.why_not_drained:
                raise Conflict(f"in partition {name}, {report.why_not_drained}")

    async def with_progress(self, view: RegionDrainView) -> RegionDrainView:
        """Add the leaders and tasks that the other partitions still have in a drained region."""
        for name, report in (await self._ask(view.region) if view.draining else {}).items():
            if report is None:
                view = replace(view, drained=False, detail=f"{view.detail}; {_silent(name)}")
                continue
            drain = report.drain
            detail = f"; in partition {name}: {drain.detail or 'the drain is starting'}"
            view = replace(
                view,
                drained=view.drained and drain.drained,
                leads=view.leads or report.leads,
                tasks_left=(view.tasks_left or 0) + (drain.tasks_left or 0),
                steps_waiting=(view.steps_waiting or 0) + (drain.steps_waiting or 0),
                detail=view.detail + detail * (not drain.drained),
            )
        return view

    async def check_drill(self, region: str) -> set[str]:
        """Return the voters that the partitions need without the region. Raises `Conflict` if one would stop."""
        relied_on: set[str] = set()
        for name, report in (await self._ask(region, for_drill=True)).items():
            if report is None:
                raise Conflict(f"{region} cannot be drilled now: {_silent(name)}")
            if report.why_not_survived:
                reason = report.why_not_survived.partition(". ")[0]
                raise Conflict(f"the partition {name} would not survive the loss of {region} now: {reason}")
            relied_on.update(report.relied_on)
        return relied_on

    async def observe_drill(self, drill: Drill) -> tuple[str, bool]:
        """Return what the drill must wait for in the partitions, and whether one has its leader in the region."""
        reports, awaited = await self._ask(drill.region, for_drill=True), ""
        for name, report in reports.items():
            if report is None or report.drill != drill:
                awaited = f"partition {name} to follow the drill"
            elif report.has_write_there or (drill.writes == "ending" and report.has_write_anywhere):
                awaited = f"a step with side effects in partition {name}"
        return awaited, any(report is not None and report.leads for report in reports.values())

    async def _ask(self, region: str, *, for_drill: bool = False) -> dict[str, RegionInPartition | None]:
        """Return the report of each partition that the region concerns, or None if its leader does not respond."""
        if (node := self.node) is None:
            return {}

        async def ask(name: str) -> RegionInPartition | None:
            try:
                request = msgspec.msgpack.encode(region)
                response = await node.partition_calls.call(name, METHOD, request, timeout_s=_TIMEOUT_S)
                return decoded(response, RegionInPartition)
            except ThaiyyalError:
                return None

        names = [
            name
            for name, partition in sorted(node.partitions.directory.partitions.items())
            if (is_affected_by_drill(partition, region) if for_drill else partition.allows(region))
        ]
        return dict(zip(names, await asyncio.gather(*map(ask, names)), strict=True)) if names else {}


def _silent(name: str) -> str:
    return f"the leader of partition {name} does not respond (see `thaiyyal-node cluster partitions list`)"
