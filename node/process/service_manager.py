"""What systemd is told of a node by the protocol of sd_notify(3): datagrams to the socket that NOTIFY_SOCKET names.

Started with `Type=notify`, `systemctl start` returns when the node is up and `systemctl status` says what it waits for.
A start that replays a long log, and a stop that lets tasks end, ask for the time they take; with `WatchdogSec=` a node
whose event loop stands still is killed and started anew. Without the socket nothing here does anything.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
import time
from collections.abc import Callable, MutableMapping
from typing import Final

NOTIFY_INTERVAL_S: Final = 5.0
"""Between two words to the manager: how old the status is that `systemctl status` shows."""
START_EXTENDED_S: Final = 60.0
"""A start may go on for so long after each pulse, whatever the unit's TimeoutStartSec."""


class ServiceManager:
    """The manager that has started this process, or nobody."""

    def __init__(self, environment: MutableMapping[str, str]) -> None:
        """Takes its variables out of the environment: they are not for child processes."""
        self._address = environment.pop("NOTIFY_SOCKET", "")
        watchdog_us = environment.pop("WATCHDOG_USEC", "")
        watched_pid = environment.pop("WATCHDOG_PID", "") or str(os.getpid())
        self._has_watchdog = watchdog_us.isdigit() and watched_pid == str(os.getpid())
        self._interval_s = (
            min(NOTIFY_INTERVAL_S, int(watchdog_us) / 3e6) if self._has_watchdog else NOTIFY_INTERVAL_S
        )
        self._phase = "starting"

    def ready(self, waits_for: str = "") -> None:
        """The node is up; what it waits for all the same, a leader for example, is in the status."""
        self._phase = "ready"
        self._notify("READY=1", f"STATUS={waits_for or 'ready'}")

    def reloading(self) -> None:
        """`ready` has to follow."""
        self._notify("RELOADING=1", f"MONOTONIC_USEC={time.monotonic_ns() // 1000}")

    def stopping(self, timeout_s: float) -> None:
        """The stop takes up to `timeout_s`."""
        self._phase = "stopping"
        self._notify("STOPPING=1", "STATUS=stopping", f"EXTEND_TIMEOUT_USEC={int(timeout_s * 1e6)}")

    async def keep_informed(self, status: Callable[[], str]) -> None:
        """Pulses until cancelled, from this event loop: they show that it turns."""
        while self._address:
            fields = ["WATCHDOG=1"] if self._has_watchdog else []
            if self._phase == "starting":
                fields.append(f"EXTEND_TIMEOUT_USEC={int(START_EXTENDED_S * 1e6)}")
            if self._phase != "stopping":
                fields.append(f"STATUS={status() or 'ready'}")
            self._notify(*fields)
            await asyncio.sleep(self._interval_s)

    def _notify(self, *fields: str) -> None:
        if not self._address or not fields:
            return
        name = "\0" + self._address[1:] if self._address.startswith("@") else self._address
        with (
            contextlib.suppress(OSError),  # a manager that does not listen must not end the node
            socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as sender,
        ):
            sender.sendto("\n".join(fields).encode(), name)
