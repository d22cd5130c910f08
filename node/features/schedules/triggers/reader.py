"""One partition on the node that holds it: take what has come, start it, and only then acknowledge it."""

from __future__ import annotations

import asyncio
from typing import Final

from node.cluster.payloads.questions import GetMarks
from node.errors import Conflict, ThaiyyalError
from node.features.schedules.definition import definition_of
from node.features.schedules.triggers.duty import OnDuty, Superseded, source_of
from node.features.schedules.triggers.ledger import Planned, Planner
from node.features.schedules.triggers.questions import GetTrigger, OpenReading, ReleaseMessages
from node.features.schedules.triggers.rows import PartitionKey
from node.features.schedules.triggers.sending import Sending, is_for_room
from node.features.schedules.triggers.starting import Starts
from node.features.schedules.triggers.when import Listening
from node.worker.hosts.terms import HostFailed, Read, Reading, Wanted
from thaiyyal.contract.triggers import TriggerContext, position_bytes_max

SWEEP_S: Final = 300.0
"""Of reading, between two sweeps of the ledger: a broker takes up to three minutes to miss a holder that stands
still."""
_IDLE_S: Final = 35.0  # longer than it takes a connection to fail
_QUIET_S: Final = 3.0
"""A reading that has neither said anything nor failed for so long is taken to be well, unless the one before failed."""
_RELEASE_S: Final = 0.01
"""Acknowledgements wait so long for a step that can tell of them."""
_ROOM_S, _ROOM_S_MAX = 0.02, 1.0
_AGAIN_S: Final = 0.2


class Reader(OnDuty):
    """Its fields but `_unswept_s` and `_left` are those of the present reading."""

    _key: PartitionKey
    _planner: Planner
    _sending: Sending
    _released = 0  # as the log has it
    _unswept_s = 0.0
    _left = b""  # of the ledger, when the last reading ended

    async def _work(self) -> None:
        means, (tenant, name, partition) = self._means, self._duty
        assert partition is not None
        self._key = tenant, name, partition
        told = await means.ask(GetTrigger(tenant, name, self.stamp))
        definition, trigger = definition_of(told.definition), told.trigger
        listening, body = definition.listening, definition.body
        assert listening is not None, "its stamp is that of a trigger"
        ledger, begin = await means.ask(OpenReading(*self._key, self.stamp, means.node_id))
        self._planner = Planner(
            partition,
            ledger,
            has_positions=trigger.has_positions,
            batch=listening.batch or 1,
            salt=trigger.known_as,
            equals=listening.equal_messages,
        )
        starts = Starts((tenant, name), definition, told.inputs)
        self._sending = Sending(means, self._key, starts, GetMarks(tenant, None, body.workflow, body.version))
        self._released = 0
        if ledger.left != self._left or self._failures:
            self._unswept_s = 0.0
        context = TriggerContext(name=trigger.known_as, begin=begin, prefetch=listening.prefetch)
        source = source_of(tenant, definition, trigger.pin)
        try:
            async with means.sources.read(source, Wanted(partition, ledger.position, context)) as reading:
                await self._read(reading, listening)
                await self._release()
        except Exception:
            await self._release()
            raise
        self._left = bytes(ledger.left)

    async def _read(self, reading: Reading, listening: Listening) -> None:
        """Until it stops, or the trigger's function has ended."""
        ledger = self._planner.ledger
        reads: list[Read] = []
        due = 0.0  # of the batch that is not full
        while not self._is_stopping:
            begun, wait_s = self._loop.time(), _QUIET_S if self._state == "starting" else _IDLE_S
            if reads:
                wait_s = min(wait_s, max(due - begun, 0.0))
            if ledger.released > self._released:
                wait_s = min(wait_s, _RELEASE_S)
            try:
                taken = await self._within(wait_s, reading.take)
            except HostFailed:
                await self._pass_on(reading, reads)
                raise
            self._goes_well()
            if taken == [] or (taken is None and wait_s == _IDLE_S):
                self._failures = 0
            now, waited = self._loop.time(), len(reads)
            reads += taken or ()
            is_due = taken == [] or (waited and now >= due)
            count = len(reads) if is_due else _in_whole_batches(reads, listening)
            if count or not waited:
                due = now + listening.batch_within_s
            await self._pass_on(reading, reads[:count])
            del reads[:count]
            if not count or taken is None:
                await self._release()
            # Time in which it was held back, or stood still, has brought no redelivery any nearer.
            self._unswept_s += min(self._loop.time() - begun, min(now - begun, wait_s) + 1.0)
            if self._unswept_s >= SWEEP_S + listening.batch_within_s:  # one is looked up when its batch ends
                await self._sweep(reading)
            if taken == []:
                return

    async def _sweep(self, reading: Reading) -> None:
        self._unswept_s = 0.0
        if self._planner.ledger.left or self._planner.ledger.acked:
            await self._commit(reading, [self._planner.sweep()])

    async def _pass_on(self, reading: Reading, reads: list[Read]) -> None:
        behind = None
        for read in reads:
            behind = behind if read.behind is None else read.behind
            if read.position is not None and len(read.position.encode()) > position_bytes_max:
                raise HostFailed(f"a position has more than {position_bytes_max} bytes", code="too_large")
        steps = self._planner.plan(reads)
        if behind is not None:
            self._behind = behind + sum([each.step.messages for each in steps])
        rest = len(reads) - sum([each.reads for each in steps])
        if await self._commit(reading, steps) and rest:
            await reading.acknowledge(rest)

    async def _commit(self, reading: Reading, steps: list[Planned]) -> bool:
        """Nothing more is taken until they all count. False: it stops before. Raises Superseded, HostFailed."""
        pause_s = 0.0
        while steps and not self._is_stopping:
            count = await self._sending.send(steps)
            if count:
                await self._acknowledge(reading, steps[:count])
                steps, pause_s = steps[count:], 0.0
            obstacle = self._sending.obstacle
            if obstacle is None or isinstance(obstacle, Conflict):
                self._goes_well()
            elif is_for_room(obstacle):
                self._state, self._why = "held_back", obstacle.message
            else:
                self._failed(obstacle)
            if steps and (obstacle is not None or not count):
                await self._release()
                pause_s = min(max(2 * pause_s, _ROOM_S), _ROOM_S_MAX)
                await self._pause(pause_s)
        return not steps

    async def _acknowledge(self, reading: Reading, steps: list[Planned]) -> None:
        if messages := sum([each.step.messages for each in steps]):
            self._count(messages)
            self._failures = 0
            self._behind = self._behind and max(self._behind - messages, 0)
        self._released = max(self._released, steps[-1].step.released)
        if not (reads := sum([each.reads for each in steps])):
            return
        if self._planner.releases_first:
            self._planner.acknowledged(steps)
            while not await self._release():  # noqa: ASYNC110 - without a leader it is stopped
                await asyncio.sleep(_AGAIN_S)
            await reading.acknowledge(reads)
        else:
            await reading.acknowledge(reads)
            self._planner.acknowledged(steps)

    async def _release(self) -> bool:
        """Whether the log has it. Until then the next holder may take an equal message for a repetition. Raises
        Superseded."""
        ledger = self._planner.ledger
        if ledger.released > self._released:
            try:
                await self._means.ask(ReleaseMessages(*self._key, ledger.reading, ledger.released))
            except Conflict:
                raise Superseded from None
            except ThaiyyalError:
                return False
            self._released = ledger.released
        return True


def _in_whole_batches(reads: list[Read], listening: Listening) -> int:
    """How many of the first ones need not wait for more."""
    if listening.batch <= 1:
        return len(reads)
    places = [at for at, read in enumerate(reads) if read.is_message]
    over = len(places) % listening.batch
    if not over or (len(places) < listening.batch and len(reads) >= listening.prefetch):
        return len(reads)
    return places[-over]
