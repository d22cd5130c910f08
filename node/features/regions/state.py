"""The commands of drains and drills. Their rows are below, where the scheduler and the autopilot read them
(node/coordinator/state/regions.py)."""

from __future__ import annotations

from msgspec.structs import replace

from node.coordinator.state.commands import Command, Own, Told
from node.coordinator.state.levels import REGIONS_LEVEL
from node.coordinator.state.members import Member
from node.coordinator.state.moment import Moment
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.regions import Drained, Drill, Outcome, Writes, members_in
from node.coordinator.state.state import State
from node.sites import site_of
from workflow.regions import regions_max


class DrainRegion(Command, frozen=True, tag=461):
    """No task goes to a region, and the leader leaves it; off: it is as any other. Its members' own drains stay."""

    feature_level = REGIONS_LEVEL
    region: str
    on: bool
    by: str

    def apply(self, at: Moment) -> Drained | None:
        regions = at.state.regions
        known = regions.drained.get(self.region)
        if known is None:
            check_known(at.state, self.region)
        if not self.on:
            if known is not None:
                regions.put_drained(self.region, None)
            return None
        if known is not None:
            return known
        if regions.drill is not None:
            raise Refusal("conflict", f"{self.region} cannot be drained now: {_runs(regions.drill)}")
        _check_others(at.state, self.region, "drained")
        if len(regions.drained) >= regions_max:
            text = (
                f"{', '.join(sorted(regions.drained))} are drained; undrain those that have no nodes any more"
            )
            raise Refusal("overloaded", text, limit="regions_max")
        regions.put_drained(self.region, Drained(at.now, self.by))
        return regions.drained[self.region]

    def told(self) -> Told:
        return Told("drainRegion", self.region, "on" if self.on else "off", True)


class BeginDrill(Command, frozen=True, tag=462):
    """No write goes to a region any more, so that it can fall silent. `relied_on`: the voters that survive it."""

    feature_level = REGIONS_LEVEL
    region: str
    for_s: float
    by: str
    leader: str
    voters: tuple[str, ...]
    relied_on: tuple[str, ...]
    operation: str

    def apply(self, at: Moment) -> Drill:
        regions = at.state.regions
        if (earlier := drill_of(at.state, self.operation)) is not None:
            return earlier
        check_drill(at.state, self.region)
        up = [member for member in at.state.membership.members.values() if member.up]
        last = regions.last_drill
        drill = Drill(
            number=1 if last is None else last.number + 1,
            region=self.region,
            for_s=self.for_s,
            by=self.by,
            asked_at=at.now,
            leader_before=self.leader,
            voters_before=self.voters,
            up_before=tuple(member.id for member in members_in(up, self.region)),
            relied_on=self.relied_on,
            regions_before=tuple(sorted({site_of(member.labels).region for member in up} - {self.region})),
            operation=self.operation,
        )
        return regions.put_drill(drill)

    def told(self) -> Told:
        return Told("drillRegion", self.region, f"for {self.for_s:g} s", True)


class StopDrill(Command, frozen=True, tag=463):
    """A person ends the drill of a region. One that is ending anyway goes on with that."""

    feature_level = REGIONS_LEVEL
    region: str
    by: str

    def apply(self, at: Moment) -> Drill:
        drill = at.state.regions.drill
        if drill is None or drill.region != self.region:
            check_known(at.state, self.region)
            other = "" if drill is None else f"; that of {drill.region} does"
            raise Refusal("not_found", f"no drill of {self.region} runs{other}")
        return _wound_up(at, drill, "stopped", f"{self.by} ended it")

    def told(self) -> Told:
        return Told("endDrill", self.region, "", True)


class HoldWrites(Own, frozen=True, tag=468):
    """Around a change of leader: see `Writes`."""

    feature_level = REGIONS_LEVEL
    number: int
    writes: Writes

    def apply(self, at: Moment) -> Drill:
        drill = _running(at.state, self.number, "preparing", "returning")
        if (drill.writes, self.writes) == ("free", "ended"):
            raise Refusal("conflict", "writes were handed out meanwhile")
        held_at = at.now if drill.writes == "free" else drill.held_at
        return at.state.regions.put_drill(replace(drill, writes=self.writes, held_at=held_at))


class FallSilent(Own, frozen=True, tag=464):
    """No write would be left in doubt: the nodes of the region are told to fall silent."""

    feature_level = REGIONS_LEVEL
    number: int

    def apply(self, at: Moment) -> Drill:
        drill = _running(at.state, self.number, "preparing")
        return at.state.regions.put_drill(replace(drill, phase="silent", silent_at=at.now))


class NotePause(Own, frozen=True, tag=465):
    """The cluster decides again, after so long, and writes go on. `took_over`: "" if the leader stayed."""

    feature_level = REGIONS_LEVEL
    number: int
    pause_s: float
    took_over: str

    def apply(self, at: Moment) -> Drill:
        drill = _running(at.state, self.number, "silent", "returning")
        heir = at.state.membership.members.get(self.took_over)
        noted = replace(
            drill,
            writes="free",
            pause_s=self.pause_s,
            took_over=self.took_over,
            took_over_region="" if heir is None else site_of(heir.labels).region,
        )
        return at.state.regions.put_drill(noted)


class NoteRepeated(Own, frozen=True, tag=469):
    """So many tasks were lost with the region."""

    feature_level = REGIONS_LEVEL
    number: int
    tasks: int

    def apply(self, at: Moment) -> Drill:
        drill = _running(at.state, self.number, "silent")
        return at.state.regions.put_drill(replace(drill, tasks_repeated=self.tasks))


class WindUpDrill(Own, frozen=True, tag=466):
    """The silence is over, or is not to begin."""

    feature_level = REGIONS_LEVEL
    number: int
    outcome: Outcome
    reason: str

    def apply(self, at: Moment) -> Drill:
        drill = _running(at.state, self.number, "preparing", "silent")
        return _wound_up(at, drill, self.outcome, self.reason)


class EndDrill(Own, frozen=True, tag=467):
    """All is as before a drill, but for this."""

    feature_level = REGIONS_LEVEL
    number: int
    not_as_before: tuple[str, ...]

    def apply(self, at: Moment) -> Drill:
        drill = _running(at.state, self.number, "returning")
        ended = replace(
            drill, phase="ended", writes="free", ended_at=at.now, not_as_before=self.not_as_before
        )
        return at.state.regions.put_drill(ended)


def drill_of(state: State, operation: str) -> Drill | None:
    """The one that this request has begun."""
    return next((each for each in state.regions.drills.values() if operation == each.operation != ""), None)


def check_known(state: State, region: str) -> None:
    """Raises Refusal unless a member stands there."""
    names = sorted({site_of(member.labels).region for member in state.membership.members.values()} - {""})
    if not names:
        text = "this cluster has no regions: start its nodes with --region NAME (docs/regions.md)"
        raise Refusal("conflict", text)
    if region not in names:
        raise Refusal("not_found", f"there is no region {region[:80]!r}; there are: {', '.join(names)}")


def check_drill(state: State, region: str) -> None:
    """Raises Refusal where the state itself speaks against a drill."""
    check_known(state, region)
    if state.regions.drill is not None:
        raise Refusal("conflict", f"only one drill runs at a time: {_runs(state.regions.drill)}")
    _check_others(state, region, "drilled")
    if not any(member.up for member in members_in(state.membership.members.values(), region)):
        raise Refusal(
            "conflict", f"{region} cannot be drilled: none of its nodes is up, so it is lost already"
        )


def _check_others(state: State, region: str, done: str) -> None:
    """Raises Refusal when nobody would lead, or nothing would run, without this region."""
    members = state.membership.members.values()
    others = [member for member in members if site_of(member.labels).region != region]
    if not others:
        text = f"{region} cannot be {done}: it is the only region. Let nodes of another one join first"
        raise Refusal("conflict", text)
    others = [member for member in others if _is_at_work(state, member)]
    drained = sorted(state.regions.drained.keys() - {region})
    remedy = f"undrain {' or '.join(drained)}, or " if drained else ""
    if not any(member.role == "voter" and not site_of(member.labels).is_witness for member in others):
        text = f"{region} cannot be {done}: it is the last region that can lead (a witness does not)"
        raise Refusal("conflict", f"{text}. First {remedy}bring up a voter in another region")
    runs_here = any(member.slots for member in members_in(members, region))
    if runs_here and not any(member.slots and member.paused is None for member in others):
        text = f"{region} cannot be {done}: it is the last region that runs tasks"
        raise Refusal("conflict", f"{text}. First {remedy}bring up a node with slots in another region")


def _is_at_work(state: State, member: Member) -> bool:
    return member.up and not member.draining and site_of(member.labels).region not in state.regions.drained


def _runs(drill: Drill) -> str:
    return (
        f"the drill of {drill.region} runs. Wait for its end, or end it "
        f"(thaiyyal-node regions drill {drill.region} --end)"
    )


def _running(state: State, number: int, *phases: str) -> Drill:
    drill = state.regions.drill
    if drill is None or drill.number != number or drill.phase not in phases:
        raise Refusal("conflict", f"drill {number} is not {' or '.join(phases)} any more")
    return drill


def _wound_up(at: Moment, drill: Drill, outcome: Outcome, reason: str) -> Drill:
    if drill.phase == "returning":
        return drill
    drill = replace(drill, writes="free", outcome=outcome, reason=reason)
    if drill.phase == "preparing":
        return at.state.regions.put_drill(replace(drill, phase="ended", ended_at=at.now))
    return at.state.regions.put_drill(replace(drill, phase="returning", returned_at=at.now))
