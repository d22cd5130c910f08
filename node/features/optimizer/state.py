"""Commands that change the optimizer's rows, which are defined in `rows.py`.

An experiment's release starts and ends in the same command that updates its row. If it ends in another way, the current
leader detects that from the state. No leader has to remember anything.
"""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from node.authorization.tenants import name_of
from node.coordinator.state.apply_context import ApplyContext
from node.coordinator.state.commands import AuditDescription, Command, InternalCommand
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.resources.releases import CanaryRelease
from node.coordinator.state.resources.workflows import MoveAuthor, StoredWorkflow
from node.coordinator.state.row_movers import RowMover, tenant_in_name
from node.coordinator.state.state import State
from node.coordinator.state.tables import Rows, Table
from node.features.optimizer import lifecycle, rows
from node.features.optimizer.rows import (
    AnalysisSummary,
    AutoMode,
    Experiment,
    RuleTrackRecord,
    Suggestion,
    SuggestionResult,
    SuggestionRows,
    WorkflowSuggestions,
)
from node.features.optimizer.suggestion import RuleFinding
from node.features.workflows.releases import canary_analysis, release_progress
from node.features.workflows.releases.state import BeginRelease, release_running_message
from thaiyyal.api.workflows.names import LIVE

SUGGESTIONS: Final = Table(
    "suggestions",
    "id TEXT, row BLOB",
    SuggestionRows,
    home="tenant",
    is_big=True,
    mover=RowMover(key_owner=tenant_in_name),
)
TRACK_RECORDS: Final = Table(
    "suggestion_kinds", "tenant TEXT, row BLOB", Rows[str, RuleTrackRecord], home="tenant"
)

_PREDICTION_MET: Final = {rows.KEPT: True, rows.BROKEN: False, rows.WORSE: False, rows.CANARY_FAILED: False}
"""The outcomes that count in a rule's track record, and whether each means that the prediction was met."""


def suggestions_row(state: State, key: str) -> WorkflowSuggestions:
    """Return the workflow's row, or an empty row if it has none."""
    return SUGGESTIONS.of(state).get(key) or WorkflowSuggestions()


def track_record_of(state: State, key: str) -> RuleTrackRecord:
    """Return the track record of the workflow's tenant."""
    return TRACK_RECORDS.of(state).get(name_of(key)[0]) or RuleTrackRecord()


def experiment_release(workflow: StoredWorkflow, experiment: Experiment) -> CanaryRelease | None:
    """Return the release of the experiment's current round, or None if it is not running."""
    release = workflow.running
    return release if release is not None and release.number == experiment.release else None


def get_open_suggestion(state: State, key: str, number: int) -> Suggestion:
    """Return an open suggestion, or raise a `Refusal` that says what happened to it."""
    row, id, live = suggestions_row(state, key), name_of(key)[1], _registered(state, key).current.version
    hint = f"`thaiyyal-node workflows optimizations list {id}` lists the open suggestions"
    if (found := row.suggestion(number)) is None:
        if not 0 < number <= row.numbered:
            raise Refusal("not_found", f"{id} has no suggestion {number}; {hint}")
        ends = [each.result.outcome for each in row.outcomes if each.result.number == number]
        why = "a later analysis found something else"
        if ends and ends[-1] != rows.STOPPED:
            why = ends[-1].replace("_", " ")
        raise Refusal("not_found", f"suggestion {number} of {id} is no longer open ({why}); {hint}")
    if row.seen.version != live and number not in row.in_experiment:
        text = f"suggestion {number} is for version {row.seen.version} of {id}, but version {live} is live"
        raise Refusal(
            "conflict", f"{text}; `thaiyyal-node workflows optimizations list {id}` analyzes the live version"
        )
    return found


def _registered(state: State, key: str) -> StoredWorkflow:
    workflow = state.workflows.get(key)
    if workflow is None:
        raise Refusal("not_found", f"no workflow {name_of(key)[1]!r} is registered")
    return workflow


def _format_numbers(numbers: tuple[int, ...]) -> str:
    return ", ".join(map(str, numbers))


class RecordAnalysis(InternalCommand, frozen=True, tag=431):
    """Stores the findings of an analysis. `unseen` lists the rules that did not finish."""

    workflow: str
    seen: AnalysisSummary
    found: list[RuleFinding]
    unseen: list[str]

    def apply(self, context: ApplyContext) -> None:
        row = suggestions_row(context.state, self.workflow)
        # An analysis leaves the suggestions of an experiment unchanged, so they must not be mistaken for patches of
        # another version.
        is_unsettled = row.trying is not None and row.seen.version != self.seen.version
        if is_unsettled or _registered(context.state, self.workflow).current.version != self.seen.version:
            raise Refusal(
                "conflict", "another version became live during the analysis: analyze the workflow again"
            )
        record = track_record_of(context.state, self.workflow)
        found = [each for each in self.found if not record.hides(each.kind, context.now)]
        row = lifecycle.apply_analysis(row, self.seen, found, self.unseen, context.now)
        SUGGESTIONS.of(context.state).put(self.workflow, row)


class _UserCommand(Command, frozen=True):
    """Base class of the commands that users request. Repeating one with the same `key` changes nothing."""

    workflow: str
    key: str

    def apply(self, context: ApplyContext) -> None:
        row = suggestions_row(context.state, self.workflow)
        if self.key not in row.keys:
            self.check(context.state)
            SUGGESTIONS.of(context.state).put(
                self.workflow, lifecycle.with_idempotency_key(self.updated_row(row, context.now), self.key)
            )

    def check(self, state: State) -> None:
        """Raise `Refusal` if the command cannot be applied."""
        raise NotImplementedError

    def updated_row(self, row: WorkflowSuggestions, now: float) -> WorkflowSuggestions:
        """Return the row with the command applied. `check` has already passed."""
        raise NotImplementedError

    @property
    def id(self) -> str:
        """The workflow ID, without the tenant."""
        return name_of(self.workflow)[1]


class RecordDecline(_UserCommand, frozen=True, tag=432):
    """Declines a suggestion until its evidence has doubled, and removes it from any queued round."""

    number: int
    by: str
    reason: str

    def check(self, state: State) -> None:
        get_open_suggestion(state, self.workflow, self.number)
        experiment = suggestions_row(state, self.workflow).trying
        if experiment is not None and experiment.release and self.number in experiment.rounds[0]:
            text = (
                f"suggestion {self.number} is being tried: `thaiyyal-node workflows rollback {self.id}` "
                "ends the experiment"
            )
            raise Refusal("conflict", text)

    def updated_row(self, row: WorkflowSuggestions, now: float) -> WorkflowSuggestions:
        if row.trying is not None:
            rounds = [tuple(n for n in each if n != self.number) for each in row.trying.rounds]
            left = tuple(filter(None, rounds))
            row = replace(row, trying=replace(row.trying, rounds=left) if left else None)
        return lifecycle.record_outcome(
            row, SuggestionResult(self.number, rows.DECLINED, self.reason), 0, self.by, now
        )

    def audit_description(self) -> AuditDescription:
        return AuditDescription("declineSuggestion", self.id, str(self.number))


def why_not_tried(state: State, key: str) -> str:
    """Return why the optimizer must not register versions of the workflow, or "" if it may."""
    if state.definitions[state.workflows[key].current.plan].plan.code_step is None:
        return ""
    return (
        f"{name_of(key)[1]} is a Python function, and its next deployment would undo the change: make the change "
        "in the code, with ctx.with_policy() or @workflow(policy=…), and release that version as a canary"
    )


def why_not_automatic(state: State, key: str) -> str:
    """Return why the workflow cannot use auto mode, or "" if it can."""
    if (why := why_not_tried(state, key)) or not state.workflows[key].applied:
        return why
    workflow_id = name_of(key)[1]
    return (
        f"{workflow_id} is applied from a folder, whose file would no longer match the live version: "
        f"`thaiyyal-node workflows optimizations show {workflow_id} NUMBER --patch` prints a patch that you "
        "can commit"
    )


class SetAutoMode(_UserCommand, frozen=True, tag=433):
    """Turns auto mode on, or off if `auto` is None. `why` is set if it was turned off automatically."""

    auto: AutoMode | None
    why: str = ""

    def check(self, state: State) -> None:
        _registered(state, self.workflow)
        if self.auto is not None and (why := why_not_automatic(state, self.workflow)):
            raise Refusal("conflict", why)

    def updated_row(self, row: WorkflowSuggestions, now: float) -> WorkflowSuggestions:
        return replace(row, auto=self.auto, auto_ended=self.why)

    def audit_description(self) -> AuditDescription:
        return AuditDescription("setSuggestionsAuto", self.id, "off" if self.auto is None else "on")


class StartExperiment(_UserCommand, frozen=True, tag=434):
    """Records an experiment. From then on, the current leader is responsible for running it."""

    trying: Experiment

    def check(self, state: State) -> None:
        for number in sorted(self.trying.numbers):
            get_open_suggestion(state, self.workflow, number)
        if (other := suggestions_row(state, self.workflow).trying) is not None:
            text = f"{self.id} is trying {_format_numbers(other.rounds[0])}: wait for it to end, or "
            raise Refusal("conflict", text + ("roll it back" if other.release else "decline it"))
        workflow = state.workflows[self.workflow]
        if workflow.running is not None:
            raise Refusal("conflict", release_running_message(self.id, workflow.running))
        if LIVE not in workflow.effective_labels:
            raise Refusal("conflict", f"{self.id} has no live version to compare with: release one first")

    def updated_row(self, row: WorkflowSuggestions, now: float) -> WorkflowSuggestions:
        return replace(row, trying=replace(self.trying, since=now))

    def audit_description(self) -> AuditDescription:
        return AuditDescription(
            "trySuggestions", self.id, ", then ".join(map(_format_numbers, self.trying.rounds))
        )


class StartExperimentRound(BeginRelease, frozen=True, tag=435):
    """Starts the release of the current round, whose version contains the suggestions in `numbers`."""

    numbers: tuple[int, ...]

    def check(self, workflow: StoredWorkflow) -> None:
        if workflow.running is not None:
            raise Refusal("conflict", release_running_message(self.id, workflow.running))
        super().check(workflow)

    def apply(self, context: ApplyContext) -> StoredWorkflow:
        row = suggestions_row(context.state, self.workflow)
        experiment = row.trying
        if experiment is None or experiment.release or experiment.rounds[0] != self.numbers:
            raise Refusal(
                "conflict", f"{_format_numbers(self.numbers)} of {self.id} is not waiting to be tried"
            )
        workflow = super().apply(context)
        assert workflow.release is not None, "it has steps"
        release_progress.store_release(
            context.state, self.workflow, replace(workflow.release, has_promise=True)
        )
        started = replace(
            experiment, since=context.now, release=workflow.release.number, old=self.seen_at, new=self.version
        )
        SUGGESTIONS.of(context.state)[self.workflow] = replace(row, trying=started)
        return workflow

    def audit_description(self) -> AuditDescription:
        """Return the same audit description as for any other release."""
        return BeginRelease.audit_description(self)


class PassExperimentStage(InternalCommand, frozen=True, tag=436):
    """Lets a release advance past a stage, based on the analytics data.

    `proven` is set if the next stage sends all starts to the new version.
    """

    workflow: str
    release: int
    step: int
    proven: tuple[SuggestionResult, ...]

    def apply(self, context: ApplyContext) -> None:
        row = suggestions_row(context.state, self.workflow)
        workflow = _registered(context.state, self.workflow)
        release = None if row.trying is None else experiment_release(workflow, row.trying)
        if row.trying is None or release is None or release.number != self.release:
            raise Refusal("conflict", "the release has ended")
        release_progress.store_release(
            context.state, self.workflow, replace(release, vouched=max(release.vouched, self.step + 1))
        )
        if self.proven:
            SUGGESTIONS.of(context.state)[self.workflow] = replace(
                row, trying=replace(row.trying, proven=self.proven)
            )


class EndExperimentRound(Command, frozen=True, tag=437):
    """Records the outcome of every suggestion in the current round.

    - `action`: how to end the running release. It is empty if the release has ended or never started.
    - `goes_on`: whether to continue with the queued rounds.
    - `alone`: it is unknown which suggestion is at fault, so each must be tried separately.
    """

    workflow: str
    release: int
    results: tuple[SuggestionResult, ...]
    action: str
    by: str
    goes_on: bool
    alone: bool = False

    def apply(self, context: ApplyContext) -> None:
        state, workflow = context.state, _registered(context.state, self.workflow)
        row = suggestions_row(state, self.workflow)
        experiment, numbers = row.trying, tuple(each.number for each in self.results)
        if experiment is None or (experiment.release, experiment.rounds[0]) != (self.release, numbers):
            raise Refusal("conflict", "that round has ended")
        release = experiment_release(workflow, experiment)
        if (release is not None) != bool(self.action):
            raise Refusal("conflict", "the release has changed in the meantime")
        if release is not None:
            blamed = [each for each in self.results if each.outcome != rows.STOPPED] or self.results
            why = f"suggestion {blamed[0].number}: {blamed[0].text}"[: lifecycle.TEXT_CHARS]
            release_progress.end_release(
                context, self.workflow, release, self.action, MoveAuthor(reason=why), is_promoted=False
            )
        for each, result in zip(map(row.suggestion, numbers), self.results, strict=True):
            if each is not None and result.outcome in _PREDICTION_MET:
                TRACK_RECORDS.of(state)[name_of(self.workflow)[0]] = track_record_of(
                    state, self.workflow
                ).with_result(each.found.kind, context.now, is_met=_PREDICTION_MET[result.outcome])
        if self.alone:
            flagged = [replace(s, is_alone=True) if s.number in numbers else s for s in row.suggestions]
            row = replace(row, suggestions=tuple(flagged))
        live = workflow.current.version
        row = lifecycle.finish_round(
            row, self.results, self.by, context.now, live=live, continues=self.goes_on
        )
        SUGGESTIONS.of(state).put(self.workflow, row)

    def audit_description(self) -> AuditDescription:
        summary = ", ".join([f"{each.number} {each.outcome}" for each in self.results])
        ending = {"": "", canary_analysis.GIVE_WAY: "; the release ends"}.get(
            self.action, "; the release is turned back"
        )
        return AuditDescription("judgeSuggestions", name_of(self.workflow)[1], summary + ending)
