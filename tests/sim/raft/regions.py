"""Simulates five real Raft cores in three regions (2-2-1) that are 80, 150 and 200 ms apart.

Connections behave like TCP in virtual time. A lost packet is retransmitted after a doubling timeout, and blocks all
later ones. Messages that a partition drops are lost, as if the nodes reconnected afterwards. Disk writes take no time.
The first letter of a name is its region, and `cw` is the witness.
"""

from __future__ import annotations

import heapq
import random
from collections.abc import Callable
from dataclasses import replace

from raft.core import Core
from tests.sim.raft.lab import Lab, LabNode

NAMES = ("a1", "a2", "b1", "b2", "cw")
ROUND_TRIPS_S = {"ab": 0.08, "ac": 0.15, "bc": 0.2}
NEAR_S = 0.0005
JITTER = 0.1


def round_trip_s(one: str, other: str) -> float:
    return ROUND_TRIPS_S.get("".join(sorted(one[0] + other[0])), NEAR_S)


class Regions(Lab):
    """A multi-region group that `a1` leads at first.

    With `told`, the cores know the round-trip times. With `reluctant`, the witness campaigns last.
    """

    def __init__(
        self,
        seed: int,
        *,
        loss: float = 0.0,
        slowness: float = 1.0,
        told: bool = True,
        reluctant: bool = True,
        core_type: type[Core] = Core,
    ) -> None:
        super().__init__(NAMES, core_type=core_type)
        self.rng = random.Random(seed)
        self.loss = loss
        self.slowness = slowness
        self.is_cut: Callable[[str, str], bool] = lambda sender, to: False
        self.down: set[str] = set()
        self._flying: list[tuple[float, int, str, str, object]] = []
        self._sent = 0
        self._free_at: dict[tuple[str, str], float] = {}
        for name, node in self.nodes.items():
            node.core._rng = random.Random(f"{seed}/{name}")
            node.core._settings = replace(self.settings, is_reluctant=reluctant and name == "cw")
            if told:
                node.core.round_trip_s = slowness * max(round_trip_s(name, other) for other in NAMES)
        self.elect("a1")

    @property
    def leader(self) -> LabNode | None:
        """The leader of the newest term, or None if it no longer leads."""
        node = self[self.leaders[max(self.leaders)]]
        return node if node.is_leader and node.name not in self.down else None

    def cut_off(self, region: str) -> None:
        self.is_cut = lambda sender, to: (sender[0] == region) != (to[0] == region)

    def heal(self) -> None:
        self.is_cut = lambda sender, to: False

    def kill(self, name: str) -> None:
        """Kill a node. Each peer notices when the close of their connection reaches it."""
        self._post()
        self.down.add(name)
        self.mail += [(name, other, None) for other in NAMES if other != name]  # type: ignore[misc]

    def run(self, seconds: float, until: Callable[[], object] = lambda: False) -> bool:
        """Run for up to `seconds`, and return whether `until` became true."""
        end = self.now + seconds
        while not until():
            self._post()
            due_at, name = min((self[n].core.next_deadline(), n) for n in NAMES if n not in self.down)
            arrives_at = self._flying[0][0] if self._flying else float("inf")
            if min(due_at, arrives_at) > end:
                self.now = end
                return False
            self.now = max(self.now, min(due_at, arrives_at))
            if due_at < arrives_at:
                self.tick(name)
                continue
            _, _, sender, to, message = heapq.heappop(self._flying)
            if to in self.down or self.is_cut(sender, to):
                continue
            if message is None:
                self[to].core.link_closed(self.now, sender)
            else:
                self[to].receive(sender, message)  # type: ignore[arg-type]
        return True

    def work(self, seconds: float, every_s: float = 0.05) -> None:
        """Run for `seconds`, proposing commands to the current leader at random intervals."""
        end = self.now + seconds
        while self.now < end:
            if self.leader is not None and self.leader.core.transfer_target is None:
                self.leader.propose("x")
            self.run(self.rng.expovariate(1 / every_s))

    def pause_s(self) -> float:
        """Run until a leader of a newer term has committed an entry, and return the elapsed time."""
        began, term = self.now, max(self.leaders)

        def decides() -> bool:
            core = self.leader and self.leader.core
            return bool(core and core.term > term and core.commit_index >= core.term_start)

        assert self.run(30, decides), "nobody leads"
        return self.now - began

    def _post(self) -> None:
        mail, self.mail = self.mail, []
        for sender, to, message in mail:
            trip_s = round_trip_s(sender, to) * self.slowness
            at, timeout_s = self.now + trip_s / 2 * self.rng.uniform(1, 1 + 2 * JITTER), trip_s + 0.2
            while sender[0] != to[0] and self.rng.random() < self.loss:
                at, timeout_s = at + timeout_s, 2 * timeout_s
            at = self._free_at[sender, to] = max(at, self._free_at.get((sender, to), 0.0))
            self._sent += 1
            heapq.heappush(self._flying, (at, self._sent, sender, to, message))
