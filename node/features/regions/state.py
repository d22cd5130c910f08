"""The commands for the home region, region drains and drills. Their tables are defined in `rows.py`."""

from __future__ import annotations

from msgspec.structs import replace

from node.coordinator.state.apply_context import ApplyContext
from node.coordinator.state.cluster.members import ClusterMember
from node.coordinator.state.commands import AuditDescription, Command, InternalCommand
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.state import State
from node.features.regions.rows import DRAINED as DRAINED
from node.features.regions.rows import DRILLS as DRILLS
from node.features.regions.rows import (
    HOME,
    Drill,
    DrillOutcome,
    DrillWriteState,
    HomeRegion,
    RegionDrain,
    RegionTables,
    members_in,
)
from node.identity.sites import site_of
from node.language.policies.regions import regions_max


class SetHome(InternalCommand, frozen=True, tag=460):
    """Sets the region in which the leader should run. "" means any region."""

    region: str

    def apply(self, context: ApplyContext) -> HomeRegion:
        return HOME.of(context.state).put(self.region, context.now)


class DrainRegion(Command, frozen=True, tag=461):
    """Drains a region, so that it gets no tasks and the leader moves out, or undrains it.

    The drains of individual members are not affected.
    """

    is_shared = True
    region: str
    on: bool
    by: str

    def apply(self, context: ApplyContext) -> RegionDrain | None:
        regions = RegionTables(context.state)
        known = regions.drained.get(self.region)
        if known is None:
            check_region_exists(context.state, self.region)
        if not self.on:
            if known is not None:
                regions.put_drained(self.region, None)
            return None
        if known is not None:
            return known
        if regions.drill is not None:
            raise Refusal(
                "conflict", f"{self.region} cannot be drained now: {_drill_running_message(regions.drill)}"
            )
        check_other_regions(context.state, self.region, "drained")
        if len(regions.drained) >= regions_max:
            text = (
                f"{', '.join(sorted(regions.drained))} are drained; undrain those that no longer have nodes"
            )
            raise Refusal("overloaded", text, limit="regions_max")
        regions.put_drained(self.region, RegionDrain(context.now, self.by))
        return regions.drained[self.region]

    def audit_description(self) -> AuditDescription:
        return AuditDescription("drainRegion", self.region, "on" if self.on else "off", True)


class StartDrill(Command, frozen=True, tag=462):
    """Starts a drill. The region gets no more write tasks, so that it can be isolated.

    `relied_on` lists the voters that keep the cluster running without it.
    """

    is_shared = True
    region: str
    for_s: float
    by: str
    leader: str
    voters: tuple[str, ...]
    relied_on: tuple[str, ...]
    operation: str

    def apply(self, context: ApplyContext) -> Drill:
        regions = RegionTables(context.state)
        if (earlier := drill_of(context.state, self.operation)) is not None:
            return earlier
        check_drill(context.state, self.region)
        up = [member for member in context.state.membership.members.values() if member.up]
        last = regions.last_drill
        drill = Drill(
            number=1 if last is None else last.number + 1,
            region=self.region,
            for_s=self.for_s,
            by=self.by,
            asked_at=context.now,
            leader_before=self.leader,
            voters_before=self.voters,
            up_before=tuple(member.id for member in members_in(up, self.region)),
            relied_on=self.relied_on,
            regions_before=tuple(sorted({site_of(member.labels).region for member in up} - {self.region})),
            operation=self.operation,
        )
        return regions.put_drill(drill)

    def audit_description(self) -> AuditDescription:
        return AuditDescription("drillRegion", self.region, f"for {self.for_s:g} s", True)


class StopDrill(Command, frozen=True, tag=463):
    """Stops a region's drill at a user's request. A drill that is already ending is not affected."""

    is_shared = True
    region: str
    by: str

    def apply(self, context: ApplyContext) -> Drill:
        drill = RegionTables(context.state).drill
        if drill is None or drill.region != self.region:
            check_region_exists(context.state, self.region)
            other = "" if drill is None else f"; the running drill is in {drill.region}"
            raise Refusal("not_found", f"no drill of {self.region} is running{other}")
        return _end_isolation(context, drill, "stopped", f"{self.by} ended it")

    def audit_description(self) -> AuditDescription:
        return AuditDescription("endDrill", self.region, "", True)


class SetDrillWritePause(InternalCommand, frozen=True, tag=468):
    """Pauses or resumes all write tasks around a leader change. See `DrillWriteState`."""

    is_shared = True
    number: int
    writes: DrillWriteState

    def apply(self, context: ApplyContext) -> Drill:
        drill = _running(context.state, self.number, "preparing", "returning")
        if (drill.writes, self.writes) == ("free", "ended"):
            raise Refusal("conflict", "writes were dispatched in the meantime")
        paused_at = context.now if drill.writes == "free" else drill.held_at
        return RegionTables(context.state).put_drill(replace(drill, writes=self.writes, held_at=paused_at))


class IsolateRegion(InternalCommand, frozen=True, tag=464):
    """Starts the isolation of the region's nodes, once no write would be left in doubt."""

    is_shared = True
    number: int

    def apply(self, context: ApplyContext) -> Drill:
        drill = _running(context.state, self.number, "preparing")
        return RegionTables(context.state).put_drill(replace(drill, phase="silent", silent_at=context.now))


class RecordFailoverPause(InternalCommand, frozen=True, tag=465):
    """Records how long the cluster had no leader, and resumes writes. `took_over` is empty if the leader stayed."""

    is_shared = True
    number: int
    pause_s: float
    took_over: str

    def apply(self, context: ApplyContext) -> Drill:
        drill = _running(context.state, self.number, "silent", "returning")
        new_leader = context.state.membership.members.get(self.took_over)
        updated = replace(
            drill,
            writes="free",
            pause_s=self.pause_s,
            took_over=self.took_over,
            took_over_region="" if new_leader is None else site_of(new_leader.labels).region,
        )
        return RegionTables(context.state).put_drill(updated)


class RecordRepeatedTasks(InternalCommand, frozen=True, tag=469):
    """Records how many tasks were lost with the region, and so run again."""

    is_shared = True
    number: int
    tasks: int

    def apply(self, context: ApplyContext) -> Drill:
        drill = _running(context.state, self.number, "silent")
        return RegionTables(context.state).put_drill(replace(drill, tasks_repeated=self.tasks))


class EndRegionIsolation(InternalCommand, frozen=True, tag=466):
    """Ends the isolation, or cancels a drill whose isolation has not started."""

    is_shared = True
    number: int
    outcome: DrillOutcome
    reason: str

    def apply(self, context: ApplyContext) -> Drill:
        drill = _running(context.state, self.number, "preparing", "silent")
        return _end_isolation(context, drill, self.outcome, self.reason)


class EndDrill(InternalCommand, frozen=True, tag=467):
    """Finishes a drill. `not_as_before` lists what has not returned to its earlier state."""

    is_shared = True
    number: int
    not_as_before: tuple[str, ...]

    def apply(self, context: ApplyContext) -> Drill:
        drill = _running(context.state, self.number, "returning")
        ended = replace(
            drill, phase="ended", writes="free", ended_at=context.now, not_as_before=self.not_as_before
        )
        return RegionTables(context.state).put_drill(ended)


def drill_of(state: State, operation: str) -> Drill | None:
    """Return the drill that the request with this idempotency key started, if any."""
    return next(
        (each for each in RegionTables(state).drills.values() if operation == each.operation != ""), None
    )


def check_region_exists(state: State, region: str) -> None:
    """Raise `Refusal` unless the region has a member."""
    names = sorted({site_of(member.labels).region for member in state.membership.members.values()} - {""})
    if not names:
        text = "this cluster has no regions: start its nodes with --region NAME (docs/operations/regions.md)"
        raise Refusal("conflict", text)
    if region not in names:
        raise Refusal("not_found", f"there is no region {region[:80]!r}; the regions are: {', '.join(names)}")


def check_drill(state: State, region: str) -> None:
    """Raise `Refusal` if the replicated state does not allow a drill of the region."""
    check_region_exists(state, region)
    if (drill := RegionTables(state).drill) is not None:
        raise Refusal("conflict", f"only one drill can run at a time: {_drill_running_message(drill)}")
    check_other_regions(state, region, "drilled")
    if not any(member.up for member in members_in(state.membership.members.values(), region)):
        raise Refusal("conflict", f"{region} cannot be drilled: all its nodes are already down")


def check_other_regions(state: State, region: str, verb: str) -> None:
    """Raise `Refusal` if, without this region, no node could lead or run tasks."""
    members = state.membership.members.values()
    others = [member for member in members if site_of(member.labels).region != region]
    if not others:
        text = f"{region} cannot be {verb}: it is the only region. Add nodes in another region first"
        raise Refusal("conflict", text)
    others = [member for member in others if _is_active(state, member)]
    drained = sorted(RegionTables(state).drained.keys() - {region})
    remedy = f"undrain {' or '.join(drained)}, or " if drained else ""
    if not any(member.role == "voter" and not site_of(member.labels).is_witness for member in others):
        text = (
            f"{region} cannot be {verb}: it is the last region that can have the leader (a witness cannot be "
            "the leader)"
        )
        raise Refusal("conflict", f"{text}. First {remedy}start a voter in another region")
    runs_here = any(member.slots for member in members_in(members, region))
    if runs_here and not any(member.slots and member.paused is None for member in others):
        text = f"{region} cannot be {verb}: it is the last region that runs tasks"
        raise Refusal("conflict", f"{text}. First {remedy}start a node with slots in another region")


def _is_active(state: State, member: ClusterMember) -> bool:
    return (
        member.up and not member.draining and site_of(member.labels).region not in RegionTables(state).drained
    )


def _drill_running_message(drill: Drill) -> str:
    return (
        f"the drill of {drill.region} is running. Wait for it to end, or end it now (thaiyyal-node cluster "
        f"regions drill {drill.region} --end)"
    )


def _running(state: State, number: int, *phases: str) -> Drill:
    drill = RegionTables(state).drill
    if drill is None or drill.number != number or drill.phase not in phases:
        raise Refusal("conflict", f"drill {number} is no longer {' or '.join(phases)}")
    return drill


def _end_isolation(context: ApplyContext, drill: Drill, outcome: DrillOutcome, reason: str) -> Drill:
    if drill.phase == "returning":
        return drill
    drill = replace(drill, writes="free", outcome=outcome, reason=reason)
    if drill.phase == "preparing":
        return RegionTables(context.state).put_drill(replace(drill, phase="ended", ended_at=context.now))
    return RegionTables(context.state).put_drill(replace(drill, phase="returning", returned_at=context.now))
