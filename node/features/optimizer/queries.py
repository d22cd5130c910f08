"""Leader queries and mutations for suggestions. Permissions are checked here, as for a release."""

from __future__ import annotations

import math
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Final

from msgspec import Struct
from msgspec.structs import replace

from node.authorization.caller import DRY_RUN, NODE_SUBJECT, Caller, acting_as, current_caller, resolve_actor
from node.authorization.tenants import key_of, name_of, own_tenant
from node.cluster.rpc.queries import LeaderCaller, Mutation, OnceKey, Query
from node.coordinator.leader.pending_call import refusal_error
from node.coordinator.leader.versions.registry import find_registered
from node.coordinator.state.effects import CommandRefused
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.resources.releases import ReleaseTerms
from node.coordinator.state.tables import encode
from node.errors import Conflict, Forbidden, Problem, RequestInvalid, ThaiyyalError, Unavailable
from node.features.optimizer import lifecycle, rows, state
from node.features.optimizer.analysis import AnalyticsTablesUnavailable, fetch_traffic
from node.features.optimizer.experiments import planning, round_outcomes
from node.features.optimizer.experiments.delegation import check_delegation, storable_caller
from node.features.optimizer.experiments.round_start import start_round, suggestions_in
from node.features.optimizer.manager import optimizer_of
from node.features.optimizer.rows import AutoMode, Experiment, tried_at_once_max
from node.features.optimizer.simulation.queries import GetSimulationInputs  # noqa: F401 - discovered here
from node.features.optimizer.state import get_open_suggestion, suggestions_row
from node.features.optimizer.views import (
    ExperimentView,
    SuggestionsView,
    SuggestionView,
    experiment_view,
    suggestion_view,
    suggestions_view,
    unavailable_reason,
)
from node.values.fields import Plain

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

METHOD: Final = "engine.optimizing"
look_s_max: Final = 300.0
"""The longest that a request waits for its analysis. It then gets 503, and the analysis continues."""
_WAIT_S: Final = 5.0


class GetSuggestions(Query[SuggestionsView], frozen=True, tag=1):
    """Returns the suggestions of a workflow. Raises `NotFound`."""

    method = METHOD
    allowed_callers = "any node"
    workflow_id: str

    async def execute(self, leader: Coordinator) -> SuggestionsView:
        leader.authorizer.check_workflow(self.workflow_id)
        return suggestions_view(leader, _key(leader, self.workflow_id))


class SuggestionDetailView(Struct, frozen=True, array_like=True):
    """One suggestion, with the `payload` of the `version` that it patches."""

    version: int
    payload: Plain
    suggestion: SuggestionView


class GetSuggestion(Query[SuggestionDetailView], frozen=True, tag=2):
    """Returns one open suggestion.

    Raises `NotFound`, with the outcome if it is closed, or `Conflict` if another version is live.
    """

    method = METHOD
    allowed_callers = "any node"
    workflow_id: str
    number: int

    async def execute(self, leader: Coordinator) -> SuggestionDetailView:
        leader.authorizer.check_workflow(self.workflow_id)
        key = _key(leader, self.workflow_id)
        with _refusals_as_errors():
            found = get_open_suggestion(leader.state, key, self.number)
        row, workflow = suggestions_row(leader.state, key), leader.state.workflows[key]
        version = workflow.find_version(row.seen.version) or workflow.current
        return SuggestionDetailView(
            version.version, leader.state.definitions[version.plan].payload, suggestion_view(row, found)
        )


class AnalysisProgress(Struct, frozen=True, array_like=True):
    """The status of a requested analysis.

    `view` is None while it is running; poll again with the same `since`. `failure` says why the analytics tables did
    not respond. It is not raised as an error, because the calling node would keep retrying.
    """

    since: float
    view: SuggestionsView | None
    failure: str = ""


class AnalyzeWorkflow(Mutation[AnalysisProgress], frozen=True, tag=431):
    """Starts or polls an analysis for `analyze_and_wait`. A `since` of 0 means now."""

    allowed_callers = "any node"
    is_remembered = False
    workflow_id: str
    since: float

    async def execute(self, leader: Coordinator, in_doubt: bool) -> AnalysisProgress:
        leader.authorizer.check_workflow(self.workflow_id)
        key, since = _key(leader, self.workflow_id), self.since or leader.cluster_clock.now()
        _check_available(leader)
        try:
            is_done = await optimizer_of(leader).request_analysis(key, since, _WAIT_S)
        except AnalyticsTablesUnavailable as error:
            return AnalysisProgress(since, None, error.message)
        return AnalysisProgress(since, suggestions_view(leader, key) if is_done else None)


async def analyze_and_wait(call_leader: LeaderCaller, workflow_id: str) -> SuggestionsView:
    """Analyze the workflow now, and return its suggestions.

    Raises `NotFound`, `Conflict`, `Overloaded` or `Unavailable`.
    """
    since = 0.0
    for _ in range(int(look_s_max / _WAIT_S)):
        progress = await call_leader(AnalyzeWorkflow(workflow_id, since))
        if progress.failure:
            raise Unavailable(progress.failure)
        if progress.view is not None:
            return progress.view
        since = progress.since
    raise Unavailable(f"{workflow_id} is still being analyzed (limit: look_s_max); try again in a minute")


class ExperimentRequest(Struct, frozen=True, array_like=True):
    """The suggestions that a user wants to try, and the release settings to use."""

    workflow_id: str
    numbers: tuple[int, ...]
    terms: ReleaseTerms = planning.DEFAULT_TERMS
    reason: str = ""


class ExperimentPlanView(Struct, frozen=True, array_like=True):
    """The plan of an experiment, with one release for each of its `rounds`.

    `rate` is in starts per second. `takes_s` is the minimum duration of all rounds, or None if the workflow has no
    traffic. `trying` is None for a dry run.
    """

    id: str
    rounds: tuple[tuple[int, ...], ...]
    shares: tuple[int, ...]
    every_s: float
    rate: float
    takes_s: float | None
    warnings: list[str]
    trying: ExperimentView | None = None


class PlanExperiment(Query[ExperimentPlanView], frozen=True, tag=3):
    """A dry run of `TrySuggestions`. It raises the same errors, but needs no four-eyes approval."""

    method = METHOD
    allowed_callers = "any node"
    wish: ExperimentRequest

    async def execute(self, leader: Coordinator) -> ExperimentPlanView:
        _check_permissions(leader, self.wish.workflow_id, signers=(), for_real=False)
        return await _plan(leader, _build_start_command(leader, self.wish, ""))


class TrySuggestions(Mutation[ExperimentPlanView], frozen=True, tag=434):
    """Starts an experiment.

    Raises `NotFound`, `Conflict`, `RequestInvalid`, `Unavailable`, and the errors of a registration or a release.
    """

    allowed_callers = "any node"
    wish: ExperimentRequest
    key: OnceKey = ""

    async def execute(self, leader: Coordinator, in_doubt: bool) -> ExperimentPlanView:
        id, terms = self.wish.workflow_id, self.wish.terms
        _check_permissions(leader, id, signers=(), for_real=False)
        key = _key(leader, id)
        _check_available(leader)
        manager = optimizer_of(leader)
        await manager.wait_free(key)
        with manager.claim(key):
            row = suggestions_row(leader.state, key)
            if self.key in row.keys:
                rounds = lifecycle.group_into_rounds(suggestions_in(row, self.wish.numbers)) or (
                    self.wish.numbers,
                )
                plan = _plan_at_rate(leader, key, rounds, terms, row.seen.rate)
                return replace(plan, trying=experiment_view(leader, key))
            command = _build_start_command(leader, self.wish, self.key)
            plan = await _plan(leader, command)
            try:
                await start_round(leader, key, command.trying, start_command=command)
            except (Conflict, Forbidden, RequestInvalid) as error:
                # The caller gets an error, so the experiment must not start later in the background.
                experiment = suggestions_row(leader.state, key).trying
                if experiment is not None and not experiment.release:
                    with suppress(ThaiyyalError):
                        await manager.monitor.end(
                            round_outcomes.end_with_outcome(key, experiment, rows.STOPPED, error.message)
                        )
                raise
            finally:
                manager.wake(key)
        return replace(plan, trying=experiment_view(leader, key))


class DeclineSuggestion(Mutation[SuggestionsView], frozen=True, tag=432):
    """Declines a suggestion. Raises `NotFound` or `Conflict`."""

    allowed_callers = "any node"
    workflow_id: str
    number: int
    reason: str
    key: OnceKey = ""

    async def execute(self, leader: Coordinator, in_doubt: bool) -> SuggestionsView:
        _check_permissions(leader, self.workflow_id, for_real=False)
        key = _key(leader, self.workflow_id)
        command = state.RecordDecline(
            key,
            self.key,
            self.number,
            resolve_actor("")[0],
            self.reason[: lifecycle.TEXT_CHARS],
        )
        if self.key not in suggestions_row(leader.state, key).keys:
            with _refusals_as_errors():
                command.check(leader.state)
            _check_permissions(leader, self.workflow_id, for_real=True)
            await leader.commands.propose(command, size=len(encode(command)))
        return suggestions_view(leader, key)


class SwitchAutoMode(Mutation[SuggestionsView], frozen=True, tag=433):
    """Turns auto mode on or off.

    Only a caller who may release without approval can turn it on. Turning it off never needs approval. Raises
    `NotFound`, `Conflict` or `Forbidden`.
    """

    allowed_callers = "any node"
    workflow_id: str
    on: bool
    key: OnceKey = ""

    async def execute(self, leader: Coordinator, in_doubt: bool) -> SuggestionsView:
        _check_permissions(leader, self.workflow_id, for_real=False)
        key, now, auto = _key(leader, self.workflow_id), leader.cluster_clock.now(), None
        if self.on:
            _check_available(leader)
            auto = AutoMode(replace(_caller(), agreed=(), login_at=0.0), now)
            if why := check_delegation(leader, key, auto.caller, now).why:
                raise Forbidden(
                    f"auto mode releases unattended, with nobody to sign, approve or log in, but {why}"
                )
        command = state.SetAutoMode(key, self.key, auto)
        await leader.commands.propose(command, size=len(encode(command)))
        with suppress(Unavailable):
            optimizer_of(leader).wake(key)
        return suggestions_view(leader, key)


def _key(leader: Coordinator, workflow_id: str) -> str:
    find_registered(leader.state, own_tenant(), workflow_id)
    return key_of(own_tenant(), workflow_id)


def _caller() -> Caller:
    return storable_caller(current_caller() or Caller(NODE_SUBJECT, own_tenant(), "admin", "local"))


def _check_permissions(
    leader: Coordinator, workflow_id: str, *, for_real: bool, signers: tuple[str, ...] | None = None
) -> None:
    """Check the caller's permissions. Four-eyes approval is required only if `for_real` is set.

    This lets an unauthorized caller be rejected at once, while approval is requested only after all other checks pass.
    """
    caller = current_caller()
    with acting_as(
        caller and replace(caller, signers=signers, agreed=caller.agreed if for_real else (DRY_RUN,))
    ):
        leader.authorizer.check_workflow(workflow_id)


def _check_available(leader: Coordinator) -> None:
    if missing := unavailable_reason(leader):
        raise Conflict(missing)


@contextmanager
def _refusals_as_errors() -> Iterator[None]:
    try:
        yield
    except Refusal as refused:
        raise refusal_error(CommandRefused(refused.code, refused.message)) from None


def _build_start_command(
    leader: Coordinator, request: ExperimentRequest, idempotency_key: str
) -> state.StartExperiment:
    """Build the command that starts the experiment, after validating the request.

    The checks include all those that `apply` makes.
    """
    key, now, numbers = (
        _key(leader, request.workflow_id),
        leader.cluster_clock.now(),
        dict.fromkeys(request.numbers),
    )
    _check_available(leader)
    if why := state.why_not_tried(leader.state, key):
        raise Conflict(why)
    if not 0 < len(numbers) <= tried_at_once_max:
        text = f"specify 1 to {tried_at_once_max} suggestions (limit: tried_at_once_max)"
        raise RequestInvalid(f"numbers: {text}", code="invalid_value", problems=[Problem("numbers", text)])
    planning.check_terms(request.terms)
    with _refusals_as_errors():
        suggestions = [get_open_suggestion(leader.state, key, number) for number in numbers]
        experiment = Experiment(
            lifecycle.group_into_rounds(suggestions),
            request.terms,
            _caller(),
            request.reason[: lifecycle.TEXT_CHARS],
            False,
            now,
        )
        command = state.StartExperiment(key, idempotency_key, experiment)
        command.check(leader.state)
    if why := planning.budget_objection(leader.state, key, suggestions, now, or_warned=False):
        raise Conflict(f"{why}: try it after the budget is raised, or in the next budget period")
    return command


async def _plan(leader: Coordinator, command: state.StartExperiment) -> ExperimentPlanView:
    key, experiment = command.workflow, command.trying
    with acting_as(None):
        rate = (await fetch_traffic(leader, optimizer_of(leader).tables, key)).value.rate
    with _refusals_as_errors():
        command.check(leader.state)  # An analysis may have finished meanwhile.
    return _plan_at_rate(leader, key, experiment.rounds, experiment.terms, rate)


def _plan_at_rate(
    leader: Coordinator, key: str, rounds: tuple[tuple[int, ...], ...], terms: ReleaseTerms, rate: float
) -> ExperimentPlanView:
    """Return the plan for a start rate. Durations and warnings cover only suggestions that are still open."""
    row = suggestions_row(leader.state, key)
    still_open = [found for each in rounds if (found := suggestions_in(row, each))]
    times = [planning.estimate_duration_s(each, terms, rate) for each in still_open]
    total = sum(times) if sum(times) < math.inf else None
    warnings = planning.warnings_of(leader.state, key, still_open, times) if still_open else []
    return ExperimentPlanView(name_of(key)[1], rounds, terms.shares, terms.every_s, rate, total, warnings)
