"""Tracks the debugger's position in an execution, and runs commands against a node or bundle.

A command that fails or is interrupted leaves the position unchanged.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from cli.debugging.time_travel import formatting, navigation
from cli.debugging.time_travel.command_parser import (
    DebugCommandError,
    ExpressionCommand,
    GotoCommand,
    IntoCommand,
    MoveCommand,
    ShowCommand,
    StepTarget,
)
from cli.debugging.time_travel.data_source import TimeTravelSource
from cli.debugging.time_travel.navigation import DebuggerPosition
from thaiyyal.api.debugging.time_travel import EvaluationScope, ExecutionSnapshot
from thaiyyal.client import Client, Event


class DebugReply(NamedTuple):
    """A command's output, as text lines and as a JSON document."""

    lines: list[str]
    document: Mapping[str, Any]


class Stepper:
    """Owns the position, the return stack for rounds and children, and the cached histories."""

    def __init__(self, position: DebuggerPosition, state: ExecutionSnapshot) -> None:
        self.position = replace(position, execution=state.execution.id, at=state.at)
        self.state = state
        self.width: int | None = None
        self._initial_execution = state.execution.id
        self._return_stack: list[DebuggerPosition] = []
        self._histories: dict[str, list[Event]] = {}

    @property
    def prompt(self) -> str:
        """The prompt, such as `31> `. It also names an entered round or another execution."""
        execution, within = self.state.execution, self.position.within
        words = (
            [execution.workflow_id or execution.id[-6:]] if execution.id != self._initial_execution else []
        )
        words += [] if within is None else [formatting.format_step(within.step, within.path)]
        return formatting.escape_unprintable(" ".join([*words, f"{self.state.at}> "]))

    @property
    def steps(self) -> list[str]:
        """The step IDs that are known without a request."""
        from_history = navigation.steps_in(self._histories.get(self.position.execution, ()))
        return [step.id for step in self.state.execution.steps or ()] + from_history

    async def heading(self, source: TimeTravelSource) -> list[str]:
        """Return the heading for the execution's latest state."""
        return formatting.heading(await source.get(self.position.execution), self.state)

    async def execute(
        self,
        source: TimeTravelSource,
        command: MoveCommand | GotoCommand | IntoCommand | ShowCommand | ExpressionCommand,
    ) -> DebugReply:
        """Run a command. Raises `DebugCommandError` or `ClientError`."""
        match command:
            case MoveCommand(by):
                return await self._move(source, by)
            case GotoCommand(target):
                return await self._goto(source, target)
            case IntoCommand(target):
                return await self._into(source, target)
            case ShowCommand(target):
                return await self._show(source, target)
            case ExpressionCommand("first", expression):
                return await self._first(source, expression)
            case ExpressionCommand("origin", expression):
                origin = await source.lineage(self.position.execution, expression, **self._where())
                return DebugReply(formatting.lineage_lines(origin, self.width), origin.raw)
        found = await source.evaluate(self.position.execution, command.expression, **self._where())
        whole = command.what == "print"
        return DebugReply(
            formatting.value_lines(found.value)
            if whole
            else [formatting.one_line_value(found.value, self.width)],
            found.raw,
        )

    async def out(self, source: TimeTravelSource) -> DebugReply:
        """Return to where `into` was used, or else move to the enclosing loop or parent execution."""
        if self._return_stack:
            return await self._set_position(source, self._return_stack[-1], self._return_stack[:-1])
        if self.state.path:
            events = await self._events(source)
            if formatting.is_code_workflow(self.state):  # The calls of a function are not in a loop.
                return await self._set_position(
                    source, DebuggerPosition(self.position.execution, self.state.at, ()), []
                )
            round = navigation.enclosing_loop(events, self.state.path, self.state.at)
            if (end := navigation.end_of_loop(events, round)) is not None:
                return await self._set_position(
                    source, DebuggerPosition(self.position.execution, end.seq), []
                )
            return await self._set_position(
                source, DebuggerPosition(self.position.execution, self.state.at, round.path[:-1]), []
            )
        parent = self.state.execution.parent
        if parent is None:
            raise DebugCommandError("you are not inside a loop iteration or a child execution")
        starter = navigation.starter_of(await self._history(source, parent), self.position.execution)
        return await self._set_position(
            source, DebuggerPosition(parent, None if starter is None else starter.seq), []
        )

    async def locals(self, client: Client) -> DebugReply:
        """Return the stacks of a workflow function at this event."""
        stack = await client.stack(self.position.execution, self.state.at)
        if stack.problem:
            raise DebugCommandError(f"no local variables can be shown: {stack.problem}")
        return DebugReply(formatting.stack_lines(stack, self.width), stack.raw)

    async def _move(self, source: TimeTravelSource, by: int) -> DebugReply:
        here, at = self.position, self.state.at
        if here.within is not None:
            to = navigation.move_within_round(await self._events(source), here.within, at, by)
            return await self._set_position(
                source, DebuggerPosition(here.execution, to, within=here.within), self._return_stack
            )
        reach = self.state if at + by <= self.state.last_event else await source.at(here.execution)
        to = max(1, min(at + by, reach.last_event))
        if to != at:
            return await self._go(source, DebuggerPosition(here.execution, to))
        if by < 0:
            raise DebugCommandError("this is the first event")
        if reach.last_event < reach.events:
            raise DebugCommandError(formatting.recording_limit_text(reach.last_event, reach.exact_until))
        raise DebugCommandError(f"this is the last event{'' if reach.execution.is_terminal else ' so far'}")

    async def _goto(self, source: TimeTravelSource, target: int | StepTarget | None) -> DebugReply:
        if not isinstance(target, StepTarget):
            if target == 0:
                raise DebugCommandError("event numbers start at 1")
            return await self._go(source, DebuggerPosition(self.position.execution, target))
        events = await self._events(source)
        step = navigation.resolve_step(events, target, self.state.path)
        if own := navigation.events_of(events, step):
            return await self._go(source, DebuggerPosition(self.position.execution, own[-1].seq))
        summed = navigation.loop_summary_event(events, step.step)
        assert summed is not None
        return await self._go(
            source,
            DebuggerPosition(
                self.position.execution,
                navigation.event_with_all_rounds(events, summed),
                step.path,
                step.step,
            ),
        )

    async def _into(self, source: TimeTravelSource, target: int | StepTarget | None) -> DebugReply:
        events, event, at = await self._events(source), self.state.event, self.state.at
        step = StepTarget(self.position.step or event.step or "", self.state.path)
        if isinstance(target, int):
            if navigation.is_loop(events, step):
                return await self._into_round(source, events, StepTarget(step.step, (*step.path, target)))
            if not step.path:
                raise DebugCommandError(
                    f"there is no loop at this event: name it, as in `into STEP[{target}]`"
                )
            return await self._into_round(
                source, events, navigation.enclosing_loop(events, (*step.path[:-1], target), at)
            )
        if target is not None:
            if target.path and navigation.is_loop(events, StepTarget(target.step, target.path[:-1])):
                return await self._into_round(source, events, target)
            step = navigation.resolve_step(events, target, self.state.path)
        child = navigation.child_of(events, step, at) or self._child_here(step)
        if child is not None:
            return await self._set_position(
                source, DebuggerPosition(child), [*self._return_stack, self.position]
            )
        if navigation.is_loop(events, step):
            return await self._into_round(source, events, StepTarget(step.step, (*step.path, 0)))
        own = navigation.events_of(events, step)
        if step.path and own and not formatting.is_code_workflow(self.state):
            round = navigation.enclosing_loop(events, step.path, own[0].seq)
            if round != self.position.within:
                inside = DebuggerPosition(
                    self.position.execution, at if target is None else own[0].seq, within=round
                )
                return await self._set_position(source, inside, [*self._return_stack, self.position])
        what = formatting.format_step(step.step, step.path) or "this event"
        raise DebugCommandError(f"{what} is not a loop and has no child execution: name one with `into STEP`")

    def _child_here(self, step: StepTarget) -> str | None:
        """Return the step's child from the current state, which also works in a summarized loop."""
        steps = self.state.execution.steps or ()
        return next((each.child for each in steps if StepTarget(each.id, each.path) == step), None)

    async def _into_round(
        self, source: TimeTravelSource, events: Sequence[Event], round: StepTarget
    ) -> DebugReply:
        if own := navigation.events_within(events, round):
            inside = DebuggerPosition(self.position.execution, own[0].seq, within=round)
        elif progress := navigation.last_progress(events, round):
            # the node knows whether there is such a round
            inside = DebuggerPosition(
                self.position.execution, navigation.event_with_all_rounds(events, progress), round.path
            )
        else:
            raise DebugCommandError(
                f"the loop {round.step} has not started iteration {formatting.format_step('', round.path)}"
            )
        within = self.position.within
        if (
            within is not None
            and round.path[: len(within.path)] != within.path
            and len(round.path) == len(within.path)
        ):
            # a sibling of the current round
            return await self._set_position(source, inside, self._return_stack)
        return await self._set_position(source, inside, [*self._return_stack, self.position])

    async def _show(self, source: TimeTravelSource, target: StepTarget | None) -> DebugReply:
        if target is None:
            return DebugReply(formatting.state_lines(self.state, self.width), self.state.raw)
        if (literal := formatting.format_step(target.step, target.path)) in self.steps:
            target = StepTarget(literal)  # its id has brackets
        path = target.path or self.position.path or None
        state = await source.at(self.position.execution, self.state.at, path=path, step=target.step)
        if state.step_values is None:
            raise DebugCommandError(
                f"{formatting.format_step(target.step, target.path)} has not started at this event"
            )
        return DebugReply(formatting.step_lines(state.step_values, self.width), state.raw["step_values"])

    async def _first(self, source: TimeTravelSource, expression: str) -> DebugReply:
        execution, within = self.position.execution, self.position.within
        where: EvaluationScope = {"path": self.position.path or None}
        if within is not None:
            where = {
                "path": within.path,
                "at": navigation.events_within(await self._events(source), within)[0].seq,
            }
        found = await source.evaluate(execution, expression, first=True, **where)
        if found.at is None:
            last, problem = found.raw.get("last_event", self.state.last_event), found.raw.get("problem")
            place = (
                "" if where["path"] is None else f" in iteration {formatting.format_step('', where['path'])}"
            )
            message = f"the condition is not true{place} at any event up to {last}" + (
                f": {problem}" if problem else ""
            )
            raise DebugCommandError("; ".join([message, *formatting.masked_lines(found.raw)]))
        is_own = found.event is not None and found.event.path == found.path
        reply = await self._go(source, DebuggerPosition(execution, found.at, None if is_own else found.path))
        masked = {"masked": found.raw["masked"]} if "masked" in found.raw else {}
        return DebugReply(reply.lines, {**reply.document, **masked})

    async def _go(self, source: TimeTravelSource, position: DebuggerPosition) -> DebugReply:
        """Move within this execution, leaving any entered rounds that do not contain the event."""
        here, return_stack = self.position, list(self._return_stack)
        while return_stack and return_stack[-1].execution == position.execution:
            if here.within is not None:
                own = navigation.events_within(await self._events(source), here.within)
                if any(event.seq == position.at for event in own):
                    return await self._set_position(
                        source, replace(position, within=here.within), return_stack
                    )
            here = return_stack.pop()
        return await self._set_position(source, position, return_stack)

    async def _set_position(
        self, source: TimeTravelSource, position: DebuggerPosition, return_stack: list[DebuggerPosition]
    ) -> DebugReply:
        seq = position.at
        state = await source.at(
            position.execution, "last" if seq is None else seq, path=position.path, step=position.step
        )
        lines = formatting.event_lines(state, self.width)
        if position.execution != self.position.execution:
            now = await source.get(position.execution)
            first, *others = formatting.heading(now, state)
            lines[:0] = [f"{first} · {now.id}", *others]
        self.position, self.state, self._return_stack = replace(position, at=state.at), state, return_stack
        return DebugReply(lines, state.raw)

    def _where(self) -> EvaluationScope:
        return {"at": self.state.at, "path": self.position.path, "step": self.position.step}

    async def _events(self, source: TimeTravelSource) -> list[Event]:
        """Return the events of this execution that can be shown."""
        events = await self._history(source, self.position.execution)
        is_whole = self.state.last_event == self.state.events
        return events if is_whole else events[: self.state.last_event]

    async def _history(self, source: TimeTravelSource, execution: str) -> list[Event]:
        """Return the history, always fetching new events: even a failed execution may have been retried."""
        events = self._histories.setdefault(execution, [])
        events += await source.history(execution, after=len(events))
        return events
