"""The replicated list of imported logs, by tenant and name.

A row records a log that every voter must have. The files themselves are copied directly between nodes.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from node.coordinator.state.apply_context import ApplyContext
from node.coordinator.state.commands import AuditDescription, Command
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.tables import Rows, Table
from node.features.analytics.exchange import limits
from node.features.analytics.store.parts import TablePart

__all__ = ["IMPORTED_LOGS", "DeleteImportedLog", "PutImportedLog"]


class ConvertedLog(Struct, array_like=True, frozen=True):
    """The result of converting an XES file.

    `part.log` is the log's ID, and `digest` is the hash of the uncompressed file. `notes` has counts by the keys of
    `case_converter.NOTES`.
    """

    part: TablePart
    events: int
    digest: str
    notes: dict[str, int]


class ImportedLog(Struct, array_like=True, frozen=True):
    """A tenant's imported log. `node` converted the file, and offers the part until the voters have it."""

    converted: ConvertedLog
    node: str
    by: str
    at: float

    @property
    def id(self) -> str:
        """The log's ID, which is new for each import."""
        return self.converted.part.log

    @property
    def revision(self) -> str:
        """The revision that change requests compare (node/coordinator/state/auth/target_versions.py)."""
        return self.id

    @property
    def changed_at(self) -> float:
        """The time of the import. Change requests use it together with `revision`."""
        return self.at


IMPORTED_LOGS: Final = Table(
    "analytics_logs",
    "tenant TEXT, name TEXT, row BLOB",
    Rows[tuple[str, str], ImportedLog],
    home="tenant",
    is_copied=False,  # The log files are not copied either.
)


class PutImportedLog(Command, frozen=True, tag=370):
    """Registers an imported log.

    A log with the same name is replaced only if its content is identical or `replaces` is set. `bytes_max` limits the
    total size of all tenants' logs.
    """

    tenant: str
    name: str
    converted: ConvertedLog
    node: str
    by: str
    replaces: bool
    bytes_max: int

    def apply(self, context: ApplyContext) -> ImportedLog:
        logs, key = IMPORTED_LOGS.of(context.state), (self.tenant, self.name)
        known = logs.get(key)
        if known is not None and not self.replaces and known.converted.digest != self.converted.digest:
            text = f"a log named {self.name} already exists"
            raise Refusal("conflict", f"{text}; choose another name, or use --replace (`replace=1`)")
        self._check_quota([log.converted.part for other, log in logs.items() if other != key])
        log = logs[key] = ImportedLog(self.converted, self.node, self.by, context.now)
        return log

    def _check_quota(self, others: list[TablePart]) -> None:
        own, size = [part.bytes for part in others if part.tenant == self.tenant], self.converted.part.bytes
        if len(own) >= limits.logs_of_tenant_max:
            raise _quota_error(f"this tenant has {len(own)} imported logs", "logs_of_tenant_max")
        if sum(own) + size > limits.log_bytes_of_tenant_max:
            text = f"the logs of this tenant would use more than {limits.log_bytes_of_tenant_max} bytes"
            raise _quota_error(text, "log_bytes_of_tenant_max")
        if sum(part.bytes for part in others) + size > self.bytes_max:
            text = f"the logs of all tenants would use more than {self.bytes_max} bytes"
            raise _quota_error(text, f"1/{limits.LOGS_SHARE} of analytics_bytes_max")

    def audit_description(self) -> AuditDescription:
        return AuditDescription("putAnalyticsLog", self.name)


def _quota_error(text: str, limit: str) -> Refusal:
    """Return a `conflict` error for an exceeded limit. With `overloaded`, clients would upload the file again."""
    return Refusal(
        "conflict", f"{text} (limit: {limit}); delete one of the logs in `thaiyyal-node analytics logs list`"
    )


class DeleteImportedLog(Command, frozen=True, tag=371):
    """Removes an imported log from the list. Voters then delete its rows."""

    tenant: str
    name: str

    def apply(self, context: ApplyContext) -> ImportedLog:
        logs = IMPORTED_LOGS.of(context.state)
        known = logs.get((self.tenant, self.name))
        if known is None:
            text = f"there is no imported log {self.name}; `thaiyyal-node analytics logs list` lists them"
            raise Refusal("not_found", text)
        del logs[self.tenant, self.name]
        return known

    def audit_description(self) -> AuditDescription:
        return AuditDescription("deleteAnalyticsLog", self.name)
