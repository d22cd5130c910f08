"""The query that builds a debug bundle on the leader, and audits it before it is sent."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from msgspec import Struct

from node.cluster.rpc.queries import Query
from node.coordinator.state.audit.audit_records import TEXT_CHARS_MAX
from node.errors import Overloaded, StorageFull, Unavailable
from node.features.debugging.bundles.state import RecordExport
from node.features.debugging.recordings.process.pool import RecordingJobPool
from node.values.fields import BigValue, Plain

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class BundleExportResponse(Struct, frozen=True, array_like=True):
    """A bundle file as an encoded value, and the IDs of its executions.

    `on_record` lists the (row, data class) pairs that are already recorded as read and need no second audit record.
    """

    file: BigValue
    ids: list[str]
    on_record: list[tuple[Plain, str]]


class GetBundle(Query[BundleExportResponse], frozen=True):
    """Exports a bundle. `values` comes from `parse_selectors`, and `with_logs` means the caller will add logs.

    Raises `NotFound`, `NotRecorded`, `RequestInvalid`, `TooLarge`, `Overloaded` or `Unavailable`.
    """

    method = "engine.bundle"
    allowed_callers = "any node"
    execution_id: str
    values: tuple[str, ...]
    with_logs: bool

    async def execute(self, leader: Coordinator) -> BundleExportResponse:
        from node.features.debugging.bundles.format.job import ExportBundleJob  # most nodes never make one

        made, _, on_record = await leader.singleton(RecordingJobPool).compute(
            ExportBundleJob(self.execution_id, self.values)
        )
        try:
            for about in _audit_details(self.values, len(made.ids) - 1, with_logs=self.with_logs):
                await leader.commands.propose(RecordExport(self.execution_id, about), size=len(about))
        except (Overloaded, StorageFull) as error:
            raise Unavailable(f"the export cannot be recorded in the audit log: {error.message}") from None
        return BundleExportResponse(made.file, made.ids, on_record)


def _audit_details(values: Sequence[str], children: int, *, with_logs: bool) -> Iterator[str]:
    """Yield the audit text of an export, split into several records if the names do not fit into one."""
    extras = [f"children: {children}"] * bool(children) + ["with logs"] * with_logs
    text = "; ".join([*extras, "values:"])
    for name in values or ("none",):
        if len(text) + 2 + len(name) > TEXT_CHARS_MAX:
            yield text
            text = "more values:"
        text += f" {name}" if text.endswith("values:") else f", {name}"
    yield text
