"""Runs one Python function at one stop of a replay under debugpy, in a process without network access.

The debugpy server speaks the protocol itself. It is given a Unix socket instead of a TCP connection, so no port is
opened.
"""

from __future__ import annotations

import asyncio
import dis
import functools
import inspect
import os
import socket
import sys
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from dataclasses import replace
from datetime import UTC, datetime
from importlib import import_module
from importlib.util import find_spec
from typing import Any, Final, NoReturn

import msgspec
from msgspec import Struct

from cli.debugging.dap.navigation import StopNavigator
from cli.debugging.dap.stop_inspector import ReplayOverlay, StopInspector
from cli.debugging.dap.stops import stops_of
from node.features.debugging.bundles.format.bundle import DebugBundle
from node.features.debugging.bundles.format.reader import BundleRecordingReader
from node.features.debugging.replay.attempt import ReplayAttempt
from node.features.debugging.replay.local_code import local_function, with_local_package
from node.features.debugging.replay.requests import replay_services
from node.language import codec
from node.language.errors import StepFailed
from node.language.loading.loader import load
from node.language.plan import Plan, compile_plan
from node.language.policies.node_labels import placeholder_step_types
from node.language.steps.base import Settings, StepType
from node.language.v2.steps.code import FUNCTION_PREFIX, turn_request
from node.language.versions.fingerprint import parse_definition_json
from node.worker.python_steps.user_steps import current_attempt, to_plain
from thaiyyal import workflows
from thaiyyal.step_types import UserStepType, registered
from thaiyyal.workflows import inspection
from thaiyyal.workflows.call_sites import call_sites_of

connect_s_max: Final = 60.0
"""How long the editor has to start the function's debug session."""
_LINK: Final = "[link]"  # only a node can sign links


class FunctionEntryPoint(Struct, frozen=True):
    """The first line of a function, or the reason why it cannot be stepped into."""

    file: str = ""
    line: int = 0
    problem: str = ""


class DebuggeeCall(Struct, frozen=True):
    """A function call to debug. `bundle` holds the recording, and `listener` is a file descriptor of this process."""

    bundle: DebugBundle
    overlay: ReplayOverlay
    stop: int
    listener: int


class DebuggeeResult(Struct, frozen=True):
    """The function's encoded result, or the reason why there is none."""

    value: bytes | None = None
    problem: str = ""


def find(argument: bytes, step_types: Mapping[str, StepType]) -> bytes:
    """Return the encoded `FunctionEntryPoint` of the step type that `argument` names."""
    return msgspec.msgpack.encode(_entry(argument.decode()))


def run(argument: bytes, step_types: Mapping[str, StepType]) -> bytes:
    """Run a `DebuggeeCall` once the editor has set its breakpoints, and return the encoded `DebuggeeResult`."""
    try:
        outcome = DebuggeeResult(
            codec.encode(_call_function(msgspec.msgpack.decode(argument, type=DebuggeeCall), step_types))
        )
    except StepFailed as error:
        outcome = DebuggeeResult(problem=f"has failed: {error.text}")
    except _FunctionReplayed as replayed:
        outcome = DebuggeeResult(problem=str(replayed))
    except _NoEditor:
        outcome = DebuggeeResult(
            problem=f"did not run: the editor did not start a session for it within {connect_s_max:.0f} s"
        )
    return msgspec.msgpack.encode(outcome)


class _NoEditor(Exception):
    pass


class _FunctionReplayed(Exception):
    """Reports the end of a workflow function's session. Its result never replaces that of the replay."""


class _Attempt(ReplayAttempt):
    def report_log(self, stream: str, text: str, fields: Mapping[str, Any], step: str = "") -> None:
        """Write a log line to the editor's console, like printed output."""
        sys.stdout.write(text + "".join(f"  {name}={value}" for name, value in fields.items()) + "\n")


def _entry(name: str) -> FunctionEntryPoint:
    declared = registered().get(name) or workflows.registered().get(name.removeprefix(FUNCTION_PREFIX))
    if declared is None:
        return FunctionEntryPoint(
            problem=f"no module defines its type {name}: add one to `load` in the configuration"
        )
    if isinstance(declared, UserStepType) and declared.effect != "pure":
        return FunctionEntryPoint(
            problem=f"it is declared `{declared.effect}`, and a replay calls only pure functions"
        )
    if find_spec("debugpy") is None:
        return FunctionEntryPoint(problem="this needs debugpy: pip install 'thaiyyal-node[debug]'")
    function: Any = inspect.unwrap(declared.function)
    while isinstance(function, functools.partial):
        function = inspect.unwrap(function.func)
    code = getattr(function, "__code__", None) or getattr(type(function).__call__, "__code__", None)
    if code is None or not os.path.isfile(code.co_filename):
        return FunctionEntryPoint(problem="its function is not defined in a Python file")
    instructions = iter(dis.get_instructions(code))
    # earlier instructions belong to the `def` line
    next(each for each in instructions if each.opname == "RESUME")
    lines = (each.positions.lineno for each in instructions if each.positions is not None)
    return FunctionEntryPoint(
        os.path.abspath(code.co_filename), next(filter(None, lines), code.co_firstlineno)
    )


def _call_function(call: DebuggeeCall, step_types: Mapping[str, StepType]) -> Any:
    reader = BundleRecordingReader(call.bundle)
    navigator = StopNavigator(stops_of(reader, call.bundle.id))
    stop = navigator.stops[call.stop]
    inspector, payload = StopInspector(reader, navigator, call.overlay, stop), stop.definition.payload
    if stop.is_function:
        _replay_function(inspector, reader.plan(payload), call.listener)
    settings = Settings(**call.bundle.language.settings)
    known = {
        **placeholder_step_types(parse_definition_json(payload)),
        **reader.plan(payload).definition.step_types,
        **step_types,
    }
    packages = {package.pin: package for package in call.bundle.language.packages}
    local = with_local_package(packages, reader.plan(payload))
    plan = compile_plan(load(payload, registry=known, for_others=True, packages=local), settings)
    step = next(each for each in plan.steps if each.id == stop.step)
    assert step.step_type is not None
    assert stop.position.run is not None
    time = inspector.timeline.events[stop.position.seq - 1].time
    base_services = replay_services(lambda: datetime.fromtimestamp(time, UTC), lambda *_: _LINK)
    services = replace(base_services, settings=settings, step_types=step_types)
    arguments = step.step, inspector.inputs(stop.position), inspector.state(stop.position), services
    current_attempt.set(_Attempt(stop.position.run.task))
    _wait_for_editor(call.listener)
    try:
        value: Any = step.step_type.run(*arguments)
        return asyncio.run(value) if step.step_type.is_async else value
    finally:
        import_module("debugpy").trace_this_thread(False)


def _replay_function(inspector: StopInspector, plan: Plan, listener: int) -> NoReturn:
    """Run a workflow function through its whole history. In another thread, it may pause for any time."""
    record, declared = inspector.timeline.record, local_function(plan)
    assert record.calls is not None
    assert declared is not None
    assert plan.code_step is not None
    history = codec.decode(msgspec.structs.replace(record.calls, session=None).turn_input())
    inputs = inspector.initial_state(inspector.timeline.last).inputs
    request = turn_request(plan.steps[plan.code_step].step, record.id, inputs, history)
    call_sites_of(declared)  # The analysis evaluates parts of the source, which would hit breakpoints.
    _wait_for_editor(listener)
    with ThreadPoolExecutor(1) as thread:
        found = thread.submit(
            copy_context().run, inspection.replay, declared, to_plain(request), shows_tasks=False
        ).result()
    raise _FunctionReplayed(
        f"differs from the replay: {found['error'][1]}"
        if found["error"]
        else "has received its whole history"
    )


def _wait_for_editor(descriptor: int) -> None:
    # it warns about frozen modules, which contain no steps
    os.environ["PYDEVD_DISABLE_FILE_VALIDATION"] = "1"
    debugpy = import_module("debugpy")
    import_module("debugpy.server")
    with socket.socket(fileno=descriptor) as listener:
        listener.settimeout(connect_s_max)
        try:
            connection, _ = listener.accept()
        except TimeoutError:
            raise _NoEditor from None
    connection.settimeout(None)
    sys.modules["pydevd"].start_client = lambda *_: connection  # type: ignore[attr-defined]
    _patch_evaluation(import_module("_pydevd_bundle.pydevd_vars"))
    debugpy.configure(subProcess=False)
    debugpy.connect(("relay", 0))
    debugpy.wait_for_client()


def _patch_evaluation(module: Any) -> None:
    """Make debugpy respond to evaluations that raise a `BaseException`, such as `exit()` or a blocked connection."""
    evaluate = module.evaluate_expression

    def patched(debugger: Any, frame: Any, expression: str, is_exec: bool) -> Any:
        try:
            return evaluate(debugger, frame, expression, is_exec)
        except Exception, KeyboardInterrupt:
            raise
        except BaseException as error:
            failure = RuntimeError(f"{type(error).__name__}: {error}")
        if is_exec:  # debugpy catches a statement's error, but expects an expression's to be returned
            raise failure
        return module.ExceptionOnEvaluate(failure, RuntimeError, None)

    module.evaluate_expression = patched
