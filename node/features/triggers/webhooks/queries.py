"""The leader query that lists the recent deliveries of a webhook."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import Struct

from node.cluster.rpc.queries import Query
from node.errors import NotFound, ThaiyyalError
from node.features.triggers.deliveries.privacy import is_workflow_visible, visible_part
from node.features.triggers.rows import DELIVERIES, DeliveryResponse, WebhookDelivery
from node.features.triggers.views import get_authorized_schedule
from node.values.fields import Value

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class DeliveryView(Struct, frozen=True, array_like=True):
    """A stored delivery. `execution_status` is empty if there is no execution, or if it is no longer retained."""

    id: str
    at: float
    method: str
    reason: str
    execution_id: str
    execution_status: str
    response: DeliveryResponse | None
    is_stored: bool
    event: Value | None
    lacks_body: bool = False


class ListDeliveries(Query[list[DeliveryView]], frozen=True, tag=13):
    """Lists a webhook's deliveries, newest first, or with `id` returns one with its content. Raises `NotFound`."""

    method = "engine.schedules"
    masks_credentials = True
    allowed_callers = "any node"
    tenant: str
    name: str
    id: str | None = None

    async def execute(self, leader: Coordinator) -> list[DeliveryView]:
        key, table = (self.tenant, self.name), DELIVERIES.of(leader.state)
        get_authorized_schedule(leader, key)
        rows = {id: table[(*key, id)] for id in reversed(table.keys_for(key)) if self.id in (None, id)}
        if self.id is not None and not rows:
            retained = leader.state.limits.schedules.deliveries_kept
            raise NotFound(f"{self.id!r} is not among the last {retained} deliveries of {self.name!r}")
        ids = [row.execution_id for row in rows.values() if row.execution_id]
        views = await leader.executions.get_many([(id, False) for id in ids])
        statuses = {view.id: view.status for view in views if not isinstance(view, ThaiyyalError)}
        return [
            self._view(leader, id, visible_part(leader, key, row), statuses.get(row.execution_id, ""))
            for id, row in rows.items()
        ]

    def _view(self, leader: Coordinator, id: str, row: WebhookDelivery, status: str) -> DeliveryView:
        response = row.response
        if not is_workflow_visible(leader, row):  # The response's content comes from the execution.
            status, response = "", response and DeliveryResponse(response.status)
        # A row of release 0.22.0 has no workflow, so it is unknown who may read its request.
        event = row.event if self.id is not None and row.event and row.workflow else None
        return DeliveryView(
            id,
            row.at,
            row.method,
            row.reason,
            row.execution_id,
            status,
            response,
            bool(row.event),
            event,
            row.lacks_body,
        )
