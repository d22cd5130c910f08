"""The `attach` mode: editor breakpoints are set in a cluster, and each paused step is shown as a thread."""

from __future__ import annotations

import asyncio
import time
from dataclasses import dataclass
from itertools import count
from typing import Final

import click

from cli.common.consent import CONSENT_REQUIRED
from cli.debugging.dap import arguments as a
from cli.debugging.dap import documents
from cli.debugging.dap.adapter_defaults import AdapterDefaults
from cli.debugging.dap.editor import (
    DapRequest,
    DapRequestError,
    EditorConnection,
    Handler,
    is_same_file,
    path_of,
    stopped_event_body,
)
from cli.debugging.dap.failures import describe_error
from cli.debugging.dap.framing import Message
from cli.debugging.dap.leases import BreakpointLeases, BreakpointSpec, lease_s_max
from cli.debugging.dap.paused_step import LiveFrame, PausedStepThread
from cli.debugging.dap.variables import RESULT_SCOPE, IdRegistry, VariablePath, VariablePresenter, part_named
from cli.debugging.time_travel.formatting import escape_unprintable
from node.language.values import to_json
from thaiyyal.api.debugging.breakpoints import PausedStep
from thaiyyal.client import ApiError, ApprovalRequired, Client, RetrySettings

POLL_INTERVAL_S: Final = 0.5
_RETRY: Final = RetrySettings(total_max_s=12.0, delay_max_s=1.0, response_timeout_s=12.0)
"""Retries long enough to outlast an election, but leaves time for another try before a breakpoint expires."""
_UNSUPPORTED: Final = {"supportsStepBack": False, "supportsRestartRequest": False}


@dataclass(slots=True)
class _EditorBreakpoint:
    """A breakpoint in the editor. `spec` is None if it is not on a step."""

    id: int
    spec: BreakpointSpec | None
    place: Message
    problem: str = ""
    reported: Message | None = None


class AttachMode:
    """A `DebugMode` for live executions. The lock must be held to query or change the cluster's paused steps."""

    def __init__(self, editor: EditorConnection, defaults: AdapterDefaults) -> None:
        self._editor, self._defaults = editor, defaults
        self._client: Client | None = None
        self._watch_task: asyncio.Task[None] | None = None
        self._lock = asyncio.Lock()
        self._breakpoints: list[_EditorBreakpoint] = []
        self._ids = count(1)
        self._threads: dict[int, PausedStepThread] = {}
        self._frames, self._presenter = IdRegistry[tuple[int, LiveFrame]]("frame"), VariablePresenter()
        self._problems: dict[BreakpointSpec, str] = {}  # condition errors already reported
        self._is_configured = False

    async def start(self, request: DapRequest) -> None:
        """Connect to the cluster and start polling its breakpoints."""
        config = self._defaults.configuration(request, a.AttachArguments)
        if not config.workflow:
            raise DapRequestError("attach: set `workflow` to the file in which you set breakpoints")
        self._path = path_of(config.workflow)
        self._document = documents.from_file(self._editor, self._path)
        self._workflow_id = config.workflow_id or self._document.workflow_id
        if not self._workflow_id:
            raise DapRequestError(
                f"{self._path.name} has no `workflow_id`: set `workflowId` to its registered id"
            )
        client = self._client = self._defaults.client(config, _RETRY)
        self._leases = BreakpointLeases(client.breakpoints, self._workflow_id, config.most, time.monotonic)
        try:
            await client.get_workflow(self._workflow_id)
        except ApiError as error:
            if error.code != "not_found":
                raise
            raise DapRequestError(
                f"{error.detail}: set `workflowId` to an id from `thaiyyal-node workflows list`"
            ) from None
        await client.breakpoints.list(workflow_id=self._workflow_id)
        self._watch_task = asyncio.create_task(self._watch(), name="dap-breakpoints")
        self._editor.event("capabilities", capabilities=_UNSUPPORTED)
        request.succeed()
        self._editor.write_console(
            f"breakpoints in {self._path.name} pause live executions of {self._workflow_id} in the cluster"
        )
        self._editor.event("initialized")

    def handler(self, command: str) -> Handler | None:
        handlers: dict[str, Handler] = {
            "setBreakpoints": self._set_breakpoints,
            "setExceptionBreakpoints": self._set_filters,
            "configurationDone": self._configured,
            "threads": self._list_threads,
            "stackTrace": self._stack_trace,
            "scopes": self._scopes,
            "variables": self._variables,
            "evaluate": self._evaluate,
            "setVariable": self._set_variable,
            "continue": self._continue,
        }
        is_move = command in ("next", "stepIn", "stepOut", "stepBack", "reverseContinue", "pause")
        return self._move if is_move else handlers.get(command)

    def interrupt(self) -> None:
        """Do nothing: only breakpoints can pause a live execution."""

    async def close(self) -> None:
        """Stop polling and remove the session's breakpoints from the cluster."""
        if self._watch_task is not None:
            self._watch_task.cancel()
            await asyncio.wait([self._watch_task])
        if self._client is not None:
            if await self._leases.close():
                self._editor.write_console(
                    f"the cluster is not responding: the breakpoints expire within {lease_s_max:.0f} s"
                )
            await self._client.close()

    # ---- breakpoints

    async def _set_breakpoints(self, request: DapRequest) -> None:
        arguments = request.arguments(a.SetBreakpointsArguments)
        if not arguments.source.path or not is_same_file(path_of(arguments.source.path), self._path):
            other = {"verified": False, "message": f"this session pauses only steps of {self._path.name}"}
            request.succeed(breakpoints=[other] * len(arguments.requested))
            return
        try:
            self._document = (
                documents.from_file(self._editor, self._path) if arguments.requested else self._document
            )
            entries = [self._resolve_breakpoint(requested) for requested in arguments.requested]
        except (DapRequestError, click.ClickException) as error:
            entries = [
                _EditorBreakpoint(next(self._ids), None, {"line": each.line}, str(error))
                for each in arguments.requested
            ]
        async with self._lock:
            self._breakpoints = entries
            await self._leases.set_desired(
                dict.fromkeys(entry.spec for entry in entries if entry.spec is not None)
            )
            for entry in entries:
                entry.reported = self._state(entry)
            request.succeed(breakpoints=[entry.reported for entry in entries])

    def _resolve_breakpoint(self, requested: a.SourceBreakpoint) -> _EditorBreakpoint:
        try:
            step = self._document.step_of(self._editor, requested)
        except DapRequestError as error:
            return _EditorBreakpoint(next(self._ids), None, {"line": requested.line}, str(error))
        spec = step, (requested.condition or "").strip()
        return _EditorBreakpoint(next(self._ids), spec, self._document.position(self._editor, step))

    def _state(self, entry: _EditorBreakpoint) -> Message:
        problem = entry.problem if entry.spec is None else self._leases.leases[entry.spec].refusal
        return {"id": entry.id, "verified": not problem, **entry.place} | (
            {"message": problem} if problem else {}
        )

    async def _set_filters(self, request: DapRequest) -> None:
        none = {"verified": False, "message": "this breakpoint works only in a replay"}
        request.succeed(breakpoints=[none] * len(request.arguments(a.SetFiltersArguments).filters))

    async def _configured(self, request: DapRequest) -> None:
        self._is_configured = True
        request.succeed()

    async def _watch(self) -> None:
        """Poll the cluster. Threads remain while it is unreachable, because paused steps are durable."""
        failure = ""
        while True:
            await asyncio.sleep(POLL_INTERVAL_S)
            async with self._lock:
                try:
                    held = await self._leases.renew()
                except Exception as error:
                    if not failure:
                        failure = describe_error(error)
                        self._editor.write_console(
                            f"retrying the request to the cluster: {failure}", "important"
                        )
                else:
                    if failure:
                        self._editor.write_console("the cluster is responding again")
                    failure = ""
                    if self._is_configured:
                        self._sync_threads(held)
                self._report_changes()

    def _report_changes(self) -> None:
        for entry in self._breakpoints:
            if (state := self._state(entry)) != entry.reported:
                entry.reported = state
                self._editor.event("breakpoint", reason="changed", breakpoint=state)
        problems = {spec: lease.problem for spec, lease in self._leases.leases.items() if lease.problem}
        for (step, _), problem in problems.items() - self._problems.items():
            where = self._document.location(self._editor, step)
            self._editor.write_console(
                f"the condition at {step} failed, so it does not pause: {problem}", **where
            )
        self._problems = problems

    # ---- threads

    def _sync_threads(self, held: dict[PausedStep, list[BreakpointSpec]]) -> None:
        assert self._client is not None
        for id, paused in list(self._threads.items()):
            if held.pop(paused.held, None) is None:
                lost = "" if paused.edited is None else ", without the input that was changed here"
                if paused.change_request:
                    lost = f"; `thaiyyal-node approvals show {paused.change_request}` shows whether it was approved"
                self._editor.write_console(f"{_name(paused)} is no longer paused{lost}")
                self._end(id)
        for each, by in held.items():
            id, paused = next(self._ids), PausedStepThread(self._client, each, self._workflow_id)
            hit = [entry.id for entry in self._breakpoints if entry.spec in by]
            has_other_threads = bool(self._threads)  # the user may be inspecting another thread
            self._threads[id] = paused
            self._editor.event("thread", reason="started", threadId=id)
            body = stopped_event_body(
                "breakpoint", id, f"held before {paused.top.name}", hitBreakpointIds=hit
            )
            self._editor.event(
                "stopped", **body, allThreadsStopped=False, preserveFocusHint=has_other_threads
            )

    def _end(self, thread: int) -> None:
        del self._threads[thread]
        self._editor.event("continued", threadId=thread, allThreadsContinued=False)
        self._editor.event("thread", reason="exited", threadId=thread)

    def _paused_step(self, thread: int) -> PausedStepThread:
        if thread not in self._threads:
            raise DapRequestError("that step is no longer paused")
        return self._threads[thread]

    def _frame(self, id: int) -> tuple[PausedStepThread, LiveFrame]:
        thread, live_frame = self._frames.lookup(id)
        return self._paused_step(thread), live_frame

    async def _list_threads(self, request: DapRequest) -> None:
        request.succeed(
            threads=[
                {"id": id, "name": escape_unprintable(_name(paused))} for id, paused in self._threads.items()
            ]
        )

    async def _stack_trace(self, request: DapRequest) -> None:
        arguments = request.arguments(a.StackTraceArguments)
        frames = [
            {
                "id": self._frames.id_for((arguments.thread_id, live_frame)),
                "name": escape_unprintable(live_frame.name),
                **self._where(live_frame),
            }
            for live_frame in await self._paused_step(arguments.thread_id).frames()
        ]
        request.succeed(
            stackFrames=frames[arguments.start_frame :][: arguments.levels or None], totalFrames=len(frames)
        )

    def _where(self, live_frame: LiveFrame) -> Message:
        is_own = live_frame.workflow_id == self._workflow_id
        return self._document.location(self._editor, live_frame.step) if is_own else documents.no_location()

    async def _scopes(self, request: DapRequest) -> None:
        frame = request.arguments(a.FrameArguments).frame_id
        paused, live_frame = self._frame(frame)
        request.succeed(scopes=self._presenter.scopes(frame, await paused.scopes(live_frame)))

    async def _variables(self, request: DapRequest) -> None:
        arguments = request.arguments(a.VariablesArguments)
        variable = self._presenter.paths.lookup(arguments.variables_reference)
        paused, live_frame = self._frame(variable.frame)
        request.succeed(
            variables=self._presenter.page(variable, await paused.value(live_frame, variable), arguments)
        )

    async def _evaluate(self, request: DapRequest) -> None:
        arguments = request.arguments(a.EvaluateArguments)
        if not arguments.frame_id and len(self._threads) != 1:
            raise DapRequestError(
                "choose a paused step in the call stack" if self._threads else "no step is paused"
            )
        frame = arguments.frame_id or next(
            self._frames.id_for((id, paused.top)) for id, paused in self._threads.items()
        )
        paused, live_frame = self._frame(frame)
        value = await paused.value(live_frame, VariablePath(frame, RESULT_SCOPE, (arguments.expression,)))
        request.succeed(
            **self._presenter.evaluation_body(frame, arguments.expression, value, arguments.context)
        )

    async def _set_variable(self, request: DapRequest) -> None:
        arguments = request.arguments(a.SetVariableArguments)
        parent = self._presenter.paths.lookup(arguments.variables_reference)
        paused, live_frame = self._frame(parent.frame)
        variable = parent.child(part_named(await paused.value(live_frame, parent), arguments.name))
        request.succeed(
            **self._presenter.describe(
                variable, await paused.edit_input(live_frame, variable, arguments.value)
            )
        )
        self._editor.write_console(f"{_name(paused)} gets the changed input when it is continued")

    async def _continue(self, request: DapRequest) -> None:
        """Resume a step. If the cluster rejects an edited input, the edit is dropped and the step stays paused."""
        assert self._client is not None
        thread = request.arguments(a.ThreadArguments).thread_id
        async with self._lock:
            paused = self._paused_step(thread)
            held, given = paused.held, {} if paused.edited is None else {"input": to_json(paused.edited[0])}
            try:
                await self._client.breakpoints.resume(
                    held.execution_id, step=held.step, path=held.path, **given
                )
            except ApprovalRequired as waiting:
                paused.change_request = waiting.request
                request.fail(
                    f"{describe_error(waiting)}. The step continues when {waiting.request} is approved."
                )
            except ApiError as error:
                if not given or error.status not in (409, 413, 422):
                    raise
                paused.edited = None
                text = f"{describe_error(error)} The step stays paused, with its previous input."
                if error.code == CONSENT_REQUIRED:  # The protocol cannot ask for a confirmation.
                    command = f"thaiyyal-node debug breakpoints continue {held.execution_id} {held.step}"
                    text += f" To edit it anyway, run `{command} --input JSON --yes`."
                request.fail(text)
            else:
                request.succeed(allThreadsContinued=False)
                self._end(thread)
                return
            self._editor.event(
                "stopped", **stopped_event_body("breakpoint", thread, f"held before {paused.top.name}")
            )

    async def _move(self, request: DapRequest) -> None:
        raise DapRequestError(
            "a live execution stops only at breakpoints: set another and continue, or `launch` a replay of it"
        )


def _name(paused: PausedStepThread) -> str:
    return f"{paused.top.name} of {paused.held.execution_id}"
