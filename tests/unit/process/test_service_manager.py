"""Tests for the sd_notify(3) messages that a node sends to systemd."""

from __future__ import annotations

import asyncio
import os
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from node.process.service_manager import ServiceManager


@pytest.fixture
def heard(tmp_path: Path) -> Iterator[socket.socket]:
    """The service manager's end of the notification socket."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as listener:
        listener.bind(str(tmp_path / "notify"))
        listener.setblocking(False)
        yield listener


def words(heard: socket.socket) -> list[str]:
    return heard.recv(4096).decode().split("\n")


async def test_startup_extends_the_timeout_and_reports_its_status(heard: socket.socket) -> None:
    environment = {"NOTIFY_SOCKET": heard.getsockname(), "HOME": "/"}
    manager = ServiceManager(environment)
    informing = asyncio.create_task(manager.keep_informed(lambda: "reading the log"))
    await asyncio.sleep(0)
    informing.cancel()
    assert words(heard) == ["EXTEND_TIMEOUT_USEC=60000000", "STATUS=reading the log"]
    manager.ready("no leader is known here")
    assert words(heard) == ["READY=1", "STATUS=no leader is known here"]
    manager.stopping(30)
    assert words(heard) == ["STOPPING=1", "STATUS=stopping", "EXTEND_TIMEOUT_USEC=30000000"]
    assert environment == {"HOME": "/"}, "children must not speak for the node"


@pytest.mark.parametrize(("pid", "pulses"), [("own", True), ("", True), ("1", False)])
async def test_only_the_watched_process_feeds_the_watchdog_from_its_event_loop(
    heard: socket.socket, pid: str, pulses: bool
) -> None:
    manager = ServiceManager(
        {
            "NOTIFY_SOCKET": heard.getsockname(),
            "WATCHDOG_USEC": "3000",
            "WATCHDOG_PID": pid.replace("own", str(os.getpid())),
        }
    )
    manager.ready()
    assert words(heard) == ["READY=1", "STATUS=ready"]
    informing = asyncio.create_task(manager.keep_informed(lambda: ""))
    loop = asyncio.get_running_loop()
    for _ in range(2 if pulses else 1):
        told = (await loop.sock_recv(heard, 4096)).decode().split("\n")
        assert told == [*(["WATCHDOG=1"] if pulses else []), "STATUS=ready"]
    informing.cancel()


async def test_a_missing_or_dead_service_manager_is_harmless(tmp_path: Path) -> None:
    alone = ServiceManager({})
    alone.ready()
    await alone.keep_informed(lambda: "")
    ServiceManager({"NOTIFY_SOCKET": str(tmp_path / "gone")}).ready()
