"""Whether an execution fits into another version, and what becomes of each of its attempts there. Pure; it changes
nothing. `apply` asks it before a move, and the leader for a dry run."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from node.coordinator.run.decisions import APPROVAL
from node.coordinator.run.doubts import leaves_doubt
from node.coordinator.run.marking import own_marks
from node.coordinator.state.program import Program
from node.coordinator.state.state import (
    PHASE_MASK,
    Attempt,
    AttemptKey,
    Execution,
    Kept,
    Phase,
    Scope,
    Stage,
    State,
    scopes_of,
)
from node.features.migrations.bridge import Versions
from node.features.migrations.layout import Layout, Past
from node.features.migrations.reasons import DoesNotFit, Finding
from workflow.messages import Marks

_WAITS: Final = frozenset({Stage.TIMER, Stage.SIGNAL, Stage.CHILD, Stage.BACKOFF})


class Fit:
    """Making it raises DoesNotFit. For an execution with active attempts it is a forecast; `runs` tells which of them a
    worker has."""

    def __init__(
        self,
        state: State,
        x: Execution,
        versions: Versions,
        *,
        resend_unknown: bool,
        runs: Callable[[AttemptKey], bool] | None = None,
    ) -> None:
        self._state, self._x, self._versions = state, x, versions
        self._old, self._new = versions.old, versions.new
        self.places: dict[int, int] = {}
        """Old segment of the root -> new one, of those whose attempts go along. Others had not begun."""
        self.anew: list[Attempt] = []
        """Of the root: they wait no longer for what the old step asked for."""
        self.stops_anew: list[Attempt] = []
        """Of the root: their task is another, so what was done to it at breakpoints counts no more."""
        self.redriven: list[tuple[Scope, Attempt]] = []
        self.changed: set[int] = set()
        """Those of `places` whose step is another."""
        self.effects: dict[Finding, None] = {}
        self._check_whole()
        self.past = Past(x, versions)
        for step in sorted(self.past.results):
            self._check_inside(step, self._counterpart(step))
        for asked in x.closed or ():
            self._counterpart(self._old.program.segments[asked.segment].steps[0], is_of_root=False)
        self._begun: dict[int, list[int]] = {}
        for segment in sorted({*x.attempts, *(x.kept or ()), *(x.doubts or ())}):
            if self._has_begun(segment, runs):
                self._take_begun(segment)
        self.layout = Layout(versions, self.past, self._begun)
        self._take_ready()
        for scope in scopes_of(x):
            for attempt in scope.attempts.values():
                self._look_at_failures(scope, attempt, resend_unknown)
        self.unkept = self._check_state()
        """See `Migrated`."""
        self._check_signals()
        self._check_marks()

    def _check_whole(self) -> None:
        if self._x.ending:
            raise DoesNotFit("ending")
        if self._old.program.level != self._new.program.level:
            raise DoesNotFit("language")
        if len(self._x.journal) >= self._state.limits.journal_max:
            raise DoesNotFit("history_full")

    def _counterpart(self, step: int, *, is_of_root: bool = True) -> int:
        """Of a step that has begun."""
        found = self._versions.steps.get(step)
        if found is None or (is_of_root and self._new.program.scope_of[self._new.segment_of[found]]):
            raise DoesNotFit("step_gone", self._old.ids[step])
        if self._new.types[found] != self._old.types[step]:
            raise DoesNotFit("type_changed", self._old.ids[step])
        return found

    def _check_inside(self, step: int, found: int) -> None:
        """Of a loop that has ended: a step that was taken out of it would run once more."""
        plan = self._old.program.segments[self._old.segment_of[step]]
        if plan.body is not None and plan.steps[0] == step:
            body = self._new.program.segments[self._new.segment_of[found]].body
            inside = frozenset(() if body is None else self._new.program.steps_in(body))
            for id in self._old.program.steps_in(plan.body):
                if id in self._new.numbers and id not in inside:
                    raise DoesNotFit("step_gone", id)

    def _main_step(self, segment: int) -> int:
        """The one that an attempt stands for: that waits, or has the effect."""
        plan = self._old.program.segments[segment]
        return plan.steps[0 if plan.effect == "wait" and plan.steps[0] not in self.past.settled else -1]

    # ---- attempts ---------------------------------------------------------------------------------------------

    def _has_begun(self, segment: int, runs: Callable[[AttemptKey], bool] | None) -> bool:
        x, attempt = self._x, self._x.attempts.get(segment)
        if self._main_step(segment) in self.past.settled:
            return False
        if attempt is None or segment in (x.kept or ()) or segment in (x.doubts or ()):
            return True
        if attempt.stage in _WAITS or attempt.stage in (Stage.LOOP, Stage.DEAD) or attempt.resume is not None:
            return True
        if attempt.stop is not None and attempt.stop.results:
            return True
        was_tried = bool(attempt.failures or attempt.generation or attempt.is_unsure or attempt.items_before)
        return was_tried or (runs is not None and runs((x.id, segment, (), attempt.number)))

    def _take_begun(self, segment: int) -> None:
        versions, plan = self._versions, self._old.program.segments[segment]
        step = self._main_step(segment)
        found, id = self._counterpart(step), self._old.ids[step]
        self._begun[found] = [versions.steps[each] for each in plan.steps if each in versions.steps]
        self.places[segment] = self._new.segment_of[found]
        attempt = self._x.attempts.get(segment)
        before, after = versions.bridge.rewired.get(id, ((), ()))
        is_changed = id in versions.changed or self.past.feeders(before) != self.past.feeders(after)
        if plan.body is not None and step == plan.steps[0]:
            is_same = versions.has_same_body(segment)
            if plan.body not in self._old.program.reminders:
                is_changed = is_changed or not is_same
                if is_changed and _has_rounds(attempt, (self._x.kept or {}).get(segment)):
                    raise DoesNotFit("loop_changed", id)
            elif not (is_same or is_changed) and any(body == plan.body for body, _ in self._x.scopes or ()):
                raise DoesNotFit("loop_changed", id)
        if (
            attempt is not None
            and attempt.stop is not None
            and (is_changed or not self._is_same_task(segment))
        ):
            if attempt.stop.results:
                raise DoesNotFit("wait_ended", next(iter(attempt.stop.results)))
            self.stops_anew.append(attempt)
        if is_changed:
            self.changed.add(segment)
            if attempt is not None and attempt.stage not in (Stage.ACTIVE, Stage.DEAD):
                self._begin_anew(attempt, id)

    def _is_same_task(self, segment: int) -> bool:
        old, new = self._old, self._new
        ids = [old.ids[step] for step in old.program.segments[segment].steps]
        if ids != [new.ids[step] for step in new.program.segments[self.places[segment]].steps]:
            return False
        return all(id not in self._versions.changed and id not in self._versions.bridge.rewired for id in ids)

    def _begin_anew(self, attempt: Attempt, id: str) -> None:
        if attempt.resume is not None:
            raise DoesNotFit("wait_ended", id)
        if attempt.stage == Stage.CHILD and _child_writes(self._state, attempt.name or ""):
            raise DoesNotFit("child_writes", id)
        self.anew.append(attempt)
        if attempt.stage in _WAITS:
            self.effects[Finding("begins_anew", id)] = None

    def _take_ready(self) -> None:
        """An unchanged step keeps its place in the line for a slot, and its moment by a rate."""
        free = set(self.layout.ready).difference(self.places.values())
        for segment, attempt in self._x.attempts.items():
            step = self._main_step(segment)
            if segment in self.places or attempt.stage not in (Stage.SLOT, Stage.RATE):
                continue
            if step in self._versions.steps and self._old.ids[step] not in self._versions.changed:
                target = self._new.segment_of[self._versions.steps[step]]
                if target in free:
                    free.remove(target)
                    self.places[segment] = target

    def _look_at_failures(self, scope: Scope, attempt: Attempt, resend_unknown: bool) -> None:
        program = self._old.program
        letter = self._state.deadletters.letters[attempt.dead] if attempt.dead else None
        is_unsure = (
            attempt.is_unsure
            if letter is None
            else leaves_doubt(self._state.level, program, attempt, letter.error)
        )
        if letter is None and not is_unsure:
            return
        id = self._old.ids[self._main_step(attempt.segment)]
        if (
            is_unsure
            and program.writes[attempt.segment]
            and attempt.stage != Stage.ACTIVE
            and not resend_unknown
        ):
            raise DoesNotFit("outcome_unknown", id)
        if letter is not None and _starts_writes(program, attempt.segment):
            self.effects[Finding("letter_stays", id)] = None
        elif letter is not None:
            self.effects[Finding("redriven", id)] = None
            self.redriven.append((scope, attempt))

    # ---- what the execution has beside them -------------------------------------------------------------------

    def _is_over(self, step: int) -> bool:
        """Of the new plan."""
        return step in self.layout.skipped or self._old.numbers.get(self._new.ids[step]) in self.past.results

    def _check_state(self) -> str:
        """A task that nothing follows does not report the shared state."""
        old, x = self._old, self._x
        unkept = x.migrated.unkept if x.migrated is not None else ""
        for step in self._versions.bridge.state_writers:
            if step in self.past.results and not old.program.edges_out[old.segment_of[step]]:
                unkept = unkept or old.ids[step]
        for segment in self._new.root if unkept else ():
            if segment.shared_state and not self._is_over(segment.steps[-1]):
                raise DoesNotFit("state_not_kept", unkept, self._new.ids[segment.steps[-1]])
        return unkept

    def _check_signals(self) -> None:
        """Who may send one that is kept was judged by the old version."""
        if not self._x.signals:
            return
        for step, id in enumerate(self._new.ids):
            is_other = id in self._versions.changed or id not in self._old.numbers
            if self._new.types[step] == APPROVAL and is_other and not self._is_over(step):
                raise DoesNotFit("signal_kept", id)

    def _check_marks(self) -> None:
        """Its row of keys was made at its start, and what it holds was sealed by the old version."""
        state, x = self._state, self._x
        old, new = [
            own_marks(state, x.tenant, x.workflow_id, plan.hash, plan.marks) or Marks()
            for plan in (self._old.program.plan, self._new.program.plan)
        ]
        if (old.subjects, old.inputs) != (new.subjects, new.inputs):
            raise DoesNotFit("marks", "", "inputs or subject")
        row = state.key_rows.get(x.key_rows[0]) if x.key_rows and old.steps != new.steps else None
        for step, id in enumerate(self._new.ids if old.steps != new.steps else ()):
            before, after = set(old.steps.get(id, ())), set(new.steps.get(id, ()))
            is_ahead = not (self._is_over(step) or step in self._begun or x.signals)
            if before != after and not (is_ahead and row is not None and before <= after <= set(row.classes)):
                raise DoesNotFit("marks", id, f"the class of {id}")


def _has_rounds(attempt: Attempt | None, kept: Kept | None) -> bool:
    if attempt is not None and (attempt.loop is not None or attempt.resume is not None):
        return True
    return kept is not None and bool(any(kept.results) or kept.begun or kept.outcome or kept.items_before)


def _starts_writes(program: Program, segment: int) -> bool:
    """Is it a sub-workflow, or a loop with a write or a sub-workflow inside?"""
    plan = program.segments[segment]
    if plan.body is None or plan.body in program.reminders:
        return program.plan.step_types[plan.steps[0]] == "sub_workflow"
    return any(program.writes[at] or _starts_writes(program, at) for at in program.bodies[plan.body].segments)


def _child_writes(state: State, id: str) -> bool:
    """May it have written; or may it yet, when it is left to go on alone?"""
    child = state.executions.get(id)
    if child is None or child.generation:
        return True  # It is being continued, and its phases do not show the steps that failed before.
    program = state.definitions[child.plan].program
    goes_on = child.parent is not None and child.parent.on_cancel != "cancel"
    return child.migrated is not None or any(
        goes_on or child.phases[program.local[at]] & PHASE_MASK not in (Phase.UNRESOLVED, Phase.SKIPPED)
        for at, body in enumerate(program.scope_of)
        if not body and (program.writes[at] or _starts_writes(program, at))
    )
