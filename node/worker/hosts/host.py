"""One host as the node sees it.

    wanted ──► its folder is there ──► it has a place: started ──► ready ──► leaving: no new users ──► gone

Whoever needs it holds a `Lease`, from before it is ready to the end of their work.
"""

from __future__ import annotations

import asyncio
import itertools
import logging
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Protocol

import msgspec

from node import clocks
from node.errors import ThaiyyalError
from node.rights.steps import StepRights
from node.worker.child import exit_text
from node.worker.connections.gate import Gate
from node.worker.deliveries import WITHHELD, log_to_logger
from node.worker.door import Door, StepRefused, Visit, may_pass
from node.worker.hosts.process import HostProcess
from node.worker.hosts.reaching import Handle
from node.worker.hosts.showing import TEXT_CHARS_MAX, Showing
from node.worker.hosts.strays import Strays
from node.worker.hosts.terms import Connections, HostFailed, Opened
from node.worker.messages import LogLine
from node.worker.settings import WorkerSettings
from node.worker.walls.hatch import SocketsInvalid, take_sockets
from node.worker.walls.wall import Wall
from thaiyyal.contract.plain import pack, unpack
from thaiyyal.host import wire

if TYPE_CHECKING:
    from node.worker.connections.passage import Passage

log = logging.getLogger("thaiyyal.worker")

_REACHING_MAX: Final = 1024  # questions of one host that are under way


class Purpose(NamedTuple):
    """Those with the same one share a host."""

    pin: str
    tenant: str
    rights: StepRights | None  # behind a wall
    group: int = 0  # 0: steps; from 1 on: triggers; below 0: a package that is only tried


class Lease:
    """One user of a host: a task, or an operation of the node. `number` names it in frames."""

    __slots__ = ("_deadline", "handle", "host", "is_running", "number", "visit")

    def __init__(self, host: Host, visit: Visit | None, opened: Opened | None) -> None:
        self.host = host
        self.visit = visit
        self.number = next(host.numbers)
        self.handle = None if opened is None or visit is None else host.handle_for(opened, visit)
        self.is_running = False  # the host has it, and has not answered
        self._deadline: asyncio.TimerHandle | None = None
        host.leases[self.number] = self

    def on_ready(self) -> None:
        """Its host is; not called if that was so from the beginning."""

    def on_frame(self, kind: int, body: bytes) -> None:
        """Raises ValueError for what is no message."""

    def on_gone(self, error: HostFailed, *, was_running: bool) -> None:
        """Its host has ended, or has not started."""

    def begin(self, kind: int, body: bytes) -> None:
        """The host is ready."""
        process, handle = self.host.process, self.handle
        assert process is not None
        if handle is not None and not handle.is_sent:
            handle.is_sent = True
            self.host.has_secrets |= bool(handle.opened.secrets)
            self.host.strays.add(handle.opened.name, handle.hidden)
            process.say(wire.KEEP, handle.number, pack([handle.opened.type, handle.opened.fields]))
        self.is_running = True
        process.say(kind, self.number, body)

    def stop(self, within_s: float) -> None:
        """If it runs: it ends by then, or takes its host with it."""
        if not self.is_running or self.host.process is None:
            return
        loop = asyncio.get_running_loop()
        if self._deadline is None:
            self.host.process.say(wire.CANCEL, self.number)
        elif self._deadline.when() <= loop.time() + within_s:
            return
        else:
            self._deadline.cancel()
        self._deadline = loop.call_later(within_s, self._overran)

    def _overran(self) -> None:
        if self.is_running:
            self.host.kill("a call in it did not end when it was asked to")

    def release(self) -> None:
        """It does not run. Idempotent."""
        host = self.host
        if host.leases.pop(self.number, None) is None:
            return
        if self._deadline is not None:
            self._deadline.cancel()
        host.used_at = clocks.awake()
        if self.handle is not None:
            self.handle.users -= 1
            self.handle.used_at = host.used_at
        if host.is_leaving and not host.leases:
            host.owner.look_soon()


class Owner(Protocol):
    """See hosts.py."""

    settings: WorkerSettings
    door: Door
    connections: Connections

    def look_soon(self) -> None: ...


class Host:
    """`error`: why it is gone; None until it is."""

    def __init__(self, purpose: Purpose, owner: Owner) -> None:
        self.purpose: Final = purpose
        self.owner: Final = owner
        self.numbers: Final = itertools.count(1)
        self.leases: Final[dict[int, Lease]] = {}
        self.strays: Final = Strays()
        self.folder: Path | None = None
        self.process: HostProcess | None = None
        self.error: HostFailed | None = None
        self.is_ready = self.is_leaving = self.is_ending = False
        self.has_secrets = purpose.group > 0  # or values that may be sealed
        self.killed_for = ""
        self.ready_at = self.used_at = clocks.awake()
        self.asked_at = self.used_at  # to make room
        self._handles: dict[int, Handle] = {}  # by the id of what is opened
        self._tasks: set[asyncio.Task[None]] = set()
        self._timer: asyncio.TimerHandle | None = None
        self._passage: Passage | None = None
        self._last_words = ""
        self._goodbye = -1
        self._pinged_at, self._has_answered = 0.0, True

    def run(self, work: Any) -> None:
        """In the background, no longer than it lives."""
        task = asyncio.create_task(work, name=f"host of {self.purpose.pin}")
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    # ---- life

    def start(self, wall: Callable[[], Wall]) -> None:
        """It has a folder and a place."""
        assert self.folder is not None
        settings, rights = self.owner.settings, self.purpose.rights
        try:
            walled = None if rights is None else (wall(), rights)
            self.process = HostProcess(
                self.purpose.pin.partition("==")[0], self.folder, settings, self, walled
            )
        except OSError as error:
            self.not_started(str(error))
            return
        self._kill_after(settings.start_timeout_s, f"it was not loaded after {settings.start_timeout_s:g} s")

    def end(self) -> None:
        """Its connections get a moment to close, unless somebody still uses it."""
        self.is_leaving = self.is_ending = True
        if self.process is None:
            self.not_started("it is needed no more")
        elif self.is_ready and not self.leases:
            self._goodbye = self._ask("close")
            self._kill_after(self.owner.settings.host_stop_grace_s, "it is needed no more")
        else:
            self.kill("its node stops, or its package is removed")

    def check_it_answers(self, now: float, within_s: float) -> None:
        """A trigger that blocks the event loop would look like one without messages."""
        if now - self._pinged_at < within_s:
            return
        if not self._has_answered:
            self.kill(f"it has not answered for {within_s:g} s: a trigger blocks its event loop")
        self._pinged_at, self._has_answered = now, False
        self._ask("ping")

    def _ask(self, what: str) -> int:
        """Something that no lease waits for; its number."""
        assert self.process is not None
        self.process.say(wire.DO, number := next(self.numbers), pack([what, 0]))
        return number

    def kill(self, reason: str) -> None:
        """`on_death` follows."""
        assert self.process is not None
        self.killed_for = self.killed_for or reason
        self.is_leaving = True
        self.process.kill()

    def _kill_after(self, seconds: float, reason: str) -> None:
        self._timer = asyncio.get_running_loop().call_later(seconds, self.kill, reason)

    def not_started(self, why: str, code: str = "host_not_started") -> None:
        self._gone(HostFailed(f"the package {self.purpose.pin} does not start: {why}", code=code))

    def on_death(self, status: int) -> None:
        if not self.is_ready:
            self.not_started(self.killed_for or f"{exit_text(status)} {self._last_words}".strip())
            return
        how = f"was ended: {self.killed_for}" if self.killed_for else f"ended by itself: {exit_text(status)}"
        if not self.is_ending:
            log.warning(
                "host lost", extra={"event": "worker.host_lost", "package": self.purpose.pin, "reason": how}
            )
        self._gone(HostFailed(f"the host of {self.purpose.pin} {how}"))

    def _gone(self, error: HostFailed) -> None:
        self.error, self.is_leaving, self.is_ready = error, True, False
        if self._timer is not None:
            self._timer.cancel()
        if self._passage is not None:
            self._passage.close()
        for task in self._tasks:
            task.cancel()
        for lease in list(self.leases.values()):
            was_running, lease.is_running = lease.is_running, False
            lease.on_gone(error, was_running=was_running)
        self.owner.look_soon()

    # ---- what it says

    def showing(self, handle: Handle | None, visit: Visit | None) -> Showing:
        """For what it says to this user."""
        return Showing(self.strays, self.owner.door, handle, visit)

    def on_frame(self, kind: int, number: int, body: bytes) -> None:
        if not self.is_ready:
            self._loaded(kind, body)
        elif kind >= wire.REACH:
            self._of_connection(kind, number, body)
        elif (lease := self.leases.get(number)) is not None and lease.is_running:
            lease.is_running = kind == wire.SAY
            try:
                lease.on_frame(kind, body)
            except (ValueError, msgspec.MsgspecError):
                lease.is_running = True  # it has no answer, and is lost with the host
                raise
        elif number == self._goodbye:
            self.kill("it is needed no more")
        else:
            self._has_answered = True

    def on_output(self, stream: str, text: str) -> None:
        assert self.process is not None
        if not self.is_ready:
            self._last_words = text[:TEXT_CHARS_MAX]
        text = f"{self.purpose.pin}: {WITHHELD if self.has_secrets and self.is_ready else text}"
        if text != self._last_words:
            log_to_logger([LogLine(text, "stderr" if stream == "stderr" else "stdout", self.process.pid)])
        if self.is_ready:
            self._last_words = text

    def _loaded(self, kind: int, body: bytes) -> None:
        assert self._timer is not None
        self._timer.cancel()
        if kind != wire.RESULT:
            self.kill(self.showing(None, None).failed(body).message)
        if self.killed_for or not self._open_passage():
            return
        self.is_ready = True
        self.ready_at = self.used_at = clocks.awake()
        for lease in list(self.leases.values()):
            lease.on_ready()

    def _open_passage(self) -> bool:
        assert self.process is not None
        rights, hatch = self.purpose.rights, self.process.hatch
        if rights is None or hatch is None:
            return True
        from node.worker.connections.passage import Passage

        try:
            resolver, *listeners = take_sockets(hatch, rights.ports)
        except SocketsInvalid as error:
            self.kill(f"its sockets are of no use: {error}")
            return False
        self._passage = Passage(
            door=self.owner.door,
            settings=self.owner.settings,
            rights=rights,
            resolver=resolver,
            listeners=listeners,
            visits=self._visits,
            of_host=self._addresses_of,
        )
        return True

    def _visits(self) -> list[Visit]:
        """Between calls, a connection dials in the name of who has used it last."""
        running = [each.visit for each in self.leases.values() if each.is_running and each.visit is not None]
        return running or [each.visit for each in self._handles.values()]

    # ---- connections

    def handle_for(self, opened: Opened, visit: Visit) -> Handle:
        """With one more user."""
        handle = self._handles.get(id(opened))
        if handle is None:
            handle = self._handles[id(opened)] = Handle(next(self.numbers), opened, visit)
        handle.users += 1
        handle.visit = visit
        return handle

    def release_handles(self, is_wanted: Callable[[Handle], bool]) -> None:
        """Close the connections that nobody uses, unless they are wanted."""
        for key, handle in list(self._handles.items()):
            if not handle.users and not is_wanted(handle):
                del self._handles[key]
                if handle.is_sent and self.process is not None:
                    self.process.say(wire.RELEASE, handle.number)

    def _addresses_of(self, host: str, port: int) -> list[str] | None:
        return next(filter(None, (each.addresses_of(host, port) for each in self._handles.values())), None)

    def _of_connection(self, kind: int, number: int, body: bytes) -> None:
        handle = next((each for each in self._handles.values() if each.number == number), None)
        if handle is None:
            return
        if kind == wire.OPENED:
            error = None if body == b"null" else self.showing(handle, handle.visit).failed(body)
            self.owner.connections.tell(handle.opened, error)
        elif len(self._tasks) < _REACHING_MAX:
            self.run(self._reach(handle, *msgspec.convert(unpack(body), tuple[int, str, int | None])))
        else:
            self.kill("it asks for too many addresses at once")

    async def _reach(self, handle: Handle, question: int, thing: str, port: int | None) -> None:
        assert self.process is not None
        owner, failure = self.owner, None
        found: object = None
        try:
            if port is None:
                found = owner.connections.reach_path(handle.opened, thing)
            else:
                gate = None if self._passage is None else Gate(owner.door, owner.settings)
                found = await handle.reach(owner.connections, gate, thing, port)
        except ThaiyyalError as error:
            code = "address_refused" if isinstance(error, StepRefused) else error.code
            retryable = error.retryable if isinstance(error, HostFailed) else may_pass(error)
            failure = wire.Failure(
                error.message, code, retryable, "ConnectionFailed", getattr(error, "field", "")
            )
        except ValueError as error:
            failure = wire.Failure(
                f"that is no address: {error}", "address_refused", False, "ConnectionFailed"
            )
        self.process.say(wire.REACHED, handle.number, pack([question, found, failure]))
