"""One walled runner as the node sees it, from its start to its death.

    started ──► blank: its modules are loaded ──► fitted: its sockets are served ──► ended

It may be given its cell at any time before it is fitted, and is never given another.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import socket
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from node import clocks
from node.rights.judge import Verdict
from node.worker.child import Launch, exit_text
from node.worker.door import BY_THE_NODE, Door, Use, Visit
from node.worker.messages import (
    FromAsk,
    FromFailed,
    FromPiece,
    FromPlan,
    FromRead,
    FromReady,
    FromResults,
    FromRunner,
)
from node.worker.page import CPU_LAST_STARTED
from node.worker.process import RunnerProcess, encode_frame_of_settings
from node.worker.proxies import NO_PROXIES
from node.worker.settings import MIB, WorkerSettings
from node.worker.supervisor import LostRunner, Runner, Sentence, SupervisorEvents, runner_settings
from node.worker.walls.cells import Cell
from node.worker.walls.folders import FolderRefused
from node.worker.walls.hatch import SocketsInvalid, take_sockets
from node.worker.walls.values import Values
from node.worker.walls.view import is_within
from node.worker.walls.wall import FIRST_PROCESS, Wall

if TYPE_CHECKING:
    from node.worker.connections.passage import Passage

log = logging.getLogger("thaiyyal.worker")

folders_max: Final = 200
"""That one runner is given."""
_UNREAD_BYTES_MAX: Final = 256 * MIB  # beyond it a runner asks for what it does not read
_WHAT_IS_THERE: Final = "a module has no network there while it loads, and no files but those of --wall-read"


class Walled:
    """The pool gets `runner`, and its events once it is fitted. Nothing that it says of plans is believed."""

    def __init__(
        self,
        wall: Wall,
        cell: Cell | None,
        *,
        settings: WorkerSettings,
        door: Door,
        events: SupervisorEvents,
        on_change: Callable[[], None],
        on_gone: Callable[[Walled, LostRunner, str], None],
        keep: Callable[[Launch], Launch] | None = None,
    ) -> None:
        """Starts it. `on_change`: it has become blank or fitted; `on_gone` is told why if it never was fitted; `keep`
        puts it below a keeper. Raises OSError."""
        self.cell = cell
        self.runner: Final = Runner(-1, is_walled=True)
        self.is_loaded = False
        self.is_lost = False  # it was fitted, and died without being told to
        self.fitted_at = self.used_at = self.told_at = clocks.awake()
        self.is_outdated = False  # the rules have changed: no task will have its cell again
        self._settings = settings
        self._door = door
        self._events = events
        self._on_change = on_change
        self._on_gone = on_gone
        self._loop = asyncio.get_running_loop()
        self._passage: Passage | None = None
        self._refused: dict[str, str] = {}  # folders, with why
        self._last_words = ""
        self._first_cpu_task = (0, 0.0)  # its ticket, and since when it is the first
        with contextlib.ExitStack() as stack:
            launch = stack.enter_context(
                wall.launch(self._open_folders(wall, stack), is_kept=keep is not None)
            )
            launch = launch if keep is None else keep(launch)
            self._hatch, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
            stack.enter_context(theirs)
            blank = replace(
                runner_settings(settings, wall.import_path),
                parent_pid=FIRST_PROCESS,
                http_clients={},
                proxies=NO_PROXIES,
                user=None,
                payload_dir="",
                hatch=theirs.fileno(),
            )
            launch = launch._replace(descriptors=(*launch.descriptors, theirs.fileno()))
            try:
                self._process = self.runner.process = RunnerProcess(blank, wall.environment, self, launch)
            except OSError:
                self._hatch.close()
                raise
        self._hatch.setblocking(False)
        self._values = Values(Path(settings.payload_dir), self._process)
        self._limit = self._loop.call_later(settings.start_timeout_s, self._start_overran)

    @property
    def is_ending(self) -> bool:
        """It has been killed."""
        return self.runner.is_let_go or self.runner.sentence is not None

    def give(self, cell: Cell) -> None:
        """A blank one is for this from here on; it has no folders."""
        self.cell = cell
        if self.is_loaded:
            self._limit = self._loop.call_later(self._settings.start_timeout_s, self._start_overran)
            self._fit(cell)

    def end(self) -> None:
        """With all that its steps have started."""
        self.runner.is_let_go = True
        self._process.kill()

    def tell_folders(self, visit: Visit) -> None:
        """No step asks for a folder: it has them from its start, or lacks them."""
        assert self.cell is not None
        for folder in self.cell.rights.folders:
            for step in visit.kind.python_steps:
                verdict = self._door.verdict(visit, step, "write", folder)
                if verdict.answer == "yes":
                    if folder in self._refused:
                        verdict = Verdict("no", problem=BY_THE_NODE + self._refused[folder])
                    self._door.tell(Use(visit, step, "write", folder, verdict))

    def end_if_overdue(self, now: float) -> None:
        """The watchdog goes by a page that steps can write to. This goes by the node's own clock."""
        tasks, slack_s = self.runner.tasks, self._settings.loop_stall_s_max + 1.0
        first = next((ticket for ticket, dispatch in tasks.items() if not dispatch.is_io), 0)
        if first != self._first_cpu_task[0]:
            self._first_cpu_task = (first, now)
        for ticket, dispatch in tasks.items():
            if dispatch.is_io or ticket == first:
                since = dispatch.handed_at if dispatch.is_io else self._first_cpu_task[1]
                if now - since > dispatch.allowed_s + slack_s:
                    error = dispatch.error("timeout", dispatch.overrun_message())
                    self.runner.kill(
                        Sentence("runner_hung", "a task in it took longer than its limit", ticket, error)
                    )

    # ---- RunnerEvents

    def on_message(self, process: RunnerProcess, message: FromRunner) -> None:
        if not self.runner.is_ready:
            self._take_while_starting(message)
        elif isinstance(message, FromAsk | FromRead | FromPiece) and process.unsent_bytes > _UNREAD_BYTES_MAX:
            self.on_garbage(process, "one more question, while it does not read the answers")
        elif isinstance(message, FromRead | FromPiece):
            if not self._values.take(self.runner.tasks.get(message.ticket), message):
                self.on_garbage(process, "a question for a big value that none of its tasks waits for")
        elif not isinstance(message, FromPlan | FromReady | FromFailed):
            if isinstance(message, FromResults) and self._passage is not None:
                self.used_at = clocks.awake()
                self._passage.catch_up()  # what a step has sent just before its end
            self._events.on_message(self.runner, message)

    def on_garbage(self, process: RunnerProcess, reason: str) -> None:
        self._events.on_garbage(self.runner, reason)

    def on_output(self, process: RunnerProcess, stream: str, text: str) -> None:
        if self.runner.is_ready:
            self._events.on_output(self.runner, stream, text)
        elif stream == "stderr":
            self._last_words = text[:500]

    def on_death(self, process: RunnerProcess, status: int) -> None:
        self._limit.cancel()
        self._close_hatch()
        self._values.close()
        if self._passage is not None:
            self._passage.close()
        failure = ""
        if not self.runner.is_ready and not self.runner.is_let_go:
            failure = self._last_words or f"it ended while it started: {exit_text(status)}"
        elif not self.runner.is_let_go:
            self.is_lost = True
        self._on_gone(self, self.runner.bury(status), failure)

    # ---- its start

    def _open_folders(self, wall: Wall, stack: contextlib.ExitStack) -> dict[str, int]:
        opened: dict[str, int] = {}
        if self.cell is None:
            return opened
        for folder in sorted(self.cell.rights.folders):
            if any(is_within(folder, above) for above in opened):
                continue
            try:
                if len(opened) >= folders_max:
                    raise FolderRefused(f"the step has too many folders (limit: folders_max={folders_max})")
                opened[folder] = wall.folders.open(folder, self.cell.rights.tenant)
                stack.callback(os.close, opened[folder])
            except FolderRefused as error:
                self._refused[folder] = str(error)
        return opened

    def _take_while_starting(self, message: FromRunner) -> None:
        if isinstance(message, FromFailed):
            self._last_words = f"{message.message[:2000]}; {_WHAT_IS_THERE}"
        elif isinstance(message, FromReady) and not self.is_loaded:
            self.is_loaded = True
            if self.cell is None:
                self._limit.cancel()
            else:
                self._fit(self.cell)
            self._on_change()

    def _fit(self, cell: Cell) -> None:
        fitting = cell.fitting(self._settings)
        self._process.has_secrets = bool(fitting.http_clients)
        self._process.send(encode_frame_of_settings(fitting))
        self._loop.add_reader(self._hatch.fileno(), self._take_sockets, cell)

    def _take_sockets(self, cell: Cell) -> None:
        from node.worker.connections.passage import Passage

        try:
            resolver, *listeners = take_sockets(self._hatch, cell.rights.ports)
        except SocketsInvalid as error:
            self._last_words = self._last_words or f"its sockets are of no use: {error}"
            self._process.kill()
            return
        finally:
            self._close_hatch()
        self._limit.cancel()
        self._passage = Passage(
            door=self._door,
            settings=self._settings,
            rights=cell.rights,
            resolver=resolver,
            listeners=listeners,
            visits=self._visits,
        )
        self.runner.is_ready = True
        self.fitted_at = self.used_at = clocks.awake()
        self._events.on_ready(self.runner)
        self._on_change()

    def _visits(self) -> list[Visit]:
        last_started = self._process.page.words[CPU_LAST_STARTED] if self.runner.tasks else 0
        tasks = self.runner.tasks.values()
        return [each.visit for each in tasks if each.visit is not None and each.has_started(last_started)]

    def _start_overran(self) -> None:
        self._last_words = f"it was not ready after {self._settings.start_timeout_s:g} s"
        self._process.kill()

    def _close_hatch(self) -> None:
        if self._hatch.fileno() >= 0:
            self._loop.remove_reader(self._hatch.fileno())
            self._hatch.close()
