"""Commands that move workflow labels, on behalf of users or of canary analysis.

The rows are defined in node/coordinator/state/resources/workflows.py and node/coordinator/state/resources/releases.py.
"""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from node.authorization.tenants import name_of
from node.coordinator.run.transition import Transition
from node.coordinator.state.apply_context import ApplyContext
from node.coordinator.state.commands import AuditDescription, Command, InternalCommand
from node.coordinator.state.effects import CommandResponse
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.resources.releases import (
    HELD,
    RUNNING,
    SHARE_SCALE,
    CanaryRelease,
    OutcomeTally,
    ReleaseTerms,
)
from node.coordinator.state.resources.workflows import (
    MoveAuthor,
    StoredWorkflow,
    VersionLabel,
    labels_max,
    resolve,
)
from node.coordinator.state.state import State
from node.features.workflows.releases import canary_analysis, release_progress
from node.features.workflows.releases.canary_counts import count_slow, counts_of
from node.features.workflows.releases.table import COUNTS, CountsKey
from thaiyyal.api.workflows.names import LIVE, VersionPin

_REFUSED_STARTS_MAX: Final = 16  # remembered per slice


class LabelCommand(Command, frozen=True):
    """The base of commands that move a label if it is still at `seen_at`, the version that the user saw.

    The response is the workflow.
    """

    workflow: str
    label: str
    seen_at: int
    mover: MoveAuthor

    def apply(self, context: ApplyContext) -> StoredWorkflow:
        workflow = _registered(context.state, self.workflow)
        if not workflow.has_applied_call(self.mover.key):
            self.check(workflow)
            workflow.labels = workflow.effective_labels
            self.move(context, workflow)
            workflow.note_call(self.mover.key)
            context.state.workflows[self.workflow] = workflow
        return workflow

    @property
    def id(self) -> str:
        """The workflow's id without its tenant."""
        return name_of(self.workflow)[1]

    def current_version(self, workflow: StoredWorkflow) -> int:
        """Return the label's current version, to compare with `seen_at`."""
        return workflow.displayed_version(self.label)

    def check(self, workflow: StoredWorkflow) -> None:
        """Raise `Refusal` if the move is not allowed."""
        found = self.current_version(workflow)
        if found != self.seen_at:
            places = [f"at version {each}" if each else "not set" for each in (found, self.seen_at)]
            text = (
                f"{self.id}@{self.label} is {places[0]}, but was expected to be {places[1]}: it has "
                "changed, so check it again"
            )
            raise Refusal("conflict", text)

    def move(self, context: ApplyContext, workflow: StoredWorkflow) -> None:
        """Move the label. This is called after `check`."""
        raise NotImplementedError

    def check_known(self, workflow: StoredWorkflow, pin: VersionPin) -> None:
        """Raise `Refusal`, listing the existing versions and labels, if `pin` does not exist."""
        if isinstance(why := resolve(workflow, self.id, pin, 0), str):
            raise Refusal("not_found", why)

    def check_label_limit(self, workflow: StoredWorkflow) -> None:
        """Raise `Refusal` if the workflow would have too many labels. One is always reserved for `live`."""
        if len({*workflow.effective_labels, LIVE, self.label}) > labels_max:
            raise Refusal(
                "conflict", f"{self.id} has too many labels (limit: labels_max={labels_max}): delete one"
            )


class SetLabel(LabelCommand, frozen=True, tag=301):
    """Point a custom label to a version, or delete it if `version` is 0."""

    version: int

    def check(self, workflow: StoredWorkflow) -> None:
        self.check_known(workflow, self.version or self.label)
        super().check(workflow)
        self.check_label_limit(workflow)
        if (release := workflow.release_of(self.label)) is not None:
            raise Refusal("conflict", release_running_message(self.id, release))

    def move(self, context: ApplyContext, workflow: StoredWorkflow) -> None:
        if self.version:
            workflow.move_label(self.label, self.version, "label", self.mover, context.now)
            return
        workflow.labels = {
            name: each for name, each in workflow.effective_labels.items() if name != self.label
        }
        workflow.record_move(self.label, "unlabel", (self.seen_at, 0), self.mover, context.now)

    def audit_description(self) -> AuditDescription:
        if self.version:
            return AuditDescription("putWorkflowLabel", self.id, f"{self.label} to {self.version}")
        return AuditDescription("deleteWorkflowLabel", self.id, self.label)


class BeginRelease(LabelCommand, frozen=True, tag=302):
    """Start a canary release. A label that does not exist yet has no baseline or rollback target, so it is
    just set.
    """

    version: int
    terms: ReleaseTerms
    earlier: OutcomeTally

    def current_version(self, workflow: StoredWorkflow) -> int:
        """Return the version that the label will have once a running experiment has ended for this release."""
        release = workflow.release_of(self.label)
        return (
            release.old if release is not None and release.has_promise else super().current_version(workflow)
        )

    def check(self, workflow: StoredWorkflow) -> None:
        self.check_known(workflow, self.version)
        if workflow.blocking_release is not None:
            raise Refusal("conflict", release_running_message(self.id, workflow.blocking_release))
        super().check(workflow)
        self.check_label_limit(workflow)
        if self.seen_at == self.version:
            text = (
                f"{self.id}@{self.label} is already at version {self.version}: register the version that "
                "you want to release with --stage (`hold`)"
            )
            raise Refusal("conflict", text)
        if not self.seen_at and len(self.terms.shares) > 1:
            text = (
                f"{self.id}@{self.label} is not set, so no version would receive the remaining starts: "
                "release it without canary steps"
            )
            raise Refusal("conflict", text)

    def move(self, context: ApplyContext, workflow: StoredWorkflow) -> None:
        release_progress.end_experiment(
            context, self.workflow, workflow, self.mover.by, f"version {self.version} is released"
        )
        if self.label == LIVE:
            workflow.put(replace(workflow[self.version], is_rolled_back=False))
        if not self.seen_at:
            workflow.move_label(self.label, self.version, "release", self.mover, context.now)
            return
        old_and_new = self.seen_at, self.version
        workflow.record_move(
            self.label, "release", old_and_new, self.mover, context.now, self.terms.shares[0]
        )
        workflow.release = CanaryRelease(
            workflow.moved,
            self.label,
            *old_and_new,
            self.terms,
            context.now,
            self.mover.by,
            self.mover.reason,
            self.earlier,
            since=context.now,
            slow_s=canary_analysis.slow_after_s(self.earlier),
        )

    def audit_description(self) -> AuditDescription:
        shares = ", ".join([f"{share / 100:g}" for share in self.terms.shares])
        return AuditDescription("releaseWorkflow", self.id, f"{self.label} to {self.version}: {shares} %")


class SteerRelease(LabelCommand, frozen=True, tag=303):
    """Pause, resume or advance a canary release.

    With `hold`, its share stops growing, but it can still be rolled back automatically. Otherwise a paused release
    resumes, and a running one takes its next step. `seen_move` is the last move that the sender knows, so that nobody
    skips a step that they have not seen.
    """

    hold: bool
    seen_move: int

    def check(self, workflow: StoredWorkflow) -> None:
        if workflow.release_of(self.label) is None:
            raise Refusal("conflict", f"{self.id} has no running canary release")
        super().check(workflow)
        is_late = any(each.number > self.seen_move and each.label == self.label for each in workflow.moves)
        if is_late and not self.hold:
            raise Refusal(
                "conflict",
                f"the release of {self.id}@{self.seen_at} has changed in the meantime: check it again",
            )

    def move(self, context: ApplyContext, workflow: StoredWorkflow) -> None:
        release, status = workflow.running, HELD if self.hold else RUNNING
        assert release is not None, "checked"
        if release.status != status:
            workflow.release = replace(release, status=status)
            action = "hold" if self.hold else "resume"
            workflow.record_move(
                self.label, action, (release.old, release.new), self.mover, context.now, release.share
            )
        elif not self.hold:
            release_progress.advance_release(context, self.workflow, release, self.mover)

    def audit_description(self) -> AuditDescription:
        return AuditDescription(
            "holdRelease" if self.hold else "goOnWithRelease", self.id, f"{self.label} to {self.seen_at}"
        )


class RollBack(LabelCommand, frozen=True, tag=304):
    """Move a label back to its previous version. Each further rollback goes back one more version."""

    def check(self, workflow: StoredWorkflow) -> None:
        self.check_known(workflow, self.label)
        super().check(workflow)
        if workflow.release_of(self.label) is None and not workflow.effective_labels[self.label].before:
            text = (
                f"{self.id}@{self.label} is at version {self.seen_at} and has no earlier version to roll "
                "back to: release the version that you want"
            )
            raise Refusal("conflict", text)

    def move(self, context: ApplyContext, workflow: StoredWorkflow) -> None:
        if (release := workflow.release_of(self.label)) is not None:
            release_progress.end_release(
                context, self.workflow, release, "rollback", self.mover, is_promoted=False
            )
            return
        *before, back = workflow.effective_labels[self.label].before
        workflow.labels = workflow.effective_labels | {self.label: VersionLabel(back, tuple(before))}
        workflow.mark_rolled_back(self.label, self.seen_at)
        workflow.record_move(self.label, "rollback", (self.seen_at, back), self.mover, context.now)

    def audit_description(self) -> AuditDescription:
        return AuditDescription("rollBackWorkflow", self.id, f"{self.label} from {self.seen_at}")


class ApplyCanaryVerdict(Command, frozen=True, tag=305):
    """Apply the leader's verdict on a canary release, if the counters still lead to the same action."""

    workflow: str
    number: int
    version: int
    action: str

    def apply(self, context: ApplyContext) -> None:
        release = _running(context.state, self.workflow, self.number)
        action, why = canary_analysis.verdict_in(context.state, self.workflow, release, context.now)
        if action != self.action:
            raise Refusal("conflict", "the release's counts have changed in the meantime")
        if action in (canary_analysis.GROW, canary_analysis.COMPLETE):
            release_progress.advance_release(context, self.workflow, release, MoveAuthor(reason=why))
        else:
            release_progress.end_release(
                context,
                self.workflow,
                release,
                action,
                MoveAuthor(reason=why),
                is_promoted=action == canary_analysis.EXPIRE and release.share == SHARE_SCALE,
            )

    def audit_description(self) -> AuditDescription:
        return AuditDescription("judgeRelease", name_of(self.workflow)[1], f"{self.action} {self.version}")


class SetSlowThreshold(InternalCommand, frozen=True, tag=306):
    """Update the threshold for slow executions, which comes from the old version's durations.

    It is stored with the release, because a slice cannot read the durations of other slices.
    """

    workflow: str
    number: int
    slow_s: float

    def apply(self, context: ApplyContext) -> None:
        release_progress.store_release(
            context.state,
            self.workflow,
            replace(_running(context.state, self.workflow, self.number), slow_s=self.slow_s),
        )


class CountSlow(InternalCommand, frozen=True, tag=307):
    """Count running executions that have exceeded their release's threshold for slow executions."""

    tenant_from = ("ids", "execution")
    ids: list[str]

    def apply(self, t: Transition) -> None:
        for id in self.ids:
            x = t.state.executions.get(id)
            if x is not None and x.release:
                # not `touch`, which would count a waiting execution as a new slot request
                t.state.before_change(x)
                t.recorder.request_image(x)
                count_slow(t, x)


class DropReleaseCounts(InternalCommand, frozen=True, tag=308):
    """Delete the per-slice counters of ended releases, which store the totals themselves."""

    tenant_from = ("keys", "workflow")
    keys: list[CountsKey]

    def apply(self, context: ApplyContext) -> None:
        for key in self.keys:
            COUNTS.of(context.state).drop(key)


def _registered(state: State, key: str) -> StoredWorkflow:
    workflow = state.workflows.get(key)
    if workflow is None:
        raise Refusal("not_found", f"no workflow {name_of(key)[1]!r} is registered")
    return workflow


def _running(state: State, key: str, number: int) -> CanaryRelease:
    release = _registered(state, key).running
    if release is None or release.number != number:
        raise Refusal("conflict", "the release has ended")
    return release


class CountRefusedStart(InternalCommand, frozen=True, tag=309):
    """Count a start that a release's new version rejected and that the old version would have accepted."""

    workflow_id: str
    number: int
    start: str  # a digest of its idempotency key, or else of its id

    def apply(self, t: Transition) -> CommandResponse:
        workflow = t.state.workflows.get(self.workflow_id)
        if workflow is not None and workflow.running is not None and workflow.running.number == self.number:
            counts = counts_of(t.state, self.workflow_id, self.number, self.start)
            if self.start not in counts.refused:
                counts.refused = (*counts.refused, self.start)[-_REFUSED_STARTS_MAX:]
                counts.new.refused += 1
        return None


def release_running_message(workflow_id: str, release: CanaryRelease) -> str:
    """Return the error for moving a label during its canary release."""
    return (
        f"the canary release of {workflow_id}@{release.new} is still running ({release.share / 100:g} % of "
        f"{release.label}): wait for it to end, resume it (`workflows resume-release`), or roll it back"
    )
