"""Evaluates breakpoint conditions in one task, and applies the values that users gave to paused steps.

A condition can use the same names as an expression of its step, except secrets and signed links. This also applies in
language version 1. Data that the condition's author may not read is removed before evaluation, so neither the result
nor an error can leak it.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from copy import copy
from dataclasses import replace
from typing import Final

import msgspec

from node.language import codec
from node.language.messages import Task, TaskBreakpoint, TaskBreakpoints, override_key
from node.language.plan import Plan, StepPlan
from node.language.runtime.redaction import NOTHING_HIDDEN, HiddenValues
from node.language.steps.base import RunState, Services
from node.language.v2.expressions.grammar import compile_expression
from node.language.v2.expressions.operators import kind_name
from node.language.v2.expressions.scope import ExpressionError, ExpressionScope, MissingValue
from node.language.v2.plan import ITEM
from node.language.v2.steps.expression_steps import scope_of
from node.language.values import Value

condition_work_max: Final = 200_000
"""The maximum number of elements and tokens for one evaluation of a breakpoint condition.

A condition that exceeds the limit does not pause the step.
"""
_PROBLEM_CHARS_MAX: Final = 400


class BreakpointEvaluator:
    """Evaluates the breakpoints of one task.

    The `task` attribute is the task as its steps should see it, without debugger data. The constructor raises
    `CodecError` if that data cannot be decoded.
    """

    def __init__(self, plan: Plan, task: Task, stops: TaskBreakpoints, services: Services) -> None:
        inputs = dict(task.inputs)
        self._plan, self._stops = plan, stops
        self._redactor, self._services = services.redactor, Services(now=services.now)
        self._edited = {step: codec.decode(inputs.pop(override_key(step))) for step in stops.edited}
        self.results: Final = {step: codec.decode(inputs.pop(override_key(step))) for step in stops.skipped}
        """The substitute results of skipped steps."""
        self._condition_results = {plan.steps[step].id: codec.decode(inputs.pop(step)) for step in stops.lent}
        self.condition_state: Final = task.state if stops.is_state_lent else None
        state = None if stops.is_state_lent else task.state
        self.task: Final = msgspec.structs.replace(task, inputs=inputs, state=state, stops=None)
        self.problems: tuple[tuple[str, str], ...] = ()

    def triggered_breakpoints(
        self, step: StepPlan, state: RunState, outputs: Mapping[int, bytes]
    ) -> list[str]:
        """Return the IDs of the breakpoints that pause the execution before the step.

        `outputs` holds the results of the steps that have already run in this task.
        """
        stops = [stop for stop in self._stops.before if stop.step == step.index]
        return [
            stop.id for stop in stops if not stop.when or self._is_condition_true(stop, step, state, outputs)
        ]

    def _is_condition_true(
        self, stop: TaskBreakpoint, step: StepPlan, state: RunState, outputs: Mapping[int, bytes]
    ) -> bool:
        hidden = NOTHING_HIDDEN if self._redactor is None else self._redactor.hidden(stop.classes)
        try:
            value = compile_expression(stop.when).evaluate(self._scope(step, state, outputs, hidden))
        except ExpressionError as error:
            problem = self._describe_error(error, hidden)
        except Exception as error:  # A broken condition must not fail the step.
            problem = f"the condition cannot be evaluated ({type(error).__name__})"
        else:
            if value is True or value is False:
                return value
            problem = f"a condition must return true or false, but this one returns {kind_name(value)}"
        text = problem[:_PROBLEM_CHARS_MAX].encode(errors="replace").decode()
        self.problems += ((stop.id, text),)
        return False

    def _describe_error(self, error: ExpressionError, hidden: HiddenValues) -> str:
        """Return an error message that is safe to store unencrypted. The original may quote a value."""
        if self._redactor is None or not self._redactor.is_encrypted:
            return str(error)
        what = "a name or a field is missing" if isinstance(error, MissingValue) else "it has no value"
        text = str(ExpressionError(what, error.position, error.text))
        if hidden != NOTHING_HIDDEN:
            return f"{text}; the condition cannot read classified values that its author may not see"
        return f"{text}; the values are encrypted, so use `thaiyyal-node debug inspect` for details"

    def _scope(
        self, step: StepPlan, state: RunState, outputs: Mapping[int, bytes], hidden: HiddenValues
    ) -> ExpressionScope:
        steps, visible = self._plan.steps, copy(state)
        visible.results = self._condition_results | state.results
        sources = self._sources(step, state.results)
        # Redact, as for all data that leaves the task.
        if self._redactor is not None and self._redactor.has_secrets:
            redacted = self._redactor.redacted_value
            visible.results |= {steps[at].id: codec.decode(redacted(value)) for at, value in outputs.items()}
            visible.decode(redacted(state.encode()))
        hidden_ids = {steps[at].id for at in hidden.steps} | ({ITEM} if hidden.item else set())
        visible.results = {id: value for id, value in visible.results.items() if id not in hidden_ids}
        visible.inputs = {name: value for name, value in state.inputs.items() if name not in hidden.inputs}
        is_input_hidden = bool(sources) and sources[0] in hidden_ids
        if self._starts_compensation(step):  # Its input combines all of its sources.
            is_input_hidden = not hidden_ids.isdisjoint(sources)
            inputs = [] if is_input_hidden else step.inputs_of(step.sources, visible.results) or []
        else:
            inputs = [] if is_input_hidden else [visible.results[source] for source in sources[:1]]
        scope = scope_of(inputs, visible, self._services)
        hidden_names = ["variables", "context"] if hidden.state else []
        if is_input_hidden:
            hidden_names += ["input"] if state.loop is not None else ["input", "item"]
        if hidden.item and state.loop is not None:
            hidden_names += ["item", "loop"]
        for name in hidden_names:
            del scope.names[name]
        scope.work_left = condition_work_max
        return scope

    def _starts_compensation(self, step: StepPlan) -> bool:
        firsts = [
            self._plan.segments[body.segments[0]] for body in self._plan.bodies if body.undoes is not None
        ]
        return any(segment.steps[0] == step.index for segment in firsts)

    def _sources(self, step: StepPlan, results: Mapping[str, Value]) -> list[str]:
        """Return the IDs of the steps whose results are this step's inputs, in order."""
        if self._plan.language_version == 1:
            return [source for source, _ in step.sources if source in results]
        return [edge[0] for edge in step.sources if step.inputs_of((edge,), results)]

    @contextmanager
    def apply_edited_input(self, step: StepPlan, state: RunState) -> Iterator[StepPlan]:
        """Temporarily replace the step's input with the edited value. No other step sees that value."""
        if step.index not in self._edited:
            yield step
            return
        value, results, loop = self._edited[step.index], state.results, state.loop
        source_index = self._stops.edited[step.index]
        source = ITEM if source_index < 0 else self._plan.steps[source_index].id
        inputs = [value if each == source else results[each] for each in self._sources(step, results)]
        before, results[source] = results[source], value
        if source == ITEM and loop is not None:
            state.loop = loop | {"item": value}
        try:
            yield replace(step, inputs_of=lambda *_: list(inputs))
        finally:
            results[source], state.loop = before, loop
