"""What is asked about imported logs. To rules a log is the workflow `log/NAME`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from node.caller import who_asks
from node.cluster.questions import Change, Question
from node.errors import NotFound
from node.features.analytics.exchange import limits, state
from node.features.analytics.exchange.state import IMPORTED_LOGS, Converted, ImportedLog
from node.features.analytics.schema import LOG_PREFIX

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

__all__ = ["DeleteImportedLog", "ListImportedLogs", "PutImportedLog"]


class ListImportedLogs(Question[list[tuple[str, ImportedLog]]], frozen=True, tag=20):
    """(name, log) of those that the caller may read, by name."""

    method = "engine.analytics"
    asked_by = "any node"
    tenant: str

    async def answer(self, leader: Coordinator) -> list[tuple[str, ImportedLog]]:
        sees, logs = leader.rights.sees(), IMPORTED_LOGS.of(leader.state)
        names = sorted(name for tenant, name in logs if tenant == self.tenant)
        return [(name, logs[self.tenant, name]) for name in names if sees is None or sees(LOG_PREFIX + name)]


class PutImportedLog(Change[ImportedLog], frozen=True, tag=370):
    """Raises Conflict."""

    asked_by = "any node"
    name: str
    converted: Converted
    node: str
    replaces: bool

    async def answer(self, leader: Coordinator, in_doubt: bool) -> ImportedLog:
        leader.rights.check_workflow(LOG_PREFIX + self.name)
        tenant, bytes_max = (
            self.converted.part.tenant,
            leader.settings.analytics_bytes_max // limits.LOGS_SHARE,
        )
        log: ImportedLog = await leader.propose(
            state.PutImportedLog(
                tenant, self.name, self.converted, self.node, who_asks()[0], self.replaces, bytes_max
            )
        )
        return log


class DeleteImportedLog(Change[str], frozen=True, tag=371):
    """Gives the id that it had. Raises NotFound."""

    asked_by = "any node"
    tenant: str
    name: str

    async def answer(self, leader: Coordinator, in_doubt: bool) -> str:
        leader.rights.check_workflow(LOG_PREFIX + self.name)
        try:
            log: ImportedLog = await leader.propose(state.DeleteImportedLog(self.tenant, self.name))
        except NotFound:
            if in_doubt:
                return ""
            raise
        return log.id
