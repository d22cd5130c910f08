"""Children that a step has started and that nobody waits for: dead ones would stay in the process table as zombies for
as long as the runner lives.

An exit status belongs to whoever may still ask for it. So a child is buried by who started it where that can be
(`subprocess`, `multiprocessing`, the event loop), and here only when no object of theirs stands for it, it was dead at
two looks, and the event loop has turned in between.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import os
import subprocess
import sys
import threading
import time
import weakref
from collections.abc import Callable, Iterator
from typing import Any, Final

SCAN_INTERVAL_S: Final = 1.0


class RunnerZombieReaper:
    """Of this process. `look` after a step; as long as there are children, a thread looks after them."""

    def __init__(self) -> None:
        self._started: weakref.WeakSet[subprocess.Popen[Any]] = weakref.WeakSet()
        self._dead: set[int] = set()  # at the last look, with nobody to ask for them
        self._lock = threading.Lock()
        self._is_watched = False
        self._loop: asyncio.AbstractEventLoop | None = None
        self._loop_has_run = threading.Event()  # since the last look
        self._loop_has_run.set()

    def defer_to_loop(self, loop: asyncio.AbstractEventLoop) -> None:
        """It waits for the children that are started on it, which it can do only while no step blocks it. uvloop makes
        them without `subprocess`, and never ends the wait for one whose status somebody else has taken."""
        self._loop = loop

    def track_subprocesses(self) -> None:
        """From now on; before the user's modules are loaded."""
        start: Callable[..., None] = subprocess.Popen.__init__

        @functools.wraps(start)
        def started(process: subprocess.Popen[Any], *arguments: Any, **options: Any) -> None:
            start(process, *arguments, **options)
            self._started.add(process)

        subprocess.Popen.__init__ = started  # type: ignore[method-assign, assignment]

    def check(self) -> None:
        """Costs a system call when there are none."""
        if not self._is_watched and has_children():
            with self._lock:
                if not self._is_watched:
                    self._is_watched = True
                    try:
                        threading.Thread(target=self._watch, name="leftovers", daemon=True).start()
                    except RuntimeError:  # they have used up the bound on processes: after a later step
                        self._is_watched = False

    def _watch(self) -> None:
        while has_children():
            self.reap()
            time.sleep(SCAN_INTERVAL_S)
        self._is_watched = False

    def reap(self) -> None:
        """One look."""
        subprocess._cleanup()  # type: ignore[attr-defined]  # those whose Popen is gone; else the next Popen does it
        multiprocessing = sys.modules.get("multiprocessing")
        if multiprocessing is not None:
            multiprocessing.active_children()  # joins those that have ended
        if not self._loop_has_run.is_set():
            return
        awaited = {process.pid for process in list(self._started) if process.returncode is None}
        dead = set(_zombies()) - awaited
        for pid in dead & self._dead:
            with contextlib.suppress(ChildProcessError):
                os.waitpid(pid, os.WNOHANG)
        self._dead = dead - self._dead
        if self._loop is not None:
            self._loop_has_run.clear()
            # The first call may come before the loop looks for the dead of the same turn, the second comes after it.
            self._loop.call_soon_threadsafe(self._loop.call_soon, self._loop_has_run.set)


def exit_if_forked(pid: int, error: BaseException | None) -> None:
    """At the end of a step that began in process `pid`: a child that it has forked must not go on as the runner."""
    if os.getpid() != pid:
        status = error.code if isinstance(error, SystemExit) else error
        os._exit(status & 255 if isinstance(status, int) else int(status is not None))


def has_children() -> bool:
    """Living or dead ones."""
    try:
        os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
    except ChildProcessError:
        return False
    return True


def _zombies() -> Iterator[int]:
    """Children of this process that have ended and were not waited for."""
    me = str(os.getpid())
    for name in os.listdir("/proc"):
        if name.isdigit():
            with contextlib.suppress(OSError), open(f"/proc/{name}/stat", "rb") as file:
                state, parent = file.read().decode("ascii", "replace").rpartition(")")[2].split()[:2]
                if (state, parent) == ("Z", me):
                    yield int(name)
