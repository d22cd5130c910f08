"""The leader's work on erasures: it proposes the next step of each. All that it remembers is when to look again."""

from __future__ import annotations

import asyncio
import logging
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple

from node.caller import ITSELF, Caller
from node.coordinator.state.state import Execution
from node.errors import Conflict, NotFound
from node.features.erasure import state as c
from node.features.erasure.batches import ROWS_AT_ONCE
from node.features.erasure.receipts import receipt_of, signed, summary_of
from node.features.erasure.rows import (
    ERASURES,
    OPEN,
    SCRUBBING,
    SCRUBS,
    Erasure,
    ErasureKey,
    Left,
    is_scrubbed,
    keepers,
)
from node.features.erasure.survey import Survey, survey_of

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

log = logging.getLogger(__name__)

_ROWS_PER_S: Final = 500.0
"""That are looked at for erasures that only wait: about 1 % of a core."""
_MEANWHILE_S: Final = 3600.0
"""What starts within so long after the wait has ended is terminated too, or a busy subject would never be erased."""
_HOLDS_NAMED_MAX: Final = 10


class _Look(NamedTuple):
    """The last one at an erasure that waits."""

    given: tuple[object, ...]  # when this changes, the next one is at once
    applied_index: int
    at: float
    rows: int


class Erasing:
    """For one time in office."""

    def __init__(self, leader: Coordinator) -> None:
        self._leader = leader
        self._looks: dict[ErasureKey, _Look] = {}
        self._keepers: tuple[str, ...] = ()  # that all erasures know of

    async def step(self) -> None:
        """All that can be done now. Raises what proposing does."""
        leader = self._leader
        if (nodes := keepers(leader.state)) != self._keepers:
            erasures = ERASURES.of(leader.state)
            if any(set(nodes).difference(erasures[key].nodes) for key in erasures.unfinished):
                await leader.propose(c.NoteKeepers())
            self._keepers = nodes
        pause_s = sum([look.rows + 1 for look in self._looks.values()]) / _ROWS_PER_S
        for key in list(ERASURES.of(leader.state).unfinished):
            erasure = ERASURES.of(leader.state).get(key)
            if erasure is not None and erasure.subject and self._is_due(key, erasure, pause_s):
                with suppress(
                    Conflict, NotFound
                ):  # it was withdrawn, or more has come: the next look sees it
                    await (self._erase if erasure.status == OPEN else self._open_again)(key, erasure)
                await asyncio.sleep(0)
        if 0.0 < SCRUBS.of(leader.state).last.due <= leader.cluster_clock.now():
            await leader.propose(c.BeginScrub())
        for key in list(ERASURES.of(leader.state).unfinished):
            erasure = ERASURES.of(leader.state).get(key)
            if (
                erasure is not None
                and erasure.status == SCRUBBING
                and is_scrubbed(leader.state, erasure.scrub)
            ):
                await self._finish(key, erasure)

    def _given(self, erasure: Erasure) -> tuple[object, ...]:
        return (
            erasure.status,
            erasure.key,
            erasure.now_at,
            erasure.takes_shared,
            self._leader.state.holds.changes,
        )

    def _is_due(self, key: ErasureKey, erasure: Erasure, pause_s: float) -> bool:
        last = self._looks.get(key)
        if last is None or last.given != self._given(erasure):
            return True
        may_differ = erasure.left.live > 0 or last.applied_index != self._leader.replica.applied_index
        return may_differ and self._leader.cluster_clock.now() >= last.at + pause_s

    async def _erase(self, key: ErasureKey, erasure: Erasure) -> None:
        leader = self._leader
        self._looks.pop(key, None)
        given, index, now = self._given(erasure), leader.replica.applied_index, leader.cluster_clock.now()
        survey = await survey_of(leader, erasure.subject, takes_shared=erasure.takes_shared)
        late = [(x.id, row) for x, row in survey.live if self._deadline(erasure, x) <= now]
        for start in range(0, len(late), ROWS_AT_ONCE):
            some = late[start : start + ROWS_AT_ONCE]
            await leader.propose(c.EndExecutions(*key, some), size=64 * len(some))
        if late:
            survey = await survey_of(leader, erasure.subject, takes_shared=erasure.takes_shared)
        await self._propose_rows(key, survey.to_bar + survey.free)
        if len(survey.free) == survey.found.rows:
            await leader.propose(c.ForgetSubject(*key, OPEN))
            return
        left = self._left(erasure, survey)
        if left != ERASURES.of(leader.state).get(key, erasure).left:
            await leader.propose(c.NoteLeft(*key, left))
        self._looks[key] = _Look(given, index, now, survey.found.rows - len(survey.free))

    async def _open_again(self, key: ErasureKey, erasure: Erasure) -> None:
        """But for what another erasure has barred too."""
        self._looks.pop(key, None)
        barred = set((await survey_of(self._leader, erasure.subject, takes_shared=True)).barred)
        for (tenant, _), other in list(ERASURES.of(self._leader.state).items()):
            if barred and tenant == key[0] and other.status == OPEN:
                barred -= set((await survey_of(self._leader, other.subject, takes_shared=True)).barred)
                await asyncio.sleep(0)
        await self._propose_rows(key, sorted(barred))
        await self._leader.propose(c.ForgetSubject(*key, erasure.status))

    async def _propose_rows(self, key: ErasureKey, ids: list[bytes]) -> None:
        start = 0
        while some := ids[start : start + ROWS_AT_ONCE]:
            start += await self._leader.propose(c.EraseRows(*key, some), size=24 * len(some))

    def _deadline(self, erasure: Erasure, x: Execution) -> float:
        """One that starts long after the request, which a hold has kept open, has a wait of its own."""
        wait_s = self._leader.state.limits.data.live_wait_s
        ends = [
            end for end in (erasure.now_at, erasure.at + wait_s) if end and x.created_at <= end + _MEANWHILE_S
        ]
        return min(ends, default=x.created_at + wait_s)

    def _left(self, erasure: Erasure, survey: Survey) -> Left:
        return Left(
            len(survey.live),
            max([self._deadline(erasure, x) for x, _ in survey.live], default=0.0),
            len(survey.held),
            tuple(sorted(survey.holds)[:_HOLDS_NAMED_MAX]),
            0 if erasure.takes_shared else survey.found.shared,
        )

    async def _finish(self, key: ErasureKey, erasure: Erasure) -> None:
        leader, (tenant, number) = self._leader, key
        assert leader.signer is not None, "a node that leads has its certificate"
        scrub, now = SCRUBS.of(leader.state).last, leader.cluster_clock.now()
        receipt = receipt_of(key, erasure, scrub, keepers(leader.state), now)
        text = signed(receipt, number, leader.signer(), wall=leader.clock.wall())
        await leader.propose(
            c.FinishErasure(tenant, number, text, summary_of(erasure.gone)),
            size=len(text),
            caller=Caller(ITSELF, tenant, "", ""),
        )
        log.info("an erasure is done", extra={"event": "erasure.done", "tenant": tenant, "number": number})
