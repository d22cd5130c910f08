"""The leader gives each partition to a node, and asks those nodes each second how they stand.

Nothing here keeps a message from starting twice: the ledger does. Without triggers nothing wakes.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from typing import Any, Final

import msgspec

from node.beat import until_beat
from node.cluster.facts import CallFace
from node.cluster.leader_watch import LeaderWatch
from node.coordinator.coordinator import Coordinator
from node.coordinator.state.tables import encode
from node.errors import ThaiyyalError
from node.features.schedules.triggers.board import Needs, board_of, needs_of, nodes_for
from node.features.schedules.triggers.placing import placed
from node.features.schedules.triggers.rows import PARTITIONS, TRIGGERS, paused_of
from node.features.schedules.triggers.wire import HOLD, Duty, Held, Hold

_REPORTS_S, _LOOK_S = 3.0, 0.1
"""A new leader waits so long for the members to report, while holders go on."""
_ANSWER_S: Final = 3.0
_OTHERS: Final = 10.0
"""For so many times as long as placing has taken, the leader does other things."""
_FAILURES: Final = 5
"""In a row, which takes some 8 s: then another node tries."""
_decode_held: Final = msgspec.msgpack.Decoder(Held).decode


class Office:
    """Owner of the board."""

    def __init__(self, leader: Coordinator, calls: CallFace, watch: LeaderWatch) -> None:
        self._leader = leader
        self._calls = calls
        self._watch = watch
        self._board = board_of(leader)
        self._board.calls = calls
        self._wake = asyncio.Event()
        self._is_new = self._has_changed = False
        self._version = 0
        self._fitting: dict[Needs, tuple[str, ...]] = {}
        self._duties: dict[str, dict[Duty, int]] = {}  # by node, with stamps
        self._told: dict[str, tuple[int, dict[Duty, int] | None]] = {}  # what a node has; None: unknown
        self._failed: dict[Duty, list[str]] = {}
        self._unplaced = 0
        leader.leader.on_office.append(self._in_office)
        self._in_office(leader.is_leading)

    def _in_office(self, leads: bool) -> None:
        for each in (self._board.holders, self._board.reports, self._board.failures, self._failed):
            each.clear()
        self._is_new = leads
        if leads:
            TRIGGERS.of(self._leader.state).tell = self._changed
            self._changed()

    def _changed(self) -> None:
        self._has_changed = True
        self._wake.set()

    async def run(self) -> None:
        """Until cancelled."""
        leader = self._leader
        while True:
            if leader.is_leading and (self._fitting or self._told):
                await until_beat(unless=self._wake)
            await self._wake.wait()
            self._wake.clear()
            while self._is_new:
                await self._take_over()
            if not leader.is_leading:
                continue
            begun = leader.clock.monotonic()
            if self._has_changed or any(
                nodes_for(leader, each) != was for each, was in self._fitting.items()
            ):
                self._place()
            took_s = leader.clock.monotonic() - begun
            await asyncio.gather(*map(self._tell, sorted({*self._duties, *self._told})))
            if self._wake.is_set():
                await asyncio.sleep(max(_OTHERS * took_s, 0.01))

    async def _take_over(self) -> None:
        self._is_new = False
        rows = PARTITIONS.of(self._leader.state)
        self._board.holders = {key: row.holder for key, row in rows.items() if row.holder}
        self._told = dict.fromkeys(self._board.holders.values(), (0, None))
        for _ in range(round(_REPORTS_S / _LOOK_S)):
            members, workers = self._leader.state.membership.members, self._leader.leader.scheduler.workers
            expected = [workers.get(id) for id in self._told if id in members and members[id].up]
            if all(each is not None and each.capacity and each.packages for each in expected):
                return
            await asyncio.sleep(_LOOK_S)

    def _place(self) -> None:
        state, board = self._leader.state, self._board
        triggers, partitions = TRIGGERS.of(state), PARTITIONS.of(state)
        self._has_changed, self._fitting = False, {}
        fitting: dict[Duty, tuple[str, ...]] = {}
        for key, trigger in triggers.items():
            if paused_of(state, key) is not None:
                continue
            needs = needs_of(key[0], trigger)
            if needs not in self._fitting:
                self._fitting[needs] = nodes_for(self._leader, needs)
            names = [name for name in partitions.of_schedule(key) if not partitions[(*key, name)].is_gone]
            for name in [*names, None] if trigger.has_partitions else names:
                fitting[(*key, name)] = self._fitting[needs]
        self._failed = {  # when all have failed it goes round again
            duty: nodes[-1:] if set(nodes).issuperset(fitting[duty]) else nodes
            for duty, nodes in self._failed.items()
            if duty in fitting
        }
        board.holders = placed(fitting, board.holders, self._failed)
        board.reports = {duty: each for duty, each in board.reports.items() if duty in board.holders}
        board.failures = {key: each for key, each in board.failures.items() if key in triggers}
        before, self._duties = self._duties, {}
        for duty, node in board.holders.items():
            stamp = self._duties.setdefault(node, {})[duty] = triggers[duty[:2]].stamp
            if before.get(node, {}).get(duty) != stamp:
                board.reports.pop(duty, None)
        self._unplaced = sum(not nodes for nodes in fitting.values())
        if len(board.holders) + self._unplaced < len(fitting):  # on their way from one node to another
            self._changed()

    async def _tell(self, node: str) -> None:
        """A node that cannot be told gives up its duties by itself."""
        duties = self._duties.get(node, {})
        version, had = self._told.pop(node, (0, None))
        if node not in self._leader.leader.scheduler.workers:
            return
        news = None
        if had is not duties and had != duties:
            self._version += 1
            version, news = self._version, list(duties.items())
        hold = Hold(self._watch.term, version, self._leader.judged_wall(), news)
        try:
            held = _decode_held(await self._calls.call(node, HOLD, encode(hold), timeout_s=_ANSWER_S))
        except (ThaiyyalError, msgspec.MsgspecError):
            held = Held(0, [])
        if duties:
            self._told[node] = version, duties if held.version == version else None
        self._hear(node, held)

    def _hear(self, node: str, held: Held) -> None:
        board = self._board
        for duty, report in held.reports:
            if board.holders.get(duty) != node:
                continue
            board.reports[duty] = report
            last = board.failures.get(duty[:2])
            if report.failure is not None and (last is None or last.at <= report.failure.at):
                board.failures[duty[:2]] = report.failure
            if report.failures >= _FAILURES and node not in self._failed.setdefault(duty, []):
                self._failed[duty].append(node)
                self._has_changed = True

    def figures(self) -> dict[str, Any]:
        """Of the whole cluster."""
        reports = self._board.reports.values()
        states = Counter(each.state for each in reports)
        return {
            "behind": sum(each.behind or 0 for each in reports),
            "partitions_failing": states["failing"] + (self._unplaced if self._leader.is_leading else 0),
            "partitions_held_back": states["held_back"],
        }
