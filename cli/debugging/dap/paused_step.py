"""Presents a step that is paused in a cluster as a thread. Frames and values are fetched on demand."""

from __future__ import annotations

import json
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any, Final, NamedTuple

from cli.debugging.dap.editor import DapRequestError
from cli.debugging.dap.variables import (
    RESULT_SCOPE,
    STEP_SCOPE,
    VariablePath,
    parse_literal,
    value_at_path,
    with_part,
)
from cli.debugging.time_travel.formatting import format_step
from cli.debugging.time_travel.navigation import starter_of
from node.features.debugging.recordings.evaluation import compile_request_expression, evaluate_in_scope
from node.features.debugging.recordings.ledger import is_handler
from node.language.steps.base import RunState, Services
from node.language.v2.steps.expression_steps import scope_of
from node.language.values import Value, from_json
from thaiyyal import files
from thaiyyal.api.debugging.breakpoints import PausedStep
from thaiyyal.api.debugging.time_travel import ExecutionSnapshot
from thaiyyal.client import ApiError, Client

frames_max: Final = 32


class LiveFrame(NamedTuple):
    """A stack frame: one step of an execution in one round."""

    execution: str
    step: str
    path: tuple[int, ...]
    name: str
    workflow_id: str


class PausedStepThread:
    """A paused step and its edited input. The edit is sent to the cluster when the step resumes."""

    def __init__(self, client: Client, held: PausedStep, workflow_id: str) -> None:
        self.held = held
        self.edited: tuple[Value] | None = None
        self.change_request = ""  # The ID of the request that must be approved before the step continues.
        self.top = LiveFrame(
            held.execution_id, held.step, held.path, format_step(held.step, held.path), workflow_id
        )
        self._client = client
        self._frames: list[LiveFrame] = []
        self._states: dict[tuple[str, str, tuple[int, ...]], ExecutionSnapshot] = {}
        self._scopes: dict[LiveFrame, dict[str, Mapping[str, Value]]] = {}
        self._results: dict[tuple[LiveFrame, str], Value] = {}
        self._state: RunState | None = None

    async def frames(self) -> list[LiveFrame]:
        """Return the frames of the step, its enclosing loops and its parents, as far as they are readable."""
        if not self._frames:
            frames = [self.top]
            try:
                while len(frames) < frames_max and (outer := await self._outer_frame(frames[-1])) is not None:
                    frames.append(outer)
            except ApiError:
                pass  # the error is shown when its variables are requested
            self._frames = frames
        return self._frames

    async def scopes(self, frame: LiveFrame) -> dict[str, Mapping[str, Value]]:
        """Return the same scopes as in a replay. Raises client errors."""
        if frame not in self._scopes:
            snapshot = await self._state_at(frame)
            got = {} if snapshot.step_values is None else snapshot.step_values.inputs
            own = {"input": await self._client.fetch(got["input"])} if "input" in got else {}
            own |= {"item": snapshot.item, "index": frame.path[-1]} if frame.path else {}
            found = {
                STEP_SCOPE: own,
                "node": snapshot.execution.node_results,
                "inputs": snapshot.inputs,
                "variables": snapshot.variables,
            }
            self._scopes[frame] = {
                name: {field: _value_of(value) for field, value in values.items()}
                for name, values in found.items()
                if isinstance(values, Mapping)
            }
        scopes = self._scopes[frame]
        if frame == self.top and self.edited is not None:
            return scopes | {STEP_SCOPE: {**scopes[STEP_SCOPE], "input": self.edited[0]}}
        return scopes

    async def value(self, frame: LiveFrame, variable: VariablePath) -> Value:
        """Return a variable's value. Raises `DapRequestError` or client errors."""
        if variable.scope != RESULT_SCOPE:
            return value_at_path((await self.scopes(frame)).get(variable.scope, {}), variable.parts)
        key = frame, str(variable.parts[0])
        if len(variable.parts) == 1 or key not in self._results:
            self._results = {key: await self.evaluate(*key)}
        return value_at_path(self._results[key], variable.parts[1:])

    async def evaluate(self, frame: LiveFrame, expression: str) -> Value:
        """Evaluate an expression in the cluster, or locally once the input has been edited."""
        if frame != self.top or self.edited is None:
            snapshot = await self._state_at(frame)
            found = await self._client.evaluate(
                frame.execution, expression, at=snapshot.at, path=frame.path or None, step=frame.step
            )
            return await self._fetch_value(found.value)
        self._state = self._state or await self._fetch_run_state()
        services = Services(now=lambda: datetime.now(UTC))
        return evaluate_in_scope(
            compile_request_expression(expression), scope_of([*self.edited], self._state, services)
        )

    async def edit_input(self, frame: LiveFrame, variable: VariablePath, text: str) -> Value:
        """Set the input, or part of it, to JSON or to an expression's value, and return the new value.

        Raises `DapRequestError` or client errors.
        """
        if frame != self.top or variable.scope != STEP_SCOPE or variable.parts[0] != "input":
            raise DapRequestError("in a live execution, only the `input` of the paused step can be changed")
        given = parse_literal(text)
        uses_old_values = given is None or (variable.parts[1:] and self.edited is None)
        if uses_old_values and (await self._state_at(frame)).raw.get("masked"):
            raise DapRequestError(
                "part of this value is masked, and the masks would be sent: set `input` as a whole, in JSON"
            )
        [value] = given or [await self.evaluate(frame, text)]
        self.edited = (with_part((await self.scopes(frame))[STEP_SCOPE]["input"], variable.parts[1:], value),)
        return value

    async def _fetch_value(self, given: Any) -> Value:
        """Fetch the large values that a response only references."""
        return _value_of(await self._client.fetch(given))

    async def _fetch_run_state(self) -> RunState:
        snapshot, state = await self._state_at(self.top), RunState(self.top.execution)
        state.results = await self._fetch_value(dict(snapshot.execution.node_results))
        state.variables = await self._fetch_value(dict(snapshot.variables))
        state.inputs = await self._fetch_value(snapshot.inputs if isinstance(snapshot.inputs, dict) else {})
        context = (snapshot.raw.get("state") or {}).get("context")
        state.context = await self._fetch_value(context) or dict(state.inputs)
        if self.top.path:
            item, index = await self._fetch_value(snapshot.item), _value_of(self.top.path[-1])
            state.loop = {"item": item, "index": index, "outer": None}
        return state

    async def _state_at(self, frame: LiveFrame) -> ExecutionSnapshot:
        key = frame.execution, frame.step, frame.path
        if key not in self._states:
            self._states[key] = await self._client.at(
                frame.execution, path=frame.path or None, step=frame.step
            )
        return self._states[key]

    async def _outer_frame(self, frame: LiveFrame) -> LiveFrame | None:
        snapshot = await self._state_at(frame)
        if frame.path:
            rounds = [each for each in snapshot.iterations if each.path == frame.path]
            loop = min(rounds, key=lambda each: each.status != "running", default=None)
            if loop is None:
                return None
            if not is_handler(loop.step):  # No step encloses a compensation or the finally steps.
                name = f"{format_step(loop.step, frame.path[:-1])}: round {frame.path[-1]}"
                return frame._replace(step=loop.step, path=frame.path[:-1], name=name)
        parent = snapshot.execution.parent
        starter = None if parent is None else starter_of(await self._client.history(parent), frame.execution)
        if parent is None or starter is None or starter.step is None:
            return None
        name = f"{format_step(starter.step, starter.path)}: {frame.workflow_id} {frame.execution}"
        return LiveFrame(
            parent, starter.step, starter.path, name, (await self._client.get(parent)).workflow_id
        )


def _value_of(given: Any) -> Value:
    """Convert a client value, in which files are bytes, to a workflow value."""
    return from_json(json.loads(files.to_json(given)))
