"""Finds the payloads of executions that had already ended when a legal hold was placed.

Only their records refer to these payloads, so the leader reads the records once. Until it has finished, no payload of
the tenant is deleted (`LegalHolds.may_retain_payload`).
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from node.authorization.caller import NODE_SUBJECT, Caller, acting_as
from node.errors import NotFound
from node.features.privacy.erasure.state import AddLegalHoldPayloads
from node.features.privacy.erasure.survey import resolve_legal_holds
from node.features.privacy.protection.legal_holds import HOLDS, HoldKey, LegalHold
from node.values.references import HASH_BYTES

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

_HASHES_PER_COMMAND: Final = 1000


async def record_hold_payloads(leader: Coordinator, key: HoldKey, hold: LegalHold) -> None:
    """Add the payloads of the covered executions to a legal hold.

    Raises NotFound if the hold is released meanwhile, and any error from proposing a command.
    """
    found: list[bytes] = []

    async def propose_batch(*, is_last: bool) -> None:
        batch, found[:] = found[:_HASHES_PER_COMMAND], found[_HASHES_PER_COMMAND:]
        await leader.commands.propose(
            AddLegalHoldPayloads(*key, hold.at, batch, is_last), size=HASH_BYTES * len(batch)
        )

    if key[0] in leader.state.payloads.bytes_of:
        async for id in _executions(leader, key[0], hold):
            with suppress(NotFound):  # its history has already expired
                x = await leader.executions.find(id)
                found += x.payloads or () if x.tenant == key[0] else ()
            while len(found) > _HASHES_PER_COMMAND:
                await propose_batch(is_last=False)
            await asyncio.sleep(0)
    await propose_batch(is_last=True)


async def _executions(leader: Coordinator, tenant: str, hold: LegalHold) -> AsyncIterator[str]:
    if not hold.workflow:
        await resolve_legal_holds(leader)
        for id in (
            [hold.execution] if hold.execution else HOLDS.of(leader.state).executions_about(hold.subject)
        ):
            yield id
        return
    cursor: str | None = None
    while True:
        # otherwise this lists the default tenant's workflow
        with acting_as(Caller(NODE_SUBJECT, tenant, "", "")):
            page = await leader.executions.page(workflow=hold.workflow, limit=500, cursor=cursor)
        for item in page.items:
            yield item.id
        if (cursor := page.cursor) is None:
            return
