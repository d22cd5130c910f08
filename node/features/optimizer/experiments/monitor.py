"""Drives each round of an experiment on the leader: starts it, evaluates it, and records its outcome.

All decisions depend only on the state and the analytics tables. The data in memory only saves queries.
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

from msgspec.structs import replace

from node.api.shared.analytics_query import BEHIND, CATCHING_UP, TenantScope
from node.authorization.caller import NODE_SUBJECT, Caller, acting_as
from node.authorization.tenants import name_of
from node.coordinator.state.resources.releases import SHARE_SCALE, CanaryRelease
from node.coordinator.state.tables import encode
from node.errors import Conflict, Forbidden, NotFound, RequestInvalid, ThaiyyalError
from node.features.optimizer import rows
from node.features.optimizer.experiments import evaluation, round_outcomes
from node.features.optimizer.experiments.analytics_queries import CompareVersions
from node.features.optimizer.experiments.delegation import check_delegation
from node.features.optimizer.experiments.planning import budget_objection
from node.features.optimizer.experiments.round_start import start_round, suggestions_in
from node.features.optimizer.rows import Experiment, Suggestion, SuggestionResult
from node.features.optimizer.state import (
    EndExperimentRound,
    PassExperimentStage,
    experiment_release,
    suggestions_row,
)
from node.features.optimizer.suggestion import HISTORY_DAYS
from node.features.workflows.releases import canary_analysis
from node.features.workflows.releases.verdict_proposal import verdict_to_propose

if TYPE_CHECKING:
    from node.api.shared.analytics import AnalyticsQueryService
    from node.coordinator.coordinator import Coordinator

log: Final = logging.getLogger(__name__)

REQUERY_S: Final = 300.0
"""The interval between queries while the execution count has grown by less than a quarter.

A shorter stage duration takes its place. More growth triggers a query at once.
"""
_REQUERY_GROWTH: Final = 1.25
_RETRY_S: Final = 10.0
_ANALYTICS_WAIT_S: Final = 60.0  # How long an ended release waits for analytics data.


class _LastQuery(NamedTuple):
    """The last analytics query for a release. `execution_count` is the release's execution count at that time."""

    release: int
    step: int
    was_due: bool
    execution_count: int
    at: float
    waits_for: str


class _Cutoff(NamedTuple):
    """Records that all executions accepted up to `until` had ended by the time `at`."""

    release: int
    until: float
    at: float


class _RoundEvaluation(NamedTuple):
    """The results of a round so far. `slowed` comes from `slowdown_reason`."""

    results: dict[int, SuggestionResult]
    may_grow: bool
    slowed: str

    def with_outcome(self, *outcomes: str) -> dict[int, SuggestionResult]:
        return {number: each for number, each in self.results.items() if each.outcome in outcomes}


class ExperimentMonitor:
    """Monitors the experiments of one coordinator."""

    def __init__(self, leader: Coordinator, tables: AnalyticsQueryService, counts: Counter[str]) -> None:
        self._leader = leader
        self._tables = tables
        self._counts = counts
        self._last_queries: dict[str, _LastQuery] = {}
        self._cutoffs: dict[str, _Cutoff] = {}
        self._failed: dict[str, tuple[float, str]] = {}

    def keep_only(self, keys: set[str]) -> None:
        """Drop the cached data of all other workflows."""
        for known in (self._last_queries, self._cutoffs, self._failed):
            for key in known.keys() - keys:
                del known[key]

    def waits_for(self, key: str, experiment: Experiment) -> str:
        """Return a user-facing description of what the experiment is waiting for."""
        state, now = self._leader.state, self._leader.cluster_clock.now()
        if (release := experiment_release(state.workflows[key], experiment)) is None:
            if experiment.release:
                return "its outcome to be recorded"
            return "its release to start" + (f": {self._failed[key][1]}" if key in self._failed else "")
        action, why = verdict_to_propose(state, key, release, now)
        if why == canary_analysis.WAITS_FOR_ANALYTICS:
            last_query = self._last_queries.get(key)
            if key in self._failed:
                return f"the analytics tables: {self._failed[key][1]}"
            if last_query is not None and last_query.release == release.number and last_query.waits_for:
                return last_query.waits_for
        return "its next transition, which is already due" if action else why

    async def advance(self, key: str) -> None:
        """Take the experiment's next action, if one is due. After an error, the next call or leader tries again."""
        state = self._leader.state
        if (experiment := suggestions_row(state, key).trying) is None:
            return
        release = experiment_release(state.workflows[key], experiment)
        if release is not None:
            await self._watch(key, experiment, release)
        elif experiment.release:
            await self._record(key, experiment)
        else:
            await self._start(key, experiment)

    async def end(self, command: EndExperimentRound) -> None:
        """Propose the end of a round on behalf of the cluster, as canary analysis does."""
        tenant, id = name_of(command.workflow)
        await self._leader.commands.propose(
            command, size=len(encode(command)), caller=Caller(NODE_SUBJECT, tenant, "", "")
        )
        for each in command.results:
            self._counts[f"outcome.{each.outcome}"] += 1
            log_fields = {
                "tenant": tenant,
                "workflow": id,
                "suggestion": each.number,
                "outcome": each.outcome,
            }
            level = logging.WARNING if command.action == canary_analysis.ROLL_BACK else logging.INFO
            log.log(level, "a suggestion was tried", extra={"event": "optimizing.tried", **log_fields})

    async def _start(self, key: str, experiment: Experiment) -> None:
        leader, now = self._leader, self._leader.cluster_clock.now()
        # This continues the user's request, so the login counts as being as fresh as it was then.
        stored = replace(experiment.caller, login_at=experiment.caller.login_at + now - experiment.asked_at)
        caller, why, _ = check_delegation(leader, key, stored, experiment.asked_at)
        why = why or self._stop_reason(key, experiment)
        if not why and now >= experiment.since + rows.EXPERIMENT_TIMEOUT_S:
            why = f"its release could not start within {HISTORY_DAYS} days"
        if not why:
            if self._has_just_failed(key):
                return
            try:
                with acting_as(caller):
                    await start_round(leader, key, experiment)
            except (Conflict, Forbidden, NotFound, RequestInvalid) as error:
                why = error.message
            # Back off, because each try may write a registration to the audit log.
            except ThaiyyalError as error:
                self._failed[key] = now, error.message
                raise
            self._failed.pop(key, None)
        if why:
            await self.end(
                round_outcomes.end_with_outcome(
                    key, experiment, rows.STOPPED, why, continues=caller is not None
                )
            )

    def _stop_reason(self, key: str, experiment: Experiment) -> str:
        row = suggestions_row(self._leader.state, key)
        if experiment.is_auto and row.auto is None:
            return "auto mode was turned off" + (f": {row.auto_ended}" if row.auto_ended else "")
        suggestions, now = suggestions_in(row, experiment.rounds[0]), self._leader.cluster_clock.now()
        return budget_objection(self._leader.state, key, suggestions, now, or_warned=False)

    async def _watch(self, key: str, experiment: Experiment, release: CanaryRelease) -> None:
        state, now = self._leader.state, self._leader.cluster_clock.now()
        if why := self._stop_reason(key, experiment):
            await self.end(
                round_outcomes.end_with_outcome(
                    key, experiment, rows.STOPPED, why, action=canary_analysis.GIVE_WAY, continues=True
                )
            )
            return
        if release.share == SHARE_SCALE and experiment.proven:
            return
        if now >= experiment.since + rows.EXPERIMENT_TIMEOUT_S and release.share < SHARE_SCALE:
            text = f"after {HISTORY_DAYS} days, it was still waiting for {self.waits_for(key, experiment)}"
            await self.end(
                round_outcomes.end_with_outcome(
                    key, experiment, rows.GAVE_UP, text, action=canary_analysis.ROLL_BACK, continues=True
                )
            )
            return
        is_due = (
            canary_analysis.verdict_in(state, key, release, now).why == canary_analysis.WAITS_FOR_ANALYTICS
        )
        has_all_starts = release.share == SHARE_SCALE  # A user advanced it manually.
        if not self._should_query(key, release, is_due=is_due or has_all_starts):
            return
        count = sum(each.judged for each in canary_analysis.release_tallies(state, key, release))
        if (evaluated := await self._evaluate(key, experiment, release)) is None:
            return
        is_last = release.step >= len(release.terms.shares) - 2
        unsettled = [each.text for each in evaluated.with_outcome("").values()]
        self._last_queries[key] = _LastQuery(
            release.number, release.step, is_due or has_all_starts, count, now, "".join(unsettled[:1])
        )
        # A prediction counts as missed only at the end, because its gain may show late.
        blamed = evaluated.with_outcome(
            rows.WORSE, *([rows.BROKEN] if has_all_starts or (is_due and is_last) else [])
        )
        if blamed:
            await self.end(round_outcomes.end_with_blame(key, experiment, blamed))
        elif evaluated.slowed:
            await self.end(
                round_outcomes.end_without_blame(
                    key, experiment, rows.WORSE, evaluated.slowed, canary_analysis.ROLL_BACK
                )
            )
        elif is_due and (not unsettled if is_last else evaluated.may_grow):
            command = PassExperimentStage(
                key, release.number, release.step, tuple(evaluated.results.values()) if is_last else ()
            )
            try:
                await self._leader.commands.propose(command, size=len(encode(command)))
            except ThaiyyalError:
                self._last_queries.pop(key, None)
                raise

    def _has_just_failed(self, key: str) -> bool:
        return self._leader.cluster_clock.now() < self._failed.get(key, (0.0, ""))[0] + _RETRY_S

    def _should_query(self, key: str, release: CanaryRelease, *, is_due: bool) -> bool:
        now, last_query = self._leader.cluster_clock.now(), self._last_queries.get(key)
        if self._has_just_failed(key):
            return False
        old, new = canary_analysis.release_tallies(self._leader.state, key, release)
        if last_query is None or last_query.release != release.number:
            return is_due or min(old.judged, new.judged) >= evaluation.SAMPLE_SIZE_MIN
        if is_due and (not last_query.was_due or last_query.step != release.step):
            return True
        count, is_long_ago = (
            old.judged + new.judged,
            now >= last_query.at + min(release.terms.every_s, REQUERY_S),
        )
        return count > last_query.execution_count and (
            count >= _REQUERY_GROWTH * last_query.execution_count or is_long_ago
        )

    async def _record(self, key: str, experiment: Experiment) -> None:
        workflow, now = self._leader.state.workflows[key], self._leader.cluster_clock.now()
        end = round_outcomes.release_timeline(workflow, experiment, now).end
        if (command := round_outcomes.end_after_release(key, workflow, experiment, end)) is None:
            evaluated = await self._evaluate(key, experiment, None)
            if evaluated is None and end is not None and now < end.at + _ANALYTICS_WAIT_S:
                return
            # A user completed the release, so the version stays live whatever the data shows.
            found = evaluated.results if evaluated is not None else {}
            results = tuple(_promoted_result(number, found.get(number)) for number in experiment.rounds[0])
            by = next((each.mover.by for each in reversed(workflow.moves) if each.mover.by), "")
            command = EndExperimentRound(key, experiment.release, results, "", by, True)
        await self.end(command)

    async def _evaluate(
        self, key: str, experiment: Experiment, release: CanaryRelease | None
    ) -> _RoundEvaluation | None:
        """Evaluate the round. Return None if the analytics tables lag or do not respond."""
        state, now = self._leader.state, self._leader.cluster_clock.now()
        cutoff = self._cutoffs.pop(key, None)
        if cutoff is None or cutoff.release != experiment.release:
            cutoff = _Cutoff(experiment.release, self._ended_until(key, release, now), state.now)
        periods = round_outcomes.release_timeline(state.workflows[key], experiment, cutoff.until).periods
        suggestions = suggestions_in(suggestions_row(state, key), experiment.rounds[0])
        tenant, id = name_of(key)
        if not periods:
            none = evaluation.compare_samples("mean_s", (), ())
            return _evaluate_round(suggestions, [none] * (len(suggestions) + 1), experiment, 1.0)
        measures: list[tuple[str, str]] = [
            (each.found.promise.measure, each.found.promise.step) for each in suggestions
        ]
        query = CompareVersions(id, experiment.old, experiment.new, periods, [*measures, ("p50_s", "")])
        try:
            response = await self._tables.run_query(query, TenantScope(tenant))
        except ThaiyyalError as error:
            self._failed[key] = now, error.message
            return None
        self._failed.pop(key, None)
        is_filling = any(gap.why in CATCHING_UP - {BEHIND} for gap in response.freshness.gaps)
        if is_filling or response.freshness.complete_until < cutoff.at - 1.0:
            self._cutoffs[key], self._failed[key] = cutoff, (now, "the most recent executions are missing")
            return None
        return _evaluate_round(suggestions, response.value, experiment, periods[-1].share)

    def _ended_until(self, key: str, release: CanaryRelease | None, now: float) -> float:
        """Return the start time up to which executions are compared. Later ones would favour fast executions.

        A declared wait may never end, so it delays the comparison by about one stage of the release at most.
        """
        if release is None:
            return now
        until, overdue = now, now - max(release.slow_s, release.terms.every_s)
        for version in (release.old, release.new):
            for x in canary_analysis.pending_executions(self._leader.state, key, release, version).values():
                if x.stopwatch is None or x.created_at >= overdue:
                    until = min(until, x.created_at - 1e-3)
                    break
        return until


def _evaluate_round(
    suggestions: Sequence[Suggestion],
    measured: Sequence[rows.ExperimentMeasurement],
    experiment: Experiment,
    share: float,
) -> _RoundEvaluation:
    """Evaluate each suggestion. `measured` has one entry for each, followed by the median duration."""
    results, may_grow, minimum = {}, True, experiment.terms.judged_min
    for each, measurement in zip(suggestions, measured, strict=False):
        verdict = evaluation.evaluate_prediction(
            each.found.kind, each.found.promise, measurement, least=minimum, share=share
        )
        results[each.number] = SuggestionResult(each.number, verdict.outcome, verdict.text, measurement)
        may_grow &= verdict.may_grow
    return _RoundEvaluation(results, may_grow, evaluation.slowdown_reason(measured[-1], minimum))


def _promoted_result(number: int, result: SuggestionResult | None) -> SuggestionResult:
    if result is not None and result.outcome == rows.KEPT:
        return result
    text = "it was made live before its predicted improvement was verified"
    if result is None:
        return SuggestionResult(number, rows.UNPROVEN, text)
    text = f"{text}, and {result.text}" if result.outcome else f"{text}, which needed {result.text}"
    return SuggestionResult(number, rows.UNPROVEN, text, result.measured)
