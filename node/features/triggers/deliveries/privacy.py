"""Withholds the stored requests that a caller may not read, and deletes those that may have personal data.

Stored requests are not encrypted by data class, so neither masking nor erasure would find personal data in them.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from node.coordinator.leader.security.authorizer import workflow_of
from node.errors import ThaiyyalError
from node.features.triggers.lookups import is_workflow_classified
from node.features.triggers.references import pinned_version
from node.features.triggers.rows import DELIVERIES, Key, WebhookDelivery
from node.features.triggers.run_lifecycle import SCHEDULES
from node.features.triggers.state import DeleteRequestsCommand
from node.features.triggers.stored_deliveries import without_request

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

SWEEP_INTERVAL_S: Final = 5.0
_SWEEP_CHUNK_SIZE, _SWEEP_PAUSE_S = 20, 0.005
"""The number of schedules after which a sweep pauses for other work, and the length of that pause."""


def has_personal_data(leader: Coordinator, key: Key, workflow: str = "") -> bool:
    """Return whether the schedule's workflow is classified, or `workflow`, which the schedule started earlier."""
    schedule = SCHEDULES.of(leader.state).get(key)
    if schedule is None:
        return False
    return is_workflow_classified(leader, key[0], schedule.workflow, pinned_version(schedule)) or (
        workflow not in ("", schedule.workflow) and is_workflow_classified(leader, key[0], workflow, None)
    )


def is_workflow_visible(leader: Coordinator, row: WebhookDelivery) -> bool:
    """Return whether the caller may see the workflow that a delivery was meant for, if that was recorded."""
    return not row.workflow or leader.authorizer.may_read(workflow_of(row.workflow))


def visible_part(leader: Coordinator, key: Key, row: WebhookDelivery) -> WebhookDelivery:
    """Return a delivery, without its request if the caller may neither read nor resend that."""
    is_withheld = has_personal_data(leader, key, row.workflow) or not is_workflow_visible(leader, row)
    return without_request(row) if is_withheld else row


async def sweep_classified_requests(coordinator: Coordinator) -> None:
    """Delete the requests of classified workflows periodically, while this node leads. Runs until cancelled.

    A sweep covers every cause: a new version, a moved label, a canary release, a stored classification or a new class.
    """
    while True:
        await asyncio.sleep(SWEEP_INTERVAL_S)
        if coordinator.is_leading:
            with suppress(ThaiyyalError):  # The next sweep tries again.
                await _sweep(coordinator)


async def _sweep(leader: Coordinator) -> None:
    for number, key in enumerate(DELIVERIES.of(leader.state).schedules(), 1):
        table = DELIVERIES.of(leader.state)
        rows = {id: table[(*key, id)] for id in table.keys_for(key)}
        workflows = {row.workflow for row in rows.values()}
        classified = {each for each in workflows if has_personal_data(leader, key, each)}
        if not leader.serves(key[0]):
            continue
        if ids := [
            id for id, row in rows.items() if row.workflow in classified and row != without_request(row)
        ]:
            await leader.commands.propose(DeleteRequestsCommand(*key, ids))
        if number % _SWEEP_CHUNK_SIZE == 0:
            await asyncio.sleep(_SWEEP_PAUSE_S)
