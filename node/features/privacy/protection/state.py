"""The tables that protect classified values, and the commands that record reads and uploads."""

from __future__ import annotations

from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from node.coordinator.run.transition import Transition
from node.coordinator.state.commands import AuditDescription, Command, InternalCommand
from node.coordinator.state.effects import FeatureRecord
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.tables import encode
from node.features.privacy.protection.data_classes import CLASSES as CLASSES
from node.features.privacy.protection.data_classes import STORED_CLASSIFICATIONS as STORED_CLASSIFICATIONS
from node.features.privacy.protection.inherited_classes import INHERITANCE as INHERITANCE
from node.features.privacy.protection.key_rows import KEY_ROWS as KEY_ROWS
from node.features.privacy.protection.key_rows import SUBJECTS as SUBJECTS
from node.features.privacy.protection.key_rows import key_rows_of, tenant_of_key_row
from node.features.privacy.protection.legal_holds import HELD_PAYLOADS as HELD_PAYLOADS
from node.features.privacy.protection.legal_holds import HOLDS as HOLDS
from node.values.classified_format import DataClasses, merge_classes

READ_LOG_PREFIX: Final = "read/"
"""The prefix of a read record's `owner`. An execution id or the key row of a stored value follows it."""
_LINES_BITS: Final = 20  # low bits of `line`, which number the records of one batch


class ClassifiedDataRead(Struct, frozen=True, array_like=True):
    """A record that someone read values of these data classes. It belongs to the execution or the stored value."""

    at: float
    who: str
    classes: DataClasses
    why: str
    request: str


class RecordRead(Command, frozen=True, tag=178):
    """Record the data classes that the caller is about to read, in the audit log and with each execution."""

    tenant_from = ("", "tenant")
    seen: dict[str, DataClasses]
    why: str

    def apply(self, t: Transition) -> None:
        who, request = (t.caller.subject, t.caller.request_id) if t.caller is not None else ("", "")
        for owner, classes in self.seen.items():
            line = (t.state.audit.number << _LINES_BITS) + len(t.fx.recorded)
            read = encode(ClassifiedDataRead(t.now, who, classes, self.why, request))
            t.fx.recorded.append(FeatureRecord(READ_LOG_PREFIX + owner, line, t.state.accepted, t.now, read))

    def audit_description(self) -> AuditDescription:
        more = f" and {len(self.seen) - 1} more" if len(self.seen) > 1 else ""
        about = ", ".join(merge_classes(*self.seen.values())) + (f": {self.why}" if self.why else "")
        return AuditDescription("readData", next(iter(self.seen), "") + more, about)


marked_uploads_max: Final = 1000
"""The maximum number of an execution's tracked uploads that are still stored."""


class TrackClassifiedUploads(InternalCommand, frozen=True, tag=221):
    """Add uploads to a key row, so that they are deleted with its keys unless they expire first.

    A running execution has made encrypted copies of them. The uploads in its inputs are listed when its row is created.
    """

    tenant_from = ("row", tenant_of_key_row)
    row: bytes
    names: list[bytes]

    def apply(self, t: Transition) -> None:
        row = key_rows_of(t.state).get(self.row)
        if row is None or not row.seed:
            raise Refusal("conflict", "the classified data of the execution is erased")
        names = [name for name in dict.fromkeys([*row.uploads, *self.names]) if name in t.state.payloads.rows]
        if len(names) > marked_uploads_max:
            text = (
                f"the execution has received {len(names)} uploads that are still stored: use a shorter "
                "keep_s for them"
            )
            raise Refusal("overloaded", text, limit="marked_uploads_max")
        key_rows_of(t.state).put(self.row, replace(row, uploads=tuple(names)))
