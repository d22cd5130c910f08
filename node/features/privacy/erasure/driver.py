"""Proposes the next step of each erasure, on the leader. It remembers only when to check again."""

from __future__ import annotations

import asyncio
import logging
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple

from node.authorization.caller import NODE_SUBJECT, Caller
from node.coordinator.state.executions.execution import Execution
from node.errors import Conflict, NotFound
from node.features.privacy.erasure import state as c
from node.features.privacy.erasure.item_rows import ROWS_PER_BATCH
from node.features.privacy.erasure.receipts import build_receipt, sign_receipt, summary_of
from node.features.privacy.erasure.rows import (
    ERASURES,
    OPEN,
    SCRUBBING,
    SCRUBS,
    Erasure,
    ErasureBlockers,
    ErasureKey,
    is_scrubbed,
    old_copies_of,
    replica_nodes,
)
from node.features.privacy.erasure.survey import ErasureSurvey, survey_subject
from node.features.privacy.protection.legal_holds import HOLDS
from node.schema.feature_levels import LEVEL_0_24

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

log = logging.getLogger(__name__)

_ROWS_PER_S: Final = 500.0
"""The rate at which rows are rechecked for erasures that are only waiting. It uses about 1 % of a core."""
_LATE_START_WINDOW_S: Final = 3600.0
"""Executions that start within this time after the deadline are terminated too.

Otherwise, the erasure of a data subject with frequent new executions would never finish.
"""
_NAMED_MAX: Final = 10


class _LastCheck(NamedTuple):
    """The most recent check of a waiting erasure."""

    conditions: tuple[object, ...]  # a change triggers the next check immediately
    applied_index: int
    at: float
    rows: int


class ErasureDriver:
    """Advances all unfinished erasures during one leadership term."""

    def __init__(self, leader: Coordinator) -> None:
        self._leader = leader
        self._last_checks: dict[ErasureKey, _LastCheck] = {}
        self._replica_nodes: tuple[str, ...] = ()  # those already recorded in all erasures

    async def step(self) -> None:
        """Do all work that is possible now. Raises any error from proposing a command."""
        leader = self._leader
        if (nodes := replica_nodes(leader.state)) != self._replica_nodes:
            erasures = ERASURES.of(leader.state)
            if any(set(nodes).difference(erasures[key].nodes) for key in erasures.unfinished):
                await leader.commands.propose(c.RecordReplicaNodes())
            self._replica_nodes = nodes
        pause_s = sum([check.rows + 1 for check in self._last_checks.values()]) / _ROWS_PER_S
        for key in [key for key in ERASURES.of(leader.state).unfinished if leader.serves(key[0])]:
            erasure = ERASURES.of(leader.state).get(key)
            if erasure is not None and erasure.subject and self._is_due(key, erasure, pause_s):
                # withdrawn, or new rows appeared: the next check handles it
                with suppress(Conflict, NotFound):
                    await (self._erase if erasure.status == OPEN else self._unblock_rows)(key, erasure)
                await asyncio.sleep(0)
        if 0.0 < SCRUBS.of(leader.state).last.due <= leader.cluster_clock.now():
            await leader.commands.propose(c.StartScrub())
        for key in [key for key in ERASURES.of(leader.state).unfinished if leader.serves(key[0])]:
            erasure = ERASURES.of(leader.state).get(key)
            if (
                erasure is not None
                and erasure.status == SCRUBBING
                and is_scrubbed(leader.state, erasure.scrub)
                and not old_copies_of(leader.state, key[0])
            ):
                await self._finish(key, erasure)

    def _conditions(self, erasure: Erasure) -> tuple[object, ...]:
        return (
            erasure.status,
            erasure.key,
            erasure.now_at,
            erasure.takes_shared,
            HOLDS.of(self._leader.state).changes,
        )

    def _is_due(self, key: ErasureKey, erasure: Erasure, pause_s: float) -> bool:
        last = self._last_checks.get(key)
        if last is None or last.conditions != self._conditions(erasure):
            return True
        may_differ = erasure.left.live > 0 or last.applied_index != self._leader.replica.applied_index
        return may_differ and self._leader.cluster_clock.now() >= last.at + pause_s

    async def _erase(self, key: ErasureKey, erasure: Erasure) -> None:
        leader = self._leader
        self._last_checks.pop(key, None)
        conditions, index, now = (
            self._conditions(erasure),
            leader.replica.applied_index,
            leader.cluster_clock.now(),
        )
        survey = await survey_subject(leader, erasure.subject, takes_shared=erasure.takes_shared)
        late = [(x.id, row) for x, row in survey.live if self._deadline(erasure, x) <= now]
        for start in range(0, len(late), ROWS_PER_BATCH):
            batch = late[start : start + ROWS_PER_BATCH]
            await leader.commands.propose(c.TerminateForErasure(*key, batch), size=64 * len(batch))
        if late:
            survey = await survey_subject(leader, erasure.subject, takes_shared=erasure.takes_shared)
        await self._propose_rows(key, survey.to_bar + survey.erasable)
        if len(survey.erasable) == survey.found.rows:
            await leader.commands.propose(c.ForgetSubject(*key, OPEN))
            return
        blockers = self._blockers(erasure, survey)
        if blockers != ERASURES.of(leader.state).get(key, erasure).left:
            await leader.commands.propose(c.RecordErasureBlockers(*key, blockers))
        self._last_checks[key] = _LastCheck(conditions, index, now, survey.found.rows - len(survey.erasable))

    async def _unblock_rows(self, key: ErasureKey, erasure: Erasure) -> None:
        """Make the rows of a withdrawn erasure readable again, unless another open erasure blocks them too."""
        self._last_checks.pop(key, None)
        barred = set((await survey_subject(self._leader, erasure.subject, takes_shared=True)).barred)
        for (tenant, _), other in list(ERASURES.of(self._leader.state).items()):
            if barred and tenant == key[0] and other.status == OPEN:
                barred -= set((await survey_subject(self._leader, other.subject, takes_shared=True)).barred)
                await asyncio.sleep(0)
        await self._propose_rows(key, sorted(barred))
        await self._leader.commands.propose(c.ForgetSubject(*key, erasure.status))

    async def _propose_rows(self, key: ErasureKey, ids: list[bytes]) -> None:
        start = 0
        while batch := ids[start : start + ROWS_PER_BATCH]:
            start += await self._leader.commands.propose(c.EraseKeyRows(*key, batch), size=24 * len(batch))

    def _deadline(self, erasure: Erasure, x: Execution) -> float:
        """Return when the erasure terminates a live execution.

        A legal hold can keep an erasure open. An execution that starts long after the request gets its own grace
        period.
        """
        wait_s = self._leader.state.limits.data.live_wait_s
        ends = [
            end
            for end in (erasure.now_at, erasure.at + wait_s)
            if end and x.created_at <= end + _LATE_START_WINDOW_S
        ]
        return min(ends, default=x.created_at + wait_s)

    def _blockers(self, erasure: Erasure, survey: ErasureSurvey) -> ErasureBlockers:
        named = survey.live[:_NAMED_MAX] if self._leader.state.level >= LEVEL_0_24 else []
        return ErasureBlockers(
            len(survey.live),
            max([self._deadline(erasure, x) for x, _ in survey.live], default=0.0),
            len(survey.held),
            tuple(sorted(survey.holds)[:_NAMED_MAX]),
            0 if erasure.takes_shared else survey.found.shared,
            tuple([x.id for x, _ in named]),
        )

    async def _finish(self, key: ErasureKey, erasure: Erasure) -> None:
        leader, (tenant, number) = self._leader, key
        assert leader.signer is not None, "a node that leads has its certificate"
        scrub, now = SCRUBS.of(leader.state).last, leader.cluster_clock.now()
        receipt = build_receipt(key, erasure, scrub, replica_nodes(leader.state), now)
        text = sign_receipt(receipt, number, leader.signer(), wall=leader.clock.wall())
        await leader.commands.propose(
            c.FinishErasure(tenant, number, text, summary_of(erasure.gone)),
            size=len(text),
            caller=Caller(NODE_SUBJECT, tenant, "", ""),
        )
        log.info("completed an erasure", extra={"event": "erasure.done", "tenant": tenant, "number": number})
