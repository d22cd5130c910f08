"""Rejects the common sources of nondeterminism in a workflow function, and interrupts a function that never yields.

There is no sandbox. Direct calls are found in the source at deployment. While a function runs, the same calls fail if
its own code makes them, under any name (hidden_calls.py). Libraries may still read the clock, as `logging` does, but
may not use the network. The functions of `random` give them values that replay.
"""

from __future__ import annotations

import ast
import asyncio
import contextlib
import datetime
import gc
import os
import random
import secrets
import signal
import sys
import threading
import time
import uuid
import warnings
from collections.abc import Callable, Iterator, Sequence
from functools import cache
from types import BuiltinFunctionType, FrameType, FunctionType, MethodType
from typing import Any, Final

from thaiyyal.workflows import asyncio_rules
from thaiyyal.workflows.errors import NondeterminismError
from thaiyyal.workflows.event_loop import GatheringFuture, WorkflowLoop

busy_s_max: Final = 2.0
"""The CPU time that a function may use between two events."""
blocked_s_max: Final = 20.0
"""The time for which a function may block between two events, for example on a lock."""
_CHECK_EVERY_S: Final = 0.25
_AGAIN_EVERY_S: Final = 0.001

_RANDOM_FUNCTIONS: Final = [name for name in random.__all__ if name.islower()]
_REPLACEMENTS: Final[dict[Any, dict[str, str]]] = {
    time: dict.fromkeys(("time", "time_ns", "monotonic", "perf_counter"), "ctx.now()")
    | {"sleep": "await ctx.sleep()"},
    random: dict.fromkeys(_RANDOM_FUNCTIONS, "ctx.random()"),
    uuid: dict.fromkeys(("uuid1", "uuid4", "uuid6", "uuid7"), "ctx.uuid()"),
    os: {"urandom": "a step"},
    secrets: dict.fromkeys(("choice", "randbelow", "token_bytes", "token_hex", "token_urlsafe"), "a step"),
}
_CLASS_REPLACEMENTS: Final[dict[Any, dict[str, str]]] = {
    datetime.datetime: dict.fromkeys(("now", "utcnow", "today"), "ctx.now()"),
    datetime.date: {"today": "ctx.now().date()"},
}
_IO_EVENTS: Final = dict.fromkeys(
    ("socket.connect", "socket.getaddrinfo", "socket.gethostbyname", "socket.sendto"), "the network"
) | dict.fromkeys(("subprocess.Popen", "os.system", "os.posix_spawn"), "processes")
_ALARM: Final = int(getattr(signal, "SIGALRM", 0))  # Windows has none.
_set_handler: Final = sys.modules["_signal"].signal  # `signal.signal` spends most of its time on enums.
_running_loop: Final = asyncio._get_running_loop
_monotonic: Final = time.monotonic
_warn_unawaited: Final = vars(warnings)["_warn_unawaited_coroutine"]
_collector: Final = threading.local()
_ORIGIN_FRAMES: Final = 2  # A coroutine records the frame of a method of `ctx`, and that of its caller.

Patch = tuple[dict[str, Any], dict[str, Any]]
"""The namespace of a module, and the replacements of some of its names."""


def _message(owner: Any, name: str, replacement: str) -> str:
    return f"{owner.__name__}.{name}() would differ when the workflow is replayed; use {replacement}"


FORBIDDEN: Final[dict[Any, str]] = {
    getattr(owner, name): _message(owner, name, replacement)
    for owner, replacements in (_REPLACEMENTS | _CLASS_REPLACEMENTS).items()
    for name, replacement in replacements.items()
}
"""The error message for each function that a workflow must not call."""


def problem_of_function(function: Any) -> str:
    """Return why a workflow must not call this object, or "" if it may."""
    return (
        FORBIDDEN.get(function, "")
        if isinstance(function, BuiltinFunctionType | FunctionType | MethodType)
        else ""
    )


def problem_of_call(function: Any, node: ast.Call) -> str:
    """Return why a workflow must not make this call of a function, or "" if it may."""
    if function is random.SystemRandom or (function is random.Random and not node.args and not node.keywords):
        return _message(random, function.__name__, "ctx.random()")
    return problem_of_function(function)


def is_logging(frame: FrameType | None) -> bool:
    """Return whether `logging` runs this frame. A formatter, filter or handler may read the clock."""
    while frame is not None and frame.f_code is not WorkflowLoop.run_until_idle.__code__:
        if frame.f_globals.get("__name__") == "logging":
            return True
        frame = frame.f_back
    return False


def _is_replayed(frame: FrameType | None) -> bool:
    """Return whether a replay runs this frame too. Imports and logging differ between processes."""
    while frame is not None and frame.f_code is not WorkflowLoop.run_until_idle.__code__:
        if frame.f_code.co_name == "<module>" or frame.f_globals.get("__name__") == "logging":
            return False
        frame = frame.f_back
    return True


def _guarded(module: Any, name: str, replacement: str) -> Callable[..., Any]:
    original, message = getattr(module, name), _message(module, name, replacement)

    def guarded(*args: Any, **kwargs: Any) -> Any:
        loop = _running_loop()
        if type(loop) is WorkflowLoop and loop.own_files != ():  # See `unguarded`.
            caller = sys._getframe(1)
            if caller.f_code.co_filename in loop.own_files and not is_logging(caller):
                raise NondeterminismError(message)
            if module is random and _is_replayed(caller) and (generator := loop.owner.library_random):
                return getattr(generator, name)(*args, **kwargs)
        return original(*args, **kwargs)

    return guarded


@contextlib.contextmanager
def unguarded() -> Iterator[None]:
    """Let the user's code use the clock and randomness, for values that are recorded or dropped. Never await in it."""
    loop = _running_loop()
    if type(loop) is not WorkflowLoop:
        yield
        return
    own_files, loop.own_files, watch = loop.own_files, (), sys.getprofile()
    if callable(watch):  # It would only slow the conversion down.
        sys.setprofile(None)
    try:
        yield
    finally:
        loop.own_files = own_files
        if callable(watch):
            sys.setprofile(watch)


def _audit(event: str, _: object) -> None:
    if event in _IO_EVENTS and type(_running_loop()) is WorkflowLoop:
        raise NondeterminismError(
            f'a workflow function cannot use {_IO_EVENTS[event]}; use ctx.call() with a step, or with "http"'
        )


def _note_collection(phase: str, _: object) -> None:
    _collector.is_running = phase == "start"


def _report_unawaited(coroutine: Any) -> None:
    """Replace Python's warning. The garbage collector runs at other times in a replay, so it still only warns."""
    loop = None if getattr(_collector, "is_running", False) else _running_loop()
    if not (type(loop) is WorkflowLoop and loop.owner.activity.forgotten.add(coroutine)):
        _warn_unawaited(coroutine)


@cache
def _patches() -> list[Patch]:
    """Install the audit hook, and return the replacements for each module's namespace."""
    sys.addaudithook(_audit)
    gc.callbacks.append(_note_collection)
    return [
        (vars(warnings), {"_warn_unawaited_coroutine": _report_unawaited}),
        (vars(asyncio), asyncio_rules.FUNCTIONS),
        (vars(asyncio.tasks), {"_GatheringFuture": GatheringFuture}),
    ] + [
        (
            vars(module),
            {name: _guarded(module, name, use) for name, use in each.items()},
        )
        for module, each in _REPLACEMENTS.items()
    ]


def _apply(patches: Sequence[Patch]) -> list[Patch]:
    """Apply patches, and return those that undo them."""
    originals = [(names, {name: names[name] for name in patch}) for names, patch in patches]
    for names, patch in patches:
        names.update(patch)
    return originals


class SharedGuards:
    """The part of `Guards` that is the same for all functions: the standard library's patches, and the timer.

    Enter it around several turns to set that up only once. It affects no code outside their `Guards`. A function
    must not start in it, because the analysis of its source needs the original functions.
    """

    check: Callable[[FrameType | None], None] | None = None  # that of the running function

    def __enter__(self) -> SharedGuards:
        self._outer, _thread.shared = _thread.shared, self
        self._originals = _apply(_patches())
        for owner, name, _, method in asyncio_rules.METHODS:
            setattr(owner, name, method)
        self._handler = self._timer = None
        if _ALARM and threading.current_thread() is threading.main_thread():
            self._handler = _set_handler(_ALARM, self._on_alarm)
            self._timer = signal.setitimer(signal.ITIMER_REAL, _CHECK_EVERY_S, _CHECK_EVERY_S)
        return self

    def __exit__(self, *_: object) -> None:
        if self._timer is not None:
            signal.setitimer(signal.ITIMER_REAL, 0)
            _set_handler(_ALARM, 0 if self._handler is None else self._handler)
            if self._timer[0]:
                signal.setitimer(signal.ITIMER_REAL, *self._timer)
        for names, originals in self._originals:
            names.update(originals)
        for owner, name, original, _method in asyncio_rules.METHODS:
            setattr(owner, name, original)
        _thread.shared = self._outer

    def _on_alarm(self, _: int, frame: FrameType | None) -> None:
        if self.check is not None:  # A signal that was pending at the exit must not start the timer again.
            self.check(frame)


class _ThreadState(threading.local):
    shared: SharedGuards | None = None


_thread: Final = _ThreadState()


class Guards:
    """A context in which `loop` is the thread's running loop, and nondeterministic calls fail.

    Call `progress` for each event. `interrupt` is called from a signal handler if that does not happen in time. It
    receives the current frame and the limit, and must raise. Signals work only in the main thread.
    `patches` are for the user's modules, and `watch` is a function for `sys.setprofile`.
    """

    def __init__(
        self,
        loop: WorkflowLoop,
        interrupt: Callable[[FrameType | None, str], None],
        patches: Sequence[Patch] = (),
        watch: Callable[[FrameType, str, Any], None] | None = None,
    ) -> None:
        self._loop, self._interrupt, self._patches, self._watch = loop, interrupt, patches, watch
        self._since: tuple[float, float] | None = None
        self._is_loading = False

    def progress(self) -> None:
        """Restart the time limits."""
        self._since = None

    def load(self, deferred: Callable[[], Any]) -> Any:
        """Load a value of the history. That is not the function's code, so no guard or time limit applies."""
        self._is_loading = True
        try:
            with unguarded():
                return deferred()
        finally:
            self._since, self._is_loading = None, False

    def __enter__(self) -> Guards:
        self._outer_loop = outer = _running_loop()
        self._outer_task = None if outer is None else asyncio.current_task(outer)
        if self._outer_task is not None:
            asyncio._leave_task(self._outer_task.get_loop(), self._outer_task)
        asyncio._set_running_loop(self._loop)
        self._origin_frames = sys.get_coroutine_origin_tracking_depth()
        sys.set_coroutine_origin_tracking_depth(_ORIGIN_FRAMES)
        self._generator_hooks = sys.get_asyncgen_hooks()
        sys.set_asyncgen_hooks(self._loop.generators.setdefault, self._loop.close_generator)
        self._originals = _apply(self._patches) if self._patches else ()
        shared = _thread.shared
        self._is_alone = shared is None or shared.check is not None
        self._shared = SharedGuards().__enter__() if shared is None or self._is_alone else shared
        self._shared.check = self._check
        if self._watch is not None:
            self._profiler = sys.getprofile()
            sys.setprofile(self._watch)
        return self

    def __exit__(self, *_: object) -> None:
        if self._watch is not None:
            sys.setprofile(self._profiler if callable(self._profiler) else None)
        self._shared.check = None
        if self._is_alone:
            self._shared.__exit__()
        for names, originals in self._originals:
            names.update(originals)
        sys.set_coroutine_origin_tracking_depth(self._origin_frames)
        sys.set_asyncgen_hooks(*self._generator_hooks)
        asyncio._set_running_loop(self._outer_loop)
        if self._outer_task is not None:
            asyncio._enter_task(self._outer_task.get_loop(), self._outer_task)

    def _check(self, frame: FrameType | None) -> None:
        if self._is_loading:
            return
        now = time.thread_time(), _monotonic()
        since = self._since = self._since or now
        is_busy = now[0] - since[0] > busy_s_max
        if not is_busy and now[1] - since[1] <= blocked_s_max:
            return
        # The function may catch the exception, so the interrupt is repeated.
        signal.setitimer(signal.ITIMER_REAL, _AGAIN_EVERY_S, _AGAIN_EVERY_S)
        self._interrupt(
            frame, f"{busy_s_max:g} seconds of CPU time" if is_busy else f"{blocked_s_max:g} seconds"
        )
