"""The process: one thread reads the node's messages, and each piece of a job between two of them runs in a thread of
its own. So one that computes without end holds up no other, and is stopped by an exception that is raised in its
thread.

    python -m node.graphql.process NODE_PID SOCKET

It ends when the node closes the socket, and when its memory is full: the node starts another one.
"""

from __future__ import annotations

import gc

if __name__ == "__main__":
    gc.disable()  # Imports create almost no garbage. The end of this file enables the collector again.

import contextlib
import ctypes
import os
import socket
import sys
import threading
import time
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from typing import IO, Final

import msgspec
from graphql import assert_valid_schema

from node.framing import HEAD_BYTES, framed
from node.graphql import limits
from node.graphql.failures import Failure
from node.graphql.jobs import Conversation, conversation, given_up
from node.graphql.messages import Ask, Describe, Drop, FromProcess, Job, Ready, Reply, ToProcess
from node.graphql.plan import Documents
from node.graphql.schema import schema_of
from thaiyyal.host.limits import confine, keep_memory_private

threads_max: Final = 96
"""More than one caller has jobs at once (node/features/graphql/background.py)."""
_STACK_BYTES: Final = 2 * 1024 * 1024
_LAST_PIECE_S: Final = 1.0
"""For what has come when the time is over: the rest of the answer stands."""
_WATCH_S: Final = 0.2
_NICE: Final = 5  # the node and its steps go first

_decode: Final = msgspec.msgpack.Decoder(ToProcess).decode


class _Stopped(BaseException):
    """Its time is over."""


@dataclass(slots=True)
class _Running:
    job: Job
    conversation: Conversation
    deadline: float


class Server:
    """Owner of the jobs of one socket."""

    def __init__(self, link: socket.socket, begin: Callable[[Job], Conversation]) -> None:
        self._link = link
        self._begin = begin
        self._jobs: dict[int, _Running] = {}
        self._threads = ThreadPoolExecutor(threads_max, thread_name_prefix="job")
        self._writing = threading.Lock()
        self._watching = threading.Lock()
        self._computing: dict[int, float] = {}
        """Until when each thread may."""
        self._has_ended = threading.Event()

    def serve(self, messages: IO[bytes]) -> None:
        """Until the node has closed its end."""
        threading.Thread(target=self._watch, name="watch", daemon=True).start()
        self._send(Ready())
        while (message := receive(messages)) is not None:
            if isinstance(message, Job):
                running = _Running(message, self._begin(message), time.monotonic() + limits.query_s_max)
                self._jobs[message.job] = running
                self._threads.submit(self._go_on, running, None)
            elif isinstance(message, Drop):
                self._jobs.pop(message.job, None)
            elif not isinstance(message, Describe) and (waiting := self._jobs.get(message.job)) is not None:
                self._threads.submit(self._go_on, waiting, message.replies)
        self._has_ended.set()

    def _go_on(self, running: _Running, replies: list[Reply] | None) -> None:
        """*(thread)* One piece of a job."""
        try:
            message = self._bounded(running, replies)
            if isinstance(message, Ask):
                running.deadline = 0.0 if message.timeout_s is None else time.monotonic() + message.timeout_s
            else:
                self._jobs.pop(running.job.job, None)
            with contextlib.suppress(OSError):  # the node has gone
                self._send(message)
        except MemoryError:
            os._exit(1)

    def _bounded(self, running: _Running, replies: list[Reply] | None) -> FromProcess:
        now, thread = time.monotonic(), threading.get_ident()
        until = max(running.deadline or now + limits.query_s_max, now + _LAST_PIECE_S)
        try:
            try:
                self._computing[thread] = min(until, now + limits.query_s_max)
                return running.conversation.send(replies)  # type: ignore[arg-type]
            finally:
                with self._watching:
                    self._computing.pop(thread, None)
                    _raise_in(thread, None)
        except StopIteration as end:
            return end.value  # type: ignore[no-any-return]
        except _Stopped:
            text = f"the query was stopped after {limits.query_s_max:g} s (limit: query_s_max)"
            return given_up(
                running.job, Failure("too_slow", text, "Ask for less at once.", limit="query_s_max")
            )
        except MemoryError:
            raise
        except Exception as error:  # the edge of a job; the error's text may have a user's value
            trace = "".join(traceback.format_tb(error.__traceback__))
            text = "the node met an unexpected error and logged it under this request id"
            advice = "Repeat it; if it stays, report the request id and the node's log."
            done = given_up(running.job, Failure("internal", text, advice))
            return msgspec.structs.replace(done, fault=f"{trace}{type(error).__name__}")

    def _watch(self) -> None:
        """*(thread)*"""
        while not self._has_ended.wait(_WATCH_S):
            with self._watching:
                for thread, until in list(self._computing.items()):
                    if until <= time.monotonic():
                        del self._computing[thread]
                        _raise_in(thread, _Stopped)

    def _send(self, message: FromProcess) -> None:
        data = framed(message)
        with self._writing:
            self._link.sendall(data)


def _raise_in(thread: int, kind: type[BaseException] | None) -> None:
    """At its next instruction of Python; None takes back what has not been raised yet."""
    ctypes.pythonapi.PyThreadState_SetAsyncExc(ctypes.c_ulong(thread), kind and ctypes.py_object(kind))


def receive(messages: IO[bytes]) -> ToProcess | None:
    """Blocks. None: the node has closed its end."""
    try:
        head = messages.read(HEAD_BYTES)
        data = messages.read(size := int.from_bytes(head, "big"))
    except ConnectionError:
        return None
    return None if len(head) < HEAD_BYTES or len(data) < size else _decode(data)


def main() -> None:
    """See above."""
    confine(parent_pid=int(sys.argv[1]), address_space_bytes_max=limits.memory_bytes_max, open_files_max=64)
    keep_memory_private()
    os.nice(_NICE)
    threading.stack_size(_STACK_BYTES)
    link = socket.socket(fileno=int(sys.argv[2]))
    link.setblocking(True)
    messages = link.makefile("rb")
    first = receive(messages)
    if isinstance(first, Describe):
        documents = Documents(schema_of(msgspec.json.decode(first.openapi)))
        assert_valid_schema(documents.schema)
        gc.freeze()
        gc.set_threshold(50_000, 20, 50)
        with contextlib.suppress(MemoryError):
            Server(link, partial(conversation, documents, clock=time.monotonic)).serve(messages)
    os._exit(0)  # threads that compute are not waited for


if __name__ == "__main__":
    gc.freeze()
    gc.enable()
    main()
