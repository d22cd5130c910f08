"""One Python function at one stop of a replay, under debugpy. This runs in a process without a network.

debugpy's server speaks the protocol itself. It gets a Unix socket where it would connect to a port, so none is opened.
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
from dataclasses import replace
from datetime import UTC, datetime
from importlib import import_module
from importlib.util import find_spec
from typing import Any, Final

import msgspec
from msgspec import Struct

from cli.dap.looking import Look, Overlay
from cli.dap.moving import Tour
from cli.dap.stops import stops_of
from node.bundles.bundle import Bundle
from node.bundles.reading import ReadingOfBundle
from node.replaying.attempt import AttemptOfReplay
from node.replaying.questions import lent
from node.worker.user_steps import current_attempt
from thaiyyal.step_types import registered
from workflow import codec
from workflow.errors import StepFailed
from workflow.node_labels import stand_ins
from workflow.payload import load
from workflow.plan import compile_plan
from workflow.steps.base import Settings, StepType
from workflow.versions.meaning import parsed

connect_s_max: Final = 60.0
"""For the editor to begin the session of the function."""
_LINK: Final = "[link]"  # only a node makes real ones


class Entry(Struct, frozen=True):
    """Where a function begins, or why nobody can step into it."""

    file: str = ""
    line: int = 0
    problem: str = ""


class Call(Struct, frozen=True):
    """`bundle`: with the recording that is stepped through; `listener`: a descriptor of this process."""

    bundle: Bundle
    overlay: Overlay
    stop: int
    listener: int


class Outcome(Struct, frozen=True):
    """What the function has given, encoded; or what has become of it."""

    value: bytes | None = None
    problem: str = ""


def find(argument: bytes, step_types: Mapping[str, StepType]) -> bytes:
    """The `Entry` of the step type of this name."""
    return msgspec.msgpack.encode(_entry(argument.decode()))


def run(argument: bytes, step_types: Mapping[str, StepType]) -> bytes:
    """The `Outcome` of a `Call`. The function begins when the editor has set its breakpoints."""
    try:
        outcome = Outcome(codec.encode(_called(msgspec.msgpack.decode(argument, type=Call), step_types)))
    except StepFailed as error:
        outcome = Outcome(problem=f"has failed: {error.text}")
    except _NoEditor:
        outcome = Outcome(
            problem=f"has not run: the editor has begun no session for it in {connect_s_max:.0f} s"
        )
    return msgspec.msgpack.encode(outcome)


class _NoEditor(Exception):
    pass


class _Attempt(AttemptOfReplay):
    def report_log(self, stream: str, text: str, fields: Mapping[str, Any], step: str = "") -> None:
        """To the editor's console, as what it prints."""
        sys.stdout.write(text + "".join(f"  {name}={value}" for name, value in fields.items()) + "\n")


def _entry(name: str) -> Entry:
    declared = registered().get(name)
    if declared is None:
        return Entry(problem=f"no module has its type {name}: name one by `load` in the configuration")
    if declared.effect != "pure":
        return Entry(problem=f"it is declared `{declared.effect}`, and a replay calls only pure functions")
    if find_spec("debugpy") is None:
        return Entry(problem="that takes debugpy: pip install 'thaiyyal-node[debug]'")
    function: Any = inspect.unwrap(declared.function)
    while isinstance(function, functools.partial):
        function = inspect.unwrap(function.func)
    code = getattr(function, "__code__", None) or getattr(type(function).__call__, "__code__", None)
    if code is None or not os.path.isfile(code.co_filename):
        return Entry(problem="its function is in no file of Python")
    instructions = iter(dis.get_instructions(code))
    next(each for each in instructions if each.opname == "RESUME")  # what comes before has the line of `def`
    lines = (each.positions.lineno for each in instructions if each.positions is not None)
    return Entry(os.path.abspath(code.co_filename), next(filter(None, lines), code.co_firstlineno))


def _called(call: Call, step_types: Mapping[str, StepType]) -> Any:
    reading = ReadingOfBundle(call.bundle)
    tour = Tour(stops_of(reading, call.bundle.id))
    stop = tour.stops[call.stop]
    look, payload = Look(reading, tour, call.overlay, stop), stop.definition.payload
    settings = Settings(**call.bundle.language.settings)
    known = {**stand_ins(parsed(payload)), **reading.plan(payload).definition.step_types, **step_types}
    packages = {package.pin: package for package in call.bundle.language.packages}
    plan = compile_plan(load(payload, registry=known, for_others=True, packages=packages), settings)
    step = next(each for each in plan.steps if each.id == stop.step)
    assert step.step_type is not None
    assert stop.place.run is not None
    time = look.timeline.events[stop.place.seq - 1].time
    lent_ones = lent(lambda: datetime.fromtimestamp(time, UTC), lambda *_: _LINK)
    services = replace(lent_ones, settings=settings, step_types=step_types)
    arguments = step.step, look.inputs(stop.place), look.state(stop.place), services
    current_attempt.set(_Attempt(stop.place.run.task))
    _wait_for_editor(call.listener)
    try:
        value: Any = step.step_type.run(*arguments)
        return asyncio.run(value) if step.step_type.is_async else value
    finally:
        import_module("debugpy").trace_this_thread(False)


def _wait_for_editor(descriptor: int) -> None:
    os.environ["PYDEVD_DISABLE_FILE_VALIDATION"] = "1"  # it warns of frozen modules, which no step is in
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
    _answer_every_evaluation(import_module("_pydevd_bundle.pydevd_vars"))
    debugpy.configure(subProcess=False)
    debugpy.connect(("relay", 0))
    debugpy.wait_for_client()


def _answer_every_evaluation(module: Any) -> None:
    """debugpy leaves one unanswered that ends with no `Exception`, as a denied connection does, and `exit()`."""
    evaluate = module.evaluate_expression

    def answered(debugger: Any, frame: Any, expression: str, is_exec: bool) -> Any:
        try:
            return evaluate(debugger, frame, expression, is_exec)
        except (Exception, KeyboardInterrupt):
            raise
        except BaseException as error:
            failure = RuntimeError(f"{type(error).__name__}: {error}")
        if is_exec:  # of a statement it catches the error, of an expression it expects one back
            raise failure
        return module.ExceptionOnEvaluate(failure, RuntimeError, None)

    module.evaluate_expression = answered
