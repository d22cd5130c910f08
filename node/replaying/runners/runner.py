"""One process that replays, as its starter sees it. Whatever the user's code does there costs one execution."""

from __future__ import annotations

import asyncio
import codecs
import contextlib
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Sequence
from typing import Final, Self, TypeVar

import msgspec

from node.descriptors import open_memory
from node.framing import HEAD_BYTES, framed
from node.replaying.change import Change
from node.replaying.runners import limits
from node.replaying.runners.messages import (
    NOTE_BYTES,
    Call,
    Called,
    Check,
    Checked,
    Done,
    Isolation,
    Job,
    Note,
    Ready,
    Setup,
)
from node.replaying.verdicts import Difference, Verdict
from node.worker.settings import environment_of_ours

T = TypeVar("T")

_PIECE_BYTES: Final = 65_536
_LAST_WORDS_CHARS: Final = 300
_LEAVING_S: Final = 1.0  # for one that is told to end; then it is killed


class RunnerFailed(Exception):
    """The process does not start, or cannot use the modules; the text says why."""


class _Lost(Exception):
    """The process is gone. The text goes on after `it`."""


class Runner:
    """Made by `start`; one question at a time. It is killed when the thread that has started it ends."""

    isolation: Isolation

    def __init__(self, descriptors: Sequence[int], on_output: Callable[[str], object] | None) -> None:
        self._loop = asyncio.get_running_loop()
        self._on_output = on_output
        self._decode = codecs.getincrementaldecoder("utf-8")("replace").decode
        self._last_words = ""
        self._change: Change | None = None
        self.is_alive = True
        with contextlib.ExitStack() as ours, contextlib.ExitStack() as theirs:
            self._note = open_memory("thaiyyal-replay")
            ours.callback(os.close, self._note)
            self._line, line = socket.socketpair()
            ours.enter_context(self._line)
            theirs.enter_context(line)
            self._output, output = os.pipe()
            ours.callback(os.close, self._output)
            theirs.callback(os.close, output)
            arguments = map(str, (os.getpid(), line.fileno(), self._note))
            self._process = subprocess.Popen(  # noqa: S603 - our own module
                # -P: a `workflow.py` in the user's folder must not stand for ours
                [sys.executable, "-P", "-u", "-m", f"{__package__}.serving", *arguments],
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                pass_fds=(line.fileno(), self._note, *descriptors),
                env=environment_of_ours(),
                start_new_session=True,  # Ctrl-C is the starter's
            )
            self._owned = ours.pop_all()
        self._line.setblocking(False)
        os.set_blocking(self._output, False)
        self._loop.add_reader(self._output, self._read_output)

    @classmethod
    async def start(
        cls,
        setup: Setup,
        *,
        descriptors: Sequence[int] = (),
        on_output: Callable[[str], object] | None = None,
    ) -> Self:
        """Once it has imported the modules. It has `descriptors` under the same numbers; `on_output` gets what it
        prints. Raises RunnerFailed."""
        try:
            runner = cls(descriptors, on_output)
        except OSError as error:
            raise RunnerFailed(f"no process can be started to replay in: {error}") from None
        try:
            ready = await runner._ask(setup, Ready, limits.start_s_max)
        except _Lost as lost:
            doing = f"imports {', '.join(setup.modules)}" if setup.modules else "starts"
            said = runner._last_words.strip().splitlines()[-1:]
            raise RunnerFailed(": ".join([f"the process that replays {lost} as it {doing}", *said])) from None
        if ready.problem:
            await runner.close()
            raise RunnerFailed(ready.problem)
        runner.isolation = ready.isolation
        return runner

    @property
    def pid(self) -> int:
        """Of the process."""
        return self._process.pid

    async def check(self, workflow: bytes) -> Checked:
        """Whether a definition loads with the user's step types. Raises RunnerFailed."""
        try:
            return await self._ask(Check(workflow), Checked, limits.start_s_max)
        except _Lost as lost:
            raise RunnerFailed(f"the process that replays {lost} as it checks the workflow") from None

    async def replay(
        self,
        bundle: bytes,
        change: Change,
        *,
        only_for: str = "",
        with_sources: bool = False,
        timeout_s: float | None = limits.replay_s_max,
    ) -> Done:
        """Of a packed bundle. Afterwards the process may be gone (`is_alive`), and is when this is cancelled.
        `only_for`: the one workflow that `change.workflow` stands for, be it a child."""
        news = None if change is self._change else change
        self._change = change
        job = Job(bundle=bundle, change=news, only_for=only_for, with_sources=with_sources)
        try:
            done = await self._ask(job, Done, timeout_s)
        except _Lost as lost:
            return Done(verdict=_verdict_of(self._last_note, str(lost)), is_last=True)
        if done.is_last:
            self.kill()
        return done

    async def call(self, function: str, argument: bytes, *, timeout_s: float | None = None) -> bytes:
        """See `Call`. Raises RunnerFailed when the process is lost, which it is if the function raises."""
        try:
            return (await self._ask(Call(function, argument), Called, timeout_s)).result
        except _Lost as lost:
            raise RunnerFailed(f"the process that replays {lost}") from None

    async def close(self) -> None:
        """Ends it, in order if it is idle."""
        try:
            if self.is_alive:
                with contextlib.suppress(OSError):  # TimeoutError is one
                    self._line.shutdown(socket.SHUT_WR)
                    async with asyncio.timeout(_LEAVING_S):
                        await self._loop.sock_recv(self._line, 1)
        finally:
            self.kill()

    def kill(self) -> None:
        """Ends it at once, with whatever it has started."""
        if not self.is_alive:
            return
        self.is_alive = False
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self._process.pid, signal.SIGKILL)
        self._process.wait()
        self._read_output()
        self._loop.remove_reader(self._output)
        self._loop.remove_reader(self._line)
        self._loop.remove_writer(self._line)
        self._last_note = _note_in(os.pread(self._note, NOTE_BYTES, 0))
        self._owned.close()

    async def _ask(self, question: msgspec.Struct, kind: type[T], timeout_s: float | None) -> T:
        if not self.is_alive:
            raise _Lost(self._ending())
        try:
            async with asyncio.timeout(timeout_s):
                await self._loop.sock_sendall(self._line, framed(question))
                size = int.from_bytes(await self._received(HEAD_BYTES), "big")
                if size > limits.answer_bytes_max:
                    raise _Lost(f"has more than {limits.answer_bytes_max >> 20} MiB to tell")
                answer = msgspec.msgpack.decode(await self._received(size), type=kind)
        except BaseException as error:
            self.kill()
            if isinstance(error, TimeoutError):
                raise _Lost(f"has not ended after {timeout_s:g} s") from None
            if isinstance(error, EOFError | OSError | msgspec.DecodeError):
                raise _Lost(self._ending()) from None
            raise
        self._read_output()  # what it has printed comes before its answer
        return answer

    async def _received(self, size: int) -> bytearray:
        data = bytearray()
        while len(data) < size:
            piece = await self._loop.sock_recv(self._line, min(size - len(data), _PIECE_BYTES))
            if not piece:
                raise EOFError
            data += piece
        return data

    def _read_output(self) -> None:
        try:
            data = os.read(self._output, _PIECE_BYTES)
        except BlockingIOError:
            return
        if not data:
            self._loop.remove_reader(self._output)
        elif text := self._decode(data):
            self._last_words = (self._last_words + text)[-_LAST_WORDS_CHARS:]
            if self._on_output is not None:
                self._on_output(text)

    def _ending(self) -> str:
        status = self._process.returncode
        if status >= 0:
            return f"exits with status {status}"
        if -status == signal.SIGKILL:
            return "is killed, as for want of memory"
        return f"crashes ({signal.strsignal(-status)})"


def _note_in(page: bytes) -> Note:
    try:
        return msgspec.msgpack.decode(page[2 : 2 + int.from_bytes(page[:2], "big")], type=Note)
    except (msgspec.DecodeError, UnicodeDecodeError):
        return Note()


def _verdict_of(note: Note, ending: str) -> Verdict:
    """Of an execution whose process is gone. A function that goes on trying an effect is named for that."""
    known = Verdict(
        execution=note.root,
        workflow_id=note.workflow_id,
        version=note.version,
        outcome="not_replayed",
        why=f"step {note.step} {ending}" if note.step else f"its replay {ending}",
    )
    if not note.tried:
        return known
    effect = Difference(
        kind="effect_in_pure_step",
        execution=note.execution,
        workflow_id=note.workflow_id if note.execution == note.root else "",
        step=note.step,
        path=note.path,
        text=note.tried,
    )
    return msgspec.structs.replace(known, outcome="effect_in_pure_step", differences=(effect,))
