"""One step of a replay: it computes, or it is answered, and either is held against what it did then."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from typing import Final, NoReturn

from node.replaying.attempt import AttemptOfReplay
from node.replaying.editions import GONE, anchor_of
from node.replaying.fields import SAME, Differing
from node.replaying.findings import Position
from node.replaying.outcomes import (
    Outcome,
    begin_loop,
    port_of,
    recorded,
    run_step,
    seen_then,
    take_shared,
    unlike,
)
from node.replaying.past import Report, Visit
from node.replaying.questions import Comparison, Question, compared, lent, question_of
from node.replaying.questions.built_in import LOOPS
from node.replaying.scene import Scene
from node.replaying.verdicts import Field, Kind
from workflow import codec
from workflow.errors import StepFailed
from workflow.messages import Task
from workflow.node_labels import python_name
from workflow.plan import StepPlan
from workflow.steps.base import RunState, Services, Suspend
from workflow.trials.sampled import ENDS_TRIAL
from workflow.values import Value

EFFECT: Final = "effect_in_pure_step"
"""The code of a failure by which whoever watches functions says that one has tried to reach outside."""
_HOLDS: Final = Comparison(True)


class Halt(StepFailed):
    """The task goes no further, by no fault of its step."""

    def __init__(self, text: str) -> None:
        super().__init__(text, code="replay_ends", retryable=False, type=ENDS_TRIAL)  # no port takes it


async def _no_sleep(seconds: float) -> None:
    """The time is that of the recording."""


class Acting(AttemptOfReplay):
    """The steps of one task. `exact`: the report whose task has seen, byte for byte, what this one has seen so far."""

    def __init__(self, scene: Scene, task: Task, exact: Report | None, *, is_blurred: bool) -> None:
        """`is_blurred`: some of its values are masks or stand-ins."""
        super().__init__(task)
        self.scene = scene
        self.exact = exact
        self.is_blurred = is_blurred
        self.position: Position = scene.position
        self.visits: dict[int, Visit | None] = {}
        self.report: Report | None = None
        """The last one that it has met."""
        self.halt: Halt | None = None
        self.fated: Visit | None = None
        self.as_recorded: Visit | None = None
        """Its failure, or its wait, is what the task ends with."""
        self.is_judged = False
        """The failure that the task ends with has been held against the record."""
        self.is_told = False
        self.waits_otherwise = False
        self._moment = scene.now
        self._asks_outside = 0  # times that the clock was read, or a link made
        self._plan = scene.edition.plan
        lent_ones = lent(self._now, self._link)
        self.services = Services(
            scene.edition.settings, self._now, sleep=_no_sleep, secrets=lent_ones.secrets, link=self._link
        )
        self._linking = self._plan, self._plan.segments[task.segment].steps[0]

    def _now(self) -> datetime:
        self._asks_outside += 1
        return datetime.fromtimestamp(self._moment, UTC)

    def _link(self, name: str, to: str = "", /) -> str:
        self._asks_outside += 1
        plan, step = self._linking
        old_ids = self.scene.pairing.pairs.old_ids if plan is self._plan else None
        return self.scene.links.of(plan, step, self.task.path, old_ids)(name, to)

    def act(self, step: StepPlan, inputs: Sequence[Value], state: RunState) -> Outcome:
        """Its result, or what it waits for. Raises StepFailed."""
        scene, edition = self.scene, self.scene.edition
        if scene.overrides and scene.overrides.lay_over(step, self.task.path, state):
            inputs, self.exact = step.inputs_of(step.sources, state.results) or inputs, None
        visit = self.meet(step)
        is_resumed = self.task.resume is not None and step.effect == "wait"
        if not is_resumed and (step.index in edition.asking or step.index in edition.absent):
            outcome = self._answer(step, inputs, state, visit)
        else:
            outcome = self._compute(step, inputs, state, visit)
        if isinstance(outcome, StepFailed):
            self.is_judged = True
            raise outcome
        if scene.overrides:
            scene.overrides.note(step, outcome)
        return outcome

    def meet(self, step: StepPlan) -> Visit | None:
        """The step's next visit. One that only computes and is run more often than it was has its last one again."""
        if step.index in self.visits:
            return self.visits[step.index]
        scene = self.scene
        past, place = scene.past, (scene.names[step.index], self.task.path)
        is_anchor = step.index == anchor_of(self._plan.segments[self.task.segment])
        may_repeat = step.index not in scene.edition.asking or self.task.resume is not None
        while (visit := past.peek(place)) is not None:
            visit.is_met = True
            if is_anchor or not (visit.is_fated and may_repeat):
                break
        if visit is None and may_repeat:
            known = [each for each in past.visits.get(place, ()) if each.kind in ("gave", "failed")]
            visit = known[-1] if known else None
        if visit is not None:
            self.note(visit)
            visit = None if visit.kind == "skipped" else visit
        if visit is None or visit.report is not self.exact:
            self.exact = None
        self._moment = scene.now if visit is None else visit.moment
        self.visits[step.index] = visit
        return visit

    def note(self, visit: Visit) -> None:
        """The task is not reported before that was."""
        visit.is_met = True
        self.position = max(self.position, (visit.report.turn, visit.step))
        if self.report is None or visit.report.turn >= self.report.turn:
            self.report = visit.report

    def tell(self, kind: Kind, step: StepPlan, differing: Differing = SAME, text: str = "") -> None:
        """At this step."""
        visit, self.exact, self.is_told = self.visits.get(step.index), None, True
        if self.is_blurred and visit is not None and kind != EFFECT:
            kind = "stand_ins_decide"
        seq = None if visit is None else visit.report.seq
        self.scene.tell(
            kind, step.index, self.task.path, self.position, differing=differing, text=text, seq=seq
        )

    def _stop(self, text: str, fated: Visit | None = None) -> NoReturn:
        self.halt, self.fated = Halt(text), fated
        raise self.halt

    def _is_beyond(self) -> bool:
        """Of a live execution nothing is known from its last turn on."""
        return self.scene.is_over and not self.scene.record.status

    # --- steps that compute

    def _compute(
        self, step: StepPlan, inputs: Sequence[Value], state: RunState, visit: Visit | None
    ) -> Outcome:
        is_python = bool(self.scene.edition.python[step.index])
        if visit is not None and visit.is_fated and self._shares_fate(step, visit):
            self._stop("as it was then", visit)
        self.lacks, asked = False, self._asks_outside
        got = self._run(step, inputs, state, is_python=is_python)
        if isinstance(got, StepFailed) and got.code == EFFECT:
            self.tell("effect_in_pure_step", step, text=got.text)
            self._stop(got.text)
        if visit is None or visit.kind == "waits":
            if self._is_beyond():
                self._stop("the execution has not come so far")
            if self.task.resume is None or step.type in LOOPS:
                self.tell("other_result", step, text="would run, and did not")
            return got
        is_unchanged = step.index in visit.report.pairing.unchanged
        if self.is_blurred and not is_unchanged:
            found = SAME if visit.kind == "unknown" else _unlike(visit, recorded(visit), got)
            self.tell(
                "other_result", step, found, "is changed, and has read values that are not the real ones"
            )
        elif visit.kind == "gave" and _encoded(got) == visit.report.result.outputs[visit.step]:
            return got
        is_unsure = self.lacks or self._asks_outside > asked or bool(getattr(step.step.data, "secrets", ()))
        return self._judged(step, inputs, state, visit, got, is_unsure=is_unsure)

    def _run(
        self, step: StepPlan, inputs: Sequence[Value], state: RunState, *, is_python: bool = False
    ) -> Outcome:
        if step.type in LOOPS and state.resumed is None and not is_python:
            return begin_loop(step, inputs, state, self.services)
        return run_step(step, inputs, state, self.services, is_python=is_python)

    def _judged(
        self,
        step: StepPlan,
        inputs: Sequence[Value],
        state: RunState,
        visit: Visit,
        got: Outcome,
        *,
        is_unsure: bool,
    ) -> Outcome:
        """What the replay goes on with. `is_unsure`: the step has read what the recording has not exactly."""
        function, error = self.scene.edition.python[step.index], visit.report.result.error
        if visit.kind == "unknown":
            if visit.is_fated and error is not None:
                self.tell("other_result", step, text=f"has failed then, and would not so: {error.message}")
            elif not function and (found := _unlike(visit, self._control(visit, state), got)):
                self.tell("other_result", step, found)
            return got
        was = recorded(visit)
        found = _unlike(visit, was, got)
        if not found:
            self.exact = None if visit.kind == "gave" else self.exact
            return self._taken(step, visit, was, state) if visit.kind == "failed" else got
        if function:
            is_asked_alike = self._compared(
                step, visit, self._question(step, inputs, state), state
            ).answer_holds
            if is_asked_alike and is_unsure:
                self.scene.trying.findings.not_run[function] = None
                return self._taken(step, visit, was, state)
            exact = self.exact
            text = "gives something else for the same arguments" if is_asked_alike else ""
            self.tell("not_repeatable" if is_asked_alike else "other_result", step, found, text)
            if not (is_asked_alike and self.is_blurred):
                return got
            self.exact = exact
            return self._taken(step, visit, was, state)
        if is_unsure or self.is_blurred:
            found = _unlike(visit, self._control(visit, state), got)
            if not found:
                if self.scene.trying.stand_ins and port_of(was) != port_of(got):
                    exact = self.exact
                    self.tell(
                        "other_result", step, text="would go another way on stand-ins; the record is followed"
                    )
                    self.exact = exact
                return self._taken(step, visit, was, state, got)
        self.tell("other_result", step, found)
        return got

    def _taken(
        self, step: StepPlan, visit: Visit, was: Outcome, state: RunState, got: Outcome = None
    ) -> Outcome:
        """The outcome of then counts."""
        if isinstance(was, Suspend):
            return (
                Suspend("spawn", data=got.data | {"items": was.data["items"]})
                if isinstance(got, Suspend)
                else was
            )
        if isinstance(was, StepFailed):
            self.as_recorded = visit
        else:
            take_shared(step, was, state)
        return was

    def _control(self, visit: Visit, state: RunState) -> Outcome:
        """What the step of then gives here: with the values of then, but with this clock, these masks and links."""

        def run(step: StepPlan, inputs: Sequence[Value], then: RunState) -> Outcome:
            old = visit.report.pairing.old
            if (
                python_name(step.step, old.level)
                or step.step_type is None
                or step.effect not in ("pure", "wait")
            ):
                return recorded(visit) if visit.kind != "unknown" else None
            return self._run(step, inputs, then)

        return self._then(visit, state, run)

    def _then(
        self, visit: Visit, state: RunState, do: Callable[[StepPlan, Sequence[Value], RunState], Value]
    ) -> Value:
        ours, self._linking = self._linking, (visit.report.pairing.old, visit.report.visits[0].step)
        try:
            return do(*seen_then(visit, self.services, state.results))
        except StepFailed as failure:
            return failure
        finally:
            self._linking = ours

    def _shares_fate(self, step: StepPlan, visit: Visit) -> bool:
        """An error from outside is that of the step as it was written and bounded; any other fate is of any step."""
        report = visit.report
        if report.fate != "failed":
            return True
        code = "" if report.result.error is None else report.result.error.code
        if code == "inputs_invalid":
            return False
        is_own = step.index in report.pairing.unchanged or step.index in self.scene.edition.asking
        return is_own and not (code == "timeout" and self._more_time(report))

    def _more_time(self, report: Report) -> Differing:
        was, would_be = report.pairing.program.timeouts[report.task.segment], self.task.deadline_s
        if was is None or (would_be is not None and would_be <= was):
            return SAME
        return Differing((Field(place="policy.timeout_s", was=was, would_be=would_be),))

    # --- steps that ask

    def _question(self, step: StepPlan, inputs: Sequence[Value], state: RunState) -> Question:
        return question_of(self._plan, step, inputs, state, self.services)

    def _compared(self, step: StepPlan, visit: Visit, question: Question, state: RunState) -> Comparison:
        old = visit.report.pairing.old
        was = self._then(visit, state, lambda *seen: question_of(old, *seen, self.services))
        if isinstance(was, StepFailed):
            was = Question(question.type, question.needs, failure=was)
        if was.type != question.type and visit.kind != "waits" and not _asks_or_is_function(visit):
            return Comparison(
                False, (Field(place="type", was=old.steps[visit.step].type, would_be=step.type),)
            )
        return compared(was, question)

    def _answer(
        self, step: StepPlan, inputs: Sequence[Value], state: RunState, visit: Visit | None
    ) -> Outcome:
        scene = self.scene
        if step.index in scene.edition.absent:
            scene.trying.findings.not_run[scene.edition.python[step.index]] = None
        question, comparison = None, _HOLDS
        if visit is None or self.exact is None or step.index not in visit.report.pairing.alike:
            question = self._question(step, inputs, state)
            visit = visit or self._by_question(step, question, state)
            if visit is None:
                return self._unanswered(step, inputs, state, question)
            comparison = self._compared(step, visit, question, state)
        if comparison.fields:
            self.waits_otherwise = True
            kind: Kind = "other_result" if question is not None and question.failure else "asks_otherwise"
            self.tell(kind, step, Differing(comparison.fields, comparison.more))
        if question is not None and not comparison.answer_holds:
            if question.needs == "signal" and any(
                each.place in ("name", "type") for each in comparison.fields
            ):
                scene.unasked.add((scene.names[step.index], self.task.path))
            if question.failure is None and question.needs == "time":
                return self._waits(step, inputs, state)
            return question.failure or self._given(step, "it asks otherwise than it did")
        if step.type == "http" and self._plan.level == 1:
            state.http_calls += 1
        return self._answered(step, inputs, state, visit)

    def _answered(self, step: StepPlan, inputs: Sequence[Value], state: RunState, visit: Visit) -> Outcome:
        report = visit.report
        if visit.kind == "unknown":
            if visit.is_fated and self._shares_fate(step, visit):
                self._stop("as it was then", visit)
            if later := [each for each in self._left(step) if each.kind != "unknown" and not visit.is_fated]:
                return self._answered(step, inputs, state, later[0])
            if not visit.is_fated and self.exact is not None:
                self._stop("as it was then", report.visits[-1])
            self.tell("asks_otherwise", step, self._more_time(report), "has got no answer then")
            return self._given(step, "it has got no answer then")
        if visit.kind == "waits" and not self.waits_otherwise:
            self.as_recorded = visit
            return Suspend("timer")  # the recorded wait takes its place
        if step.effect == "wait" and visit.kind != "failed":
            return self._waits(step, inputs, state)
        limit_s, took_s = self.task.deadline_s, report.result.timings.get(visit.step, (0, 0))[1] / 1e6
        was_s = report.pairing.program.timeouts[report.task.segment]
        if limit_s is not None and took_s > limit_s and (was_s is None or limit_s < was_s):
            field = Field(place="policy.timeout_s", was=was_s, would_be=limit_s)
            self.tell("other_result", step, Differing((field,)), f"would time out: it took {took_s:g} s")
            return StepFailed(f"the step did not end within {limit_s:g} s", code="timeout")
        return self._taken(step, visit, recorded(visit), state)

    def _left(self, step: StepPlan) -> Sequence[Visit]:
        return self.scene.past.visits.get((self.scene.names[step.index], self.task.path), ())

    def _waits(self, step: StepPlan, inputs: Sequence[Value], state: RunState) -> Outcome:
        """By its own words."""
        assert step.step_type is not None
        assert step.step_type.wait is not None
        try:
            suspend = step.step_type.wait(step.step, inputs, state, self.services)
        except StepFailed as failure:
            return failure
        if suspend is not None:
            self.waits_otherwise = True
            return suspend
        visit = self.visits[step.index]
        if visit is not None and visit.kind == "waits":
            del self.visits[step.index]
        return self._compute(step, inputs, state, self.meet(step))

    def _unanswered(
        self, step: StepPlan, inputs: Sequence[Value], state: RunState, question: Question
    ) -> Outcome:
        if self._is_beyond():
            self._stop("the execution has not come so far")
        if question.failure is not None:
            self.tell("other_result", step, text=f"would fail: {question.failure.text}")
            return question.failure
        visits = [each for each in self._left(step) if each.kind != "skipped"]
        text = "would ask, and did not"
        if visits:
            text = "has got no answer then" if visits[-1].kind == "unknown" else "would be tried once more"
        self.tell("asks_anew", step, text=text)
        if question.needs == "time":
            return self._waits(step, inputs, state)
        return self._given(step, "the recording has no answer for it")

    def _by_question(self, step: StepPlan, question: Question, state: RunState) -> Visit | None:
        """Of a step that is renamed and has moved: one that is gone has asked the same."""
        scene, path = self.scene, self.task.path
        if step.id in scene.pairing.pairs.old_ids or scene.names[step.index] != step.id:
            return None
        for name in scene.pairing.names:
            visit = scene.past.peek((name, path)) if name[:1] == GONE and name not in scene.numbers else None
            if visit is not None and visit.kind != "skipped":
                self._moment = visit.moment
                if self._compared(step, visit, question, state).answer_holds:
                    scene.rename(step.index, name)
                    del self.visits[step.index]
                    return self.meet(step)
        return None

    def _given(self, step: StepPlan, why: str) -> Value:
        """Somebody's answer; else its branch ends here."""
        given = {each.path: each.value for each in self.scene.trying.change.answers if each.step == step.id}
        answer = given.get(self.task.path, given.get(None))
        if answer is None:
            self._stop(f"the replay ends here: {why}")
        self.scene.trying.findings.answered[step.id] = None
        return codec.decode(answer)


def _unlike(visit: Visit, was: Outcome, got: Outcome) -> Differing:
    return unlike(was, got, visit.report.pairing.wording)


def _encoded(outcome: Outcome) -> bytes | None:
    return None if isinstance(outcome, StepFailed | Suspend) else codec.encode(outcome)


def _asks_or_is_function(visit: Visit) -> bool:
    old = visit.report.pairing.old
    return old.steps[visit.step].effect != "pure" or bool(python_name(old.steps[visit.step].step, old.level))
