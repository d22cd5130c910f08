"""The leader queries that create listeners, store their test calls and return them.

A listener lives only in the leader's memory, because its user is watching and can listen again after an election. All
three requests are idempotent, so they are queries.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from msgspec import Struct
from msgspec.structs import replace

from node.cluster.rpc.queries import Query
from node.errors import NotFound, Overloaded
from node.values.fields import Value

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

LISTENER_NAME: Final = "@test"
"""The name in the URL of a listener. No webhook can have it."""
LISTEN_S: Final = 600.0
TEST_CALL_BYTES_MAX: Final = 256 * 1024
LISTENERS_PER_TENANT_MAX: Final = 20
"""A tenant's next listener replaces its oldest one."""
LISTENERS_MAX: Final = 200


class Listener(Struct, frozen=True, array_like=True):
    """A listener with its latest request. `webhook` names the webhook whose input mapping applies."""

    owner: str
    webhook: str | None
    expires_at: float
    event: Value | None = None


class _Listeners:
    """The listeners of all tenants, by tenant and URL token, oldest first."""

    def __init__(self, leader: Coordinator) -> None:
        self._leader = leader
        self._rows: dict[tuple[str, str], Listener] = {}

    def current(self) -> dict[tuple[str, str], Listener]:
        """Remove the expired listeners, and return the others."""
        now = self._leader.consensus_wall_time()
        for key in [key for key, row in self._rows.items() if row.expires_at <= now]:
            del self._rows[key]
        return self._rows


def _expired() -> NotFound:
    return NotFound("the test URL has expired, or the cluster has a new leader; listen for a test call again")


class OpenTestListener(Query[Listener], frozen=True, tag=14):
    """Creates a listener. Raises `Overloaded`."""

    method = "engine.schedules"
    allowed_callers = "any node"
    tenant: str
    token: str
    owner: str
    webhook: str | None

    async def execute(self, leader: Coordinator) -> Listener:
        rows = leader.singleton(_Listeners).current()
        own = [key for key in rows if key[0] == self.tenant]
        if len(own) >= LISTENERS_PER_TENANT_MAX:
            del rows[own[0]]
        if len(rows) >= LISTENERS_MAX:
            text = f"{LISTENERS_MAX} test URLs are already listening; try again in a few minutes"
            raise Overloaded(text, limit="listeners_max")
        listener = Listener(self.owner, self.webhook, leader.consensus_wall_time() + LISTEN_S)
        return rows.setdefault((self.tenant, self.token), listener)


class CaptureTestCall(Query[None], frozen=True, tag=15):
    """Stores the latest request to a listener. Without `event`, it only checks the token. Raises `NotFound`."""

    method = "engine.schedules"
    allowed_callers = "any node"
    tenant: str
    token: str
    event: Value | None

    async def execute(self, leader: Coordinator) -> None:
        rows, key = leader.singleton(_Listeners).current(), (self.tenant, self.token)
        if key not in rows:
            raise _expired()
        if self.event is not None:
            rows[key] = replace(rows[key], event=self.event)


class GetTestCall(Query[Listener], frozen=True, tag=16):
    """Returns a listener to the user who created it. Raises `NotFound`."""

    method = "engine.schedules"
    masks_credentials = True
    allowed_callers = "any node"
    tenant: str
    token: str
    owner: str

    async def execute(self, leader: Coordinator) -> Listener:
        listener = leader.singleton(_Listeners).current().get((self.tenant, self.token))
        if listener is None or listener.owner != self.owner:
            raise _expired()
        return listener
