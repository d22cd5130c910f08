"""A user-space Ethernet switch that applies fault rules to the frames between each pair of hosts.

    python jepsen-style/lab/switch.py --seed 7 NAMESPACE …

Each namespace gets a TAP device `eth0` with the address 02:00:00:00:00:NN, where NN counts the arguments from 1. The
switch prints a line when it is ready. It then reads JSON commands until standard input closes, and responds to each
with `{"done": true, "stats": …}`:

    {"rules": [[1, 2, {"loss": 0.2, "delay_s": 0.05}], [2, 1, null]]}
    {"distances": [[1, 2, 0.04], [2, 1, 0.04]]}   all one-way base delays in seconds; rules add to them
    {"dark": [3, 4]}                              all powered-off hosts, which neither send nor receive

The devices, and with them the whole network, disappear however this process exits.
"""

from __future__ import annotations

import argparse
import contextlib
import ctypes
import fcntl
import heapq
import json
import os
import random
import select
import struct
import sys
import time
from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any, Final

CLONE_NEWNET: Final = 0x40000000
TUNSETIFF: Final = 0x400454CA
IFF_TAP: Final = 0x0002
IFF_NO_PI: Final = 0x1000
FRAMES_AT_ONCE: Final = 64  # per host, before the next host gets its turn
WAITING_MAX: Final = 20_000  # delayed frames, about 30 MB; further ones are dropped
HELD_S: Final = 0.01
QUEUE_S: Final = 0.25
NICENESS: Final = -20
_libc = ctypes.CDLL(None, use_errno=True)


@dataclass(frozen=True, slots=True)
class Rule:
    """The faults for one direction between two hosts. Probabilities range from 0 to 1."""

    loss: float = 0.0  # 1 cuts the connection
    delay_s: float = 0.0
    jitter_s: float = 0.0  # maximum random change of the delay, which can reorder frames
    duplicate: float = 0.0
    reorder: float = 0.0  # the share of frames delayed by `HELD_S`, so that later ones overtake them
    bytes_per_s: float = 0.0  # 0 is unlimited; frames that would queue longer than `QUEUE_S` are dropped


class Fabric:
    """Decides when each frame is delivered. It does no I/O, so a seed reproduces the same decisions."""

    def __init__(self, rng: random.Random) -> None:
        self._rng = rng
        self._rules: dict[tuple[int, int], Rule] = {}
        self._free_at: dict[tuple[int, int], float] = {}  # when each rate-limited link is free again
        self._distances: dict[tuple[int, int], float] = {}
        self._arrives_at: dict[tuple[int, int], float] = {}  # arrival of the last frame on each delayed link
        self.dark: frozenset[int] = frozenset()
        self.stats: Counter[str] = Counter()

    def set_distances(self, distances: Iterable[tuple[int, int, float]]) -> None:
        """Replace all base delays, given as (source, target, seconds). Rules do not remove them."""
        self._distances = {(source, target): seconds for source, target, seconds in distances}

    def set_rules(self, rules: Iterable[tuple[int, int, Mapping[str, float] | None]]) -> None:
        """Set the rule for each (source, target). None removes it."""
        for source, target, rule in rules:
            self._free_at.pop((source, target), None)
            if rule is None:
                self._rules.pop((source, target), None)
            else:
                self._rules[source, target] = Rule(**rule)

    def deliveries(self, now: float, source: int, target: int, size: int) -> tuple[float, ...]:
        """Return the frame's delivery times: none if it is dropped, and two if it is duplicated."""
        if source in self.dark or target in self.dark:
            self.stats["dropped"] += 1
            return ()
        pair = source, target
        rule = self._rules.get(pair)
        moments = (now,) if rule is None else self._treated(now, source, target, size, rule)
        distance_s = self._distances.get(pair)
        if not distance_s or not moments:
            return moments
        if rule is not None and (rule.jitter_s or rule.reorder):
            return tuple(at + distance_s for at in moments)
        # When a delay is removed, new frames must not overtake those in flight.
        at = self._arrives_at[pair] = max(moments[0] + distance_s, self._arrives_at.get(pair, 0.0))
        return (at,) * len(moments)

    def _treated(self, now: float, source: int, target: int, size: int, rule: Rule) -> tuple[float, ...]:
        if rule.loss and self._rng.random() < rule.loss:
            self.stats["dropped"] += 1
            return ()
        at = now + rule.delay_s
        if rule.bytes_per_s:
            begins = max(now, self._free_at.get((source, target), now))
            if begins - now > QUEUE_S:
                self.stats["dropped"] += 1
                return ()
            self._free_at[source, target] = begins + size / rule.bytes_per_s
            at = self._free_at[source, target] + rule.delay_s
        if rule.reorder and self._rng.random() < rule.reorder:
            at += HELD_S
        copies = 2 if rule.duplicate and self._rng.random() < rule.duplicate else 1
        if rule.jitter_s:
            return tuple(
                max(now, at + self._rng.uniform(-rule.jitter_s, rule.jitter_s)) for _ in range(copies)
            )
        return (at,) * copies


class Switch:
    """The devices, and the loop that moves frames between them."""

    def __init__(self, namespaces: list[str], seed: int) -> None:
        self._fabric = Fabric(random.Random(seed))
        own = os.open("/proc/self/ns/net", os.O_RDONLY)
        self._taps = {number: open_tap(name) for number, name in enumerate(namespaces, start=1)}
        enter(own)
        self._waiting: list[tuple[float, int, int, bytes]] = []
        self._sent = 0

    def run(self) -> None:
        """Forward frames until standard input closes."""
        hosts = {tap: number for number, tap in self._taps.items()}
        watched = [*hosts, sys.stdin.fileno()]
        _reply({"ready": True})
        pending = b""
        while True:
            # Use select, because epoll rounds timeouts up to whole milliseconds.
            for descriptor in select.select(watched, (), (), self._wait_s())[0]:
                if descriptor in hosts:
                    self._take(hosts[descriptor])
                    continue
                got = os.read(sys.stdin.fileno(), 65536)
                if not got:
                    return
                *lines, pending = (pending + got).split(b"\n")
                for line in lines:
                    self._obey(json.loads(line))
                    _reply({"done": True, "stats": dict(self._fabric.stats)})
            self._hand_out_due()

    def _obey(self, order: Mapping[str, Any]) -> None:
        self._fabric.set_rules(order.get("rules", ()))
        if "dark" in order:
            self._fabric.dark = frozenset(order["dark"])
        if "distances" in order:
            self._fabric.set_distances(order["distances"])
            with contextlib.suppress(PermissionError):  # keeps delays accurate under CPU load
                os.setpriority(os.PRIO_PROCESS, 0, NICENESS)

    def _wait_s(self) -> float | None:
        return max(self._waiting[0][0] - time.monotonic(), 0.0) if self._waiting else None

    def _take(self, source: int) -> None:
        tap = self._taps[source]
        for _ in range(FRAMES_AT_ONCE):
            try:
                frame = os.read(tap, 65536)
            except BlockingIOError:
                return
            self._fabric.stats["frames"] += 1
            broadcast = frame[0] & 1
            for target in self._taps if broadcast else (frame[5],):
                if target != source and target in self._taps:
                    self._pass_on(source, target, frame)

    def _pass_on(self, source: int, target: int, frame: bytes) -> None:
        now = time.monotonic()
        for at in self._fabric.deliveries(now, source, target, len(frame)):
            if at <= now:
                self._write(target, frame)
            elif len(self._waiting) < WAITING_MAX:
                self._sent += 1
                heapq.heappush(self._waiting, (at, self._sent, target, frame))
            else:
                self._fabric.stats["overflowed"] += 1

    def _hand_out_due(self) -> None:
        now = time.monotonic()
        while self._waiting and self._waiting[0][0] <= now:
            _, _, target, frame = heapq.heappop(self._waiting)
            if target not in self._fabric.dark:
                self._write(target, frame)

    def _write(self, target: int, frame: bytes) -> None:
        try:
            os.write(self._taps[target], frame)
        except OSError:  # the host's queue is full or its device is down, so the frame is lost
            self._fabric.stats["overflowed"] += 1


def enter(namespace: int) -> None:
    """Move this thread and its future children into the network namespace, and close the descriptor."""
    try:
        if _libc.setns(namespace, CLONE_NEWNET) != 0:
            number = ctypes.get_errno()
            raise OSError(number, f"entering a network namespace: {os.strerror(number)}")
    finally:
        os.close(namespace)


def open_tap(namespace: str) -> int:
    """Create the TAP device `eth0` in the namespace, and return its non-blocking descriptor."""
    enter(os.open(f"/run/netns/{namespace}", os.O_RDONLY))
    tap = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(tap, TUNSETIFF, struct.pack("16sH22x", b"eth0", IFF_TAP | IFF_NO_PI))
    return tap


def _reply(answer: Mapping[str, Any]) -> None:
    """Send one JSON line to the parent process."""
    print(json.dumps(answer), flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("namespaces", nargs="+")
    parser.add_argument("--seed", type=int, default=0)
    arguments = parser.parse_args()
    Switch(arguments.namespaces, arguments.seed).run()


if __name__ == "__main__":
    main()
