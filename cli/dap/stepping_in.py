"""Stepping into a Python step: a process without a network runs `debuggee.py`, and the editor gets a session for it."""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
import tempfile
from collections.abc import Iterator, Sequence
from typing import Final

import msgspec

from cli.dap.debuggee import Call, Entry, Outcome, connect_s_max
from cli.dap.editor import Editor, Refused
from cli.dap.framing import Message
from cli.dap.replays import Replay, printed_by
from cli.dap.stops import Stop
from cli.debug.wording import named
from node.replaying.runners.messages import Setup
from node.replaying.runners.runner import Runner, RunnerFailed
from workflow.node_labels import python_name

_DEBUGGEE: Final = "cli.dap.debuggee"
_FOLDER_BYTES_MAX: Final = 60  # the path of a Unix socket has 107


def function_of(replay: Replay, stop: Stop) -> str | None:
    """The type of a step that runs Python; None for a built-in one. Raises Refused for one of a package."""
    look = replay.look(stop)
    plan, step = look.plan(stop.place), look.step(stop.place)
    if plan is None or step is None or stop.kind != "before":
        return None
    if plan.definition.package_of(step.step):
        raise Refused("it is of a package, and those run only on a node")
    return python_name(step.step, plan.level) or None


async def step_into(
    editor: Editor, replay: Replay, stop: Stop, name: str, modules: Sequence[str], *, just_my_code: bool
) -> Outcome:
    """Until the function of the type `name` has ended. Raises Refused where it is not begun."""
    if not editor.said.supports_start_debugging_request:
        raise Refused("this editor cannot start a session for the function (`startDebugging`)")
    if stop.place.run is None:
        raise Refused("the replay does not come to run it")
    with _listening() as (listener, path):
        try:
            runner = await Runner.start(
                Setup(modules=tuple(modules), own=(_DEBUGGEE,)),
                descriptors=(listener.fileno(),),
                on_output=printed_by(editor),
            )
        except RunnerFailed as error:
            raise Refused(str(error)) from None
        call = Call(replay.stepped, replay.overlay, stop.index, listener.fileno())
        listener.close()
        try:
            found = await runner.call(f"{_DEBUGGEE}:find", name.encode(), timeout_s=connect_s_max)
            entry = msgspec.msgpack.decode(found, type=Entry)
            if entry.problem:
                raise Refused(entry.problem)
            function = {"socket": path, "file": entry.file, "line": entry.line, "justMyCode": just_my_code}
            configuration = {"name": f"{named(stop.step, stop.place.path)} in Python", "function": function}
            return await _run(editor, runner, call, configuration)
        except RunnerFailed as error:
            return Outcome(problem=f"has not come to its end: {error}")
        finally:
            runner.kill()


async def _run(editor: Editor, runner: Runner, call: Call, configuration: Message) -> Outcome:
    """Some editors answer only when the other session has begun: so the function waits for it meanwhile."""
    asking = asyncio.create_task(
        editor.ask("startDebugging", {"request": "attach", "configuration": configuration}), name="dap-ask"
    )
    running = asyncio.create_task(
        runner.call(f"{_DEBUGGEE}:run", msgspec.msgpack.encode(call), timeout_s=None), name="dap-function"
    )
    try:
        await asyncio.wait((asking, running), return_when=asyncio.FIRST_COMPLETED)
        if not running.done() and not asking.result().get("success"):
            raise Refused(
                f"the editor starts no session for it: {asking.result().get('message') or 'it refuses'}"
            )
        return msgspec.msgpack.decode(await running, type=Outcome)
    finally:
        asking.cancel()
        running.cancel()
        await asyncio.gather(asking, running, return_exceptions=True)


@contextlib.contextmanager
def _listening() -> Iterator[tuple[socket.socket, str]]:
    """In a folder that only this user can enter."""
    is_short = len(os.fsencode(tempfile.gettempdir())) <= _FOLDER_BYTES_MAX
    with (
        tempfile.TemporaryDirectory(prefix="thaiyyal-dap-", dir=None if is_short else "/tmp") as folder,  # noqa: S108
        socket.socket(socket.AF_UNIX) as listener,
    ):
        path = os.path.join(folder, "debugpy")
        listener.bind(path)
        listener.listen(1)
        yield listener, path
