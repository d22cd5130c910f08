"""What moves a label: people, and the judge. The rows are in state/workflows.py and state/releases.py."""

from __future__ import annotations

from msgspec.structs import replace

from node.coordinator.run import judge, releasing
from node.coordinator.run.commands.workflows import releasing_text
from node.coordinator.run.judged import count_slow
from node.coordinator.run.transition import Transition
from node.coordinator.state.commands import Command, Own, Told
from node.coordinator.state.moment import Moment
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.releases import DRAWS, HELD, RUNNING, CountsKey, Release, Tally, Terms
from node.coordinator.state.state import State
from node.coordinator.state.workflows import (
    LABELS_LEVEL,
    Label,
    Mover,
    Workflow,
    labels_max,
    resolve,
)
from node.tenants import name_of
from thaiyyal.names import LIVE, Pin


class Moving(Command, frozen=True):
    """Somebody moves a label, if it is where they saw it (`Workflow.seen_at`). The answer is the workflow."""

    feature_level = LABELS_LEVEL
    workflow: str
    label: str
    seen_at: int
    mover: Mover

    def apply(self, at: Moment) -> Workflow:
        workflow = _registered(at.state, self.workflow)
        if not workflow.has_moved_by(self.mover.key):
            self.check(workflow)
            workflow.labels = workflow.pointers
            self.move(at, workflow)
            workflow.note_call(self.mover.key)
            at.state.workflows[self.workflow] = workflow
        return workflow

    @property
    def id(self) -> str:
        """Without its tenant."""
        return name_of(self.workflow)[1]

    def found_at(self, workflow: Workflow) -> int:
        """Where the label is, for this move."""
        return workflow.seen_at(self.label)

    def check(self, workflow: Workflow) -> None:
        """Raises Refusal."""
        found = self.found_at(workflow)
        if found != self.seen_at:
            places = [f"at version {each}" if each else "not set" for each in (found, self.seen_at)]
            text = (
                f"{self.id}@{self.label} is {places[0]}, and was expected {places[1]}: it has moved, look "
                f"at it again"
            )
            raise Refusal("conflict", text)

    def move(self, at: Moment, workflow: Workflow) -> None:
        """After `check`."""
        raise NotImplementedError

    def check_known(self, workflow: Workflow, pin: Pin) -> None:
        """Raises Refusal, with the versions and labels that there are."""
        if isinstance(why := resolve(workflow, self.id, pin, 0), str):
            raise Refusal("not_found", why)

    def check_room(self, workflow: Workflow) -> None:
        """Raises Refusal. There is always room for `live`."""
        if len({*workflow.pointers, LIVE, self.label}) > labels_max:
            raise Refusal(
                "conflict", f"{self.id} has no room for a label (limit: labels_max={labels_max}): delete one"
            )


class SetLabel(Moving, frozen=True, tag=301):
    """One of people's own. `version` 0: it goes."""

    version: int

    def check(self, workflow: Workflow) -> None:
        self.check_known(workflow, self.version or self.label)
        super().check(workflow)
        self.check_room(workflow)
        if (release := workflow.release_of(self.label)) is not None:
            raise Refusal("conflict", releasing_text(self.id, release))

    def move(self, at: Moment, workflow: Workflow) -> None:
        if self.version:
            workflow.point(self.label, self.version, "label", self.mover, at.now)
            return
        workflow.labels = {name: each for name, each in workflow.pointers.items() if name != self.label}
        workflow.tell(self.label, "unlabel", (self.seen_at, 0), self.mover, at.now)

    def told(self) -> Told:
        if self.version:
            return Told("putWorkflowLabel", self.id, f"{self.label} to {self.version}")
        return Told("deleteWorkflowLabel", self.id, self.label)


class BeginRelease(Moving, frozen=True, tag=302):
    """A label that points nowhere yet has nothing to compare with, or to go back to: it is set, and that is all."""

    version: int
    terms: Terms
    earlier: Tally

    def found_at(self, workflow: Workflow) -> int:
        """Once a release with a promise has given way."""
        release = workflow.release_of(self.label)
        return release.old if release is not None and release.has_promise else super().found_at(workflow)

    def check(self, workflow: Workflow) -> None:
        self.check_known(workflow, self.version)
        if workflow.in_the_way is not None:
            raise Refusal("conflict", releasing_text(self.id, workflow.in_the_way))
        super().check(workflow)
        self.check_room(workflow)
        if self.seen_at == self.version:
            text = (
                f"{self.id}@{self.label} is at version {self.version} already: register with --hold "
                f"(`hold`) what is to be released"
            )
            raise Refusal("conflict", text)
        if not self.seen_at and len(self.terms.shares) > 1:
            text = (
                f"{self.id}@{self.label} is not set, so no version would take the other starts: release "
                f"it without steps"
            )
            raise Refusal("conflict", text)

    def move(self, at: Moment, workflow: Workflow) -> None:
        releasing.give_way(at, self.workflow, workflow, self.mover.by, f"version {self.version} is released")
        if self.label == LIVE:
            workflow.put(replace(workflow[self.version], is_turned_back=False))
        if not self.seen_at:
            workflow.point(self.label, self.version, "release", self.mover, at.now)
            return
        way = self.seen_at, self.version
        workflow.tell(self.label, "release", way, self.mover, at.now, self.terms.shares[0])
        workflow.release = Release(
            workflow.moved,
            self.label,
            *way,
            self.terms,
            at.now,
            self.mover.by,
            self.mover.reason,
            self.earlier,
            since=at.now,
            slow_s=judge.slow_after_s(self.earlier),
        )

    def told(self) -> Told:
        shares = ", ".join([f"{share / 100:g}" for share in self.terms.shares])
        return Told("releaseWorkflow", self.id, f"{self.label} to {self.version}: {shares} %")


class SteerRelease(Moving, frozen=True, tag=303):
    """`hold`: its share grows no more; it still turns back. Else a held one runs again, and one that runs takes its
    next step. `seen_move`: the newest that its sender knows, so that nobody skips a step that they have not seen."""

    hold: bool
    seen_move: int

    def check(self, workflow: Workflow) -> None:
        if workflow.release_of(self.label) is None:
            raise Refusal("conflict", f"no release of {self.id} is under way")
        super().check(workflow)
        is_late = any(each.number > self.seen_move and each.label == self.label for each in workflow.moves)
        if is_late and not self.hold:
            raise Refusal(
                "conflict", f"the release of {self.id}@{self.seen_at} has moved meanwhile: look at it again"
            )

    def move(self, at: Moment, workflow: Workflow) -> None:
        release, status = workflow.running, HELD if self.hold else RUNNING
        assert release is not None, "checked"
        if release.status != status:
            workflow.release = replace(release, status=status)
            action = "hold" if self.hold else "resume"
            workflow.tell(self.label, action, (release.old, release.new), self.mover, at.now, release.share)
        elif not self.hold:
            releasing.go_on(at, self.workflow, release, self.mover)

    def told(self) -> Told:
        return Told(
            "holdRelease" if self.hold else "goOnWithRelease", self.id, f"{self.label} to {self.seen_at}"
        )


class RollBack(Moving, frozen=True, tag=304):
    """To where the label was before; once more leads further back."""

    def check(self, workflow: Workflow) -> None:
        self.check_known(workflow, self.label)
        super().check(workflow)
        if workflow.release_of(self.label) is None and not workflow.pointers[self.label].before:
            text = (
                f"{self.id}@{self.label} is at version {self.seen_at}, and has none to go back to: "
                f"release the one that you want"
            )
            raise Refusal("conflict", text)

    def move(self, at: Moment, workflow: Workflow) -> None:
        if (release := workflow.release_of(self.label)) is not None:
            releasing.end(at, self.workflow, release, "rollback", self.mover, is_taken=False)
            return
        *before, back = workflow.pointers[self.label].before
        workflow.labels = workflow.pointers | {self.label: Label(back, tuple(before))}
        workflow.turn_back(self.label, self.seen_at)
        workflow.tell(self.label, "rollback", (self.seen_at, back), self.mover, at.now)

    def told(self) -> Told:
        return Told("rollBackWorkflow", self.id, f"{self.label} from {self.seen_at}")


class JudgeRelease(Command, frozen=True, tag=305):
    """The leader has found that a release is to move. It does if the counts still say so."""

    feature_level = LABELS_LEVEL
    workflow: str
    number: int
    version: int
    action: str

    def apply(self, at: Moment) -> None:
        release = _running(at.state, self.workflow, self.number)
        action, why = judge.verdict_in(at.state, self.workflow, release, at.now)
        if action != self.action:
            raise Refusal("conflict", "the counts of the release are others by now")
        if action in (judge.GROW, judge.COMPLETE):
            releasing.go_on(at, self.workflow, release, Mover(reason=why))
        else:
            releasing.end(
                at,
                self.workflow,
                release,
                action,
                Mover(reason=why),
                is_taken=action == judge.EXPIRE and release.share == DRAWS,
            )

    def told(self) -> Told:
        return Told("judgeRelease", name_of(self.workflow)[1], f"{self.action} {self.version}")


class SetSlow(Own, frozen=True, tag=306):
    """The old version's durations give another limit. It is kept with the release: no slice knows those of others."""

    feature_level = LABELS_LEVEL
    workflow: str
    number: int
    slow_s: float

    def apply(self, at: Moment) -> None:
        releasing.put(
            at.state,
            self.workflow,
            replace(_running(at.state, self.workflow, self.number), slow_s=self.slow_s),
        )


class CountSlow(Own, frozen=True, tag=307):
    """These executions are over the limit of their release, and have not ended."""

    feature_level = LABELS_LEVEL
    ids: list[str]

    def apply(self, t: Transition) -> None:
        for id in self.ids:
            x = t.state.executions.get(id)
            if x is not None and x.release:
                t.state.changing(x)  # not `touch`: at a gate it would count as one that comes for a slot
                t.want_image(x)
                count_slow(t, x)


class DropCounts(Own, frozen=True, tag=308):
    """Of releases that have ended: these have the sums."""

    feature_level = LABELS_LEVEL
    keys: list[CountsKey]

    def apply(self, at: Moment) -> None:
        for key in self.keys:
            at.state.release_counts.drop(key)


def _registered(state: State, key: str) -> Workflow:
    workflow = state.workflows.get(key)
    if workflow is None:
        raise Refusal("not_found", f"no workflow {name_of(key)[1]!r} is registered")
    return workflow


def _running(state: State, key: str, number: int) -> Release:
    release = _registered(state, key).running
    if release is None or release.number != number:
        raise Refusal("conflict", "the release has ended")
    return release
