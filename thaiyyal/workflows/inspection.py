"""Replays a workflow function outside any turn, and describes its stacks and local variables as bounded plain values.

The request is that of a turn without a session (turns.py). New calls are dropped, and no log line is written. The
response has these fields:

- `outcome`: `completed`, `failed` or `cancelled`, or "" while the function waits.
- `error`: `[code, message]` if the function differs from its history.
- `tasks`: the stack of each task that is in the user's code, oldest first. A frame is `[file, line, function, source,
  locals]`, and the outermost one comes first. After the function has ended, its own last frame is the only one.

For a migration, the request has `matches_calls`. Step IDs are then not compared, and the response also has:

- `matched`: `[step, location]` for each recorded call that the function has repeated.
- `differs_at`: `[location, call]` with an error. The call is -1 if the difference concerns none.
- `unpatched`: the names for which `ctx.patched` has returned False.
- `replies`: `[checksum, location of the handler]` for the result of each update, or for each field of that result.
"""

from __future__ import annotations

import asyncio
import dataclasses
import datetime
import decimal
import enum
import itertools
import linecache
import math
import pathlib
import sys
import uuid
from collections import deque
from collections.abc import Iterable, Mapping
from types import FrameType, FunctionType, ModuleType
from typing import Any, Final

from thaiyyal.workflows.context import WorkflowContext
from thaiyyal.workflows.declarations import DeclaredWorkflow
from thaiyyal.workflows.function_run import FunctionRun
from thaiyyal.workflows.replays import start_run

tasks_max: Final = 100
frames_max: Final = 50
"""The number of frames that are shown for one task. The innermost ones are retained."""
items_max: Final = 100
"""The number of items that are shown for one collection or object."""
chars_max: Final = 1000
depth_max: Final = 8
parts_max: Final = 20_000
"""The number of values in one response, beyond which collections and objects are shown without their content."""
OMITTED: Final = "…"
_INTEGER_EXACT_MAX: Final = 2**53
_SHOWN_AS_TEXT: Final = (datetime.date, datetime.time, datetime.timedelta, decimal.Decimal, uuid.UUID, range)


def replay(declared: DeclaredWorkflow, request: Mapping[str, Any], *, shows_tasks: bool) -> dict[str, Any]:
    """Replay a function, and discard it."""
    run, failure = start_run(declared, request, lambda stream, text, fields: None, lambda run: None)
    try:
        matches: dict[str, Any] = {}
        if run.history.matched is not None:
            matches = {"matched": run.history.matched, "differs_at": run.history.differs_at}
            matches |= {"unpatched": list(run.unpatched), "replies": run.handlers.checksums}
        return matches | {
            "outcome": run.outcome,
            "error": failure and [failure.code, failure.message],
            "tasks": describe_tasks(run) if shows_tasks and failure is None else [],
        }
    finally:
        run.discard()


def describe_tasks(run: FunctionRun) -> list[list[list[Any]]]:
    """Describe the tasks of an idle function, oldest first."""
    values = _PlainValues(run)
    stacks = [list(run.activity.frames_of(task)) for task in run.loop.tasks if task is not run.main]
    own = list(run.activity.frames_of(run.main)) if run.main is not None else []
    stacks.insert(0, own or ([] if run.frame is None else [run.frame]))
    return [
        [values.frame(frame) for frame in frames[-frames_max:]]
        for frames in [each for each in stacks if each][:tasks_max]
    ]


class _PlainValues:
    """Converts values for one response. It never calls `repr`, which could be slow or show a library's credentials."""

    def __init__(self, run: FunctionRun) -> None:
        self._own = run.sites.own
        self._left = parts_max

    def frame(self, frame: FrameType) -> list[Any]:
        code = frame.f_code
        names = [
            (name, value)
            for name, value in frame.f_locals.items()
            if name.isidentifier() and not isinstance(value, WorkflowContext)
        ]
        line = frame.f_lineno or code.co_firstlineno
        source = _text(linecache.getline(code.co_filename, line).strip())
        return [
            self._own.name_of(code.co_filename),
            line,
            code.co_name,
            source,
            self._fields(names, len(names), 0),
        ]

    def _plain(self, value: Any, depth: int) -> Any:
        self._left -= 1
        if isinstance(value, enum.Enum):
            return f"{type(value).__name__}.{value.name}"
        if value is None or isinstance(value, bool):
            return value
        if isinstance(value, int):
            is_exact = abs(value) <= _INTEGER_EXACT_MAX
            return int(value) if is_exact else str(value) if value.bit_length() <= 3 * chars_max else "<int>"
        if isinstance(value, float):
            return float(value) if math.isfinite(value) else str(value)
        if isinstance(value, (str, pathlib.PurePath, *_SHOWN_AS_TEXT)):
            return _text(str(value))
        if isinstance(value, bytes | bytearray):
            return _text(repr(bytes(value[:chars_max])))
        if isinstance(value, type | FunctionType | ModuleType):
            return f"<{type(value).__name__} {value.__name__}>"
        if isinstance(value, asyncio.Future):
            state = "cancelled" if value.cancelled() else "done" if value.done() else "pending"
            return f"<{'Task' if isinstance(value, asyncio.Task) else 'Future'} {state}>"
        if depth < depth_max and self._left > 0:
            return self._container(value, depth + 1)
        return f"<{type(value).__name__}>"

    def _container(self, value: Any, depth: int) -> Any:
        if isinstance(value, dict | frozendict):
            return self._fields(value.items(), len(value), depth)
        if isinstance(value, list | tuple | set | frozenset | deque):
            items = [self._plain(each, depth) for each in itertools.islice(value, items_max)]
            return items + [f"{OMITTED} {len(value) - items_max} more"] * (len(value) > items_max)
        fields = {name: each for name, each in getattr(value, "__dict__", {}).items() if name[:1] != "_"}
        if isinstance(value, BaseException):
            fields = {"type": type(value).__name__, "args": value.args} | fields
        elif dataclasses.is_dataclass(value):
            fields = {each.name: getattr(value, each.name, None) for each in dataclasses.fields(value)}
        elif not hasattr(type(value), "model_fields") and not self._is_own(type(value)):
            return f"<{type(value).__name__}>"
        return self._fields(fields.items(), len(fields), depth)

    def _is_own(self, kind: type) -> bool:
        return (getattr(sys.modules.get(kind.__module__), "__file__", None) or "<") in self._own

    def _fields(self, pairs: Iterable[tuple[Any, Any]], count: int, depth: int) -> dict[str, Any]:
        found = {
            _text(str(self._plain(name, depth))): self._plain(value, depth)
            for name, value in itertools.islice(pairs, items_max)
        }
        return found | {OMITTED: f"{count - items_max} more"} if count > items_max else found


def _text(text: str) -> str:
    return text[:chars_max].encode(errors="replace").decode() + OMITTED * (len(text) > chars_max)
