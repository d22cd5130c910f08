"""A process around a peer: signals in, an error or a clean end out."""

from __future__ import annotations

import asyncio
import contextlib
import os
import resource
import signal
import sys
from collections.abc import AsyncIterator, Callable
from typing import Final

import uvloop

from node.event_loop import EventLoop
from node.process.peer import Peer
from node.process.service_manager import ServiceManager
from node.process.settings import NodeSettings
from thaiyyal.host.limits import keep_memory_private

OPEN_FILES_MAX: Final = 65_536
TEAR_DOWN_S: Final = 10.0
"""What a service manager grants above `stop_timeout_s`: for closing the log and the stores."""


def run_peer(settings: NodeSettings, *, on_reload: Callable[[], None] = lambda: None) -> None:
    """Run a node until SIGINT or SIGTERM; blocks. Raises PeerFailed. A second signal ends the process at once.

    SIGHUP reads the certificates of the API again and calls `on_reload`. When it says instead that the terminal is gone
    on which the node was started, the node stops.
    """
    _raise_open_file_limit()
    if settings.master_keys is not None:
        keep_memory_private()
    manager = ServiceManager(os.environ)
    uvloop.run(_run(settings, manager, on_reload), loop_factory=EventLoop)


def _raise_open_file_limit() -> None:
    """As many as the system lets us have. The usual 1,024 are for programs with `select`: here they would be used up
    by a few hundred idle connections. Runners have a limit of their own."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = OPEN_FILES_MAX if hard == resource.RLIM_INFINITY else min(hard, OPEN_FILES_MAX)
    if soft != resource.RLIM_INFINITY and soft < wanted:
        resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))


async def _run(settings: NodeSettings, manager: ServiceManager, on_reload: Callable[[], None]) -> None:
    loop = asyncio.get_running_loop()
    signalled = asyncio.Event()
    peer = Peer(settings)

    def on_signal() -> None:
        if signalled.is_set():
            os._exit(130)
        manager.stopping(settings.stop_timeout_s + TEAR_DOWN_S)
        signalled.set()

    on_terminal = _has_terminal()

    def on_hangup() -> None:
        if on_terminal and not _has_terminal():
            on_signal()
            return
        manager.reloading()
        peer.reload_certificates()
        on_reload()
        manager.ready(peer.not_ready_reason())

    for number in (signal.SIGINT, signal.SIGTERM):
        loop.add_signal_handler(number, on_signal)
    loop.add_signal_handler(signal.SIGHUP, on_hangup)
    informing = asyncio.create_task(manager.keep_informed(peer.not_ready_reason), name="service manager")
    try:
        async with _started(peer, signalled) as started:
            if started:
                manager.ready(peer.not_ready_reason())
                await _wait_for_shutdown(peer, signalled)
    finally:
        informing.cancel()
        await asyncio.wait({informing})


def _has_terminal() -> bool:
    """False also for one that has been closed."""
    return any(os.isatty(descriptor) for descriptor in range(3))


async def _wait_for_shutdown(peer: Peer, signalled: asyncio.Event) -> None:
    """By a signal, by leaving the cluster, or by a failure: raises PeerFailed."""
    ends = asyncio.create_task(signalled.wait(), name="signal")
    fails = asyncio.create_task(peer.wait_failed(), name="parts")
    try:
        await asyncio.wait({ends, fails}, return_when=asyncio.FIRST_COMPLETED)
        if fails.done():
            fails.result()
    finally:
        ends.cancel()
        fails.cancel()
        await asyncio.wait({ends, fails})


@contextlib.asynccontextmanager
async def _started(peer: Peer, signalled: asyncio.Event) -> AsyncIterator[bool]:
    """Starts the peer and stops it at the end; False when the signal came before it had started."""
    starting = asyncio.create_task(peer.start(), name="start")
    ends = asyncio.create_task(signalled.wait(), name="signal")
    try:
        await asyncio.wait({starting, ends}, return_when=asyncio.FIRST_COMPLETED)
    finally:
        ends.cancel()
        await asyncio.wait({ends})
    if not starting.done():
        starting.cancel()
        await asyncio.wait({starting})
        yield False
        return
    starting.result()
    try:
        if sys.stderr.isatty():  # never into a log
            token = await peer.first_token()
            if token is not None:
                sys.stderr.write(
                    "The first admin token is shown only now and expires in one hour. Commands of this user need "
                    f"no token. Create a lasting one with `thaiyyal-node access create`. Token: {token}\n"
                )
        yield True
    finally:
        await peer.stop()
