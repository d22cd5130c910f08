"""Leader queries and mutations for imported logs. Policies treat a log as the workflow `log/NAME`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from node.authorization.caller import resolve_actor
from node.cluster.rpc.queries import Mutation, Query
from node.errors import NotFound
from node.features.analytics.exchange import limits, state
from node.features.analytics.exchange.state import IMPORTED_LOGS, ConvertedLog, ImportedLog
from node.features.analytics.schema import LOG_PREFIX

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

__all__ = ["DeleteImportedLogMutation", "ListImportedLogs", "PutImportedLogMutation"]


class ListImportedLogs(Query[list[tuple[str, ImportedLog]]], frozen=True, tag=20):
    """Lists the (name, log) pairs that the caller may read, sorted by name."""

    method = "engine.analytics"
    allowed_callers = "any node"
    tenant: str

    async def execute(self, leader: Coordinator) -> list[tuple[str, ImportedLog]]:
        sees, logs = leader.authorizer.visibility_filter(), IMPORTED_LOGS.of(leader.state)
        names = sorted(name for tenant, name in logs if tenant == self.tenant)
        return [(name, logs[self.tenant, name]) for name in names if sees is None or sees(LOG_PREFIX + name)]


class PutImportedLogMutation(Mutation[ImportedLog], frozen=True, tag=370):
    """Registers an imported log. Raises Conflict."""

    allowed_callers = "any node"
    name: str
    converted: ConvertedLog
    node: str
    replaces: bool

    async def execute(self, leader: Coordinator, in_doubt: bool) -> ImportedLog:
        leader.authorizer.check_workflow(LOG_PREFIX + self.name)
        tenant, bytes_max = (
            self.converted.part.tenant,
            leader.settings.analytics_bytes_max // limits.LOGS_SHARE,
        )
        log: ImportedLog = await leader.commands.propose(
            state.PutImportedLog(
                tenant, self.name, self.converted, self.node, resolve_actor()[0], self.replaces, bytes_max
            )
        )
        return log


class DeleteImportedLogMutation(Mutation[str], frozen=True, tag=371):
    """Deletes an imported log and returns its ID. Raises NotFound."""

    allowed_callers = "any node"
    tenant: str
    name: str

    async def execute(self, leader: Coordinator, in_doubt: bool) -> str:
        leader.authorizer.check_workflow(LOG_PREFIX + self.name)
        try:
            log: ImportedLog = await leader.commands.propose(state.DeleteImportedLog(self.tenant, self.name))
        except NotFound:
            if in_doubt:
                return ""
            raise
        return log.id
