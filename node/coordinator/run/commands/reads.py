"""Records who has read classified values, in the audit log and with each execution in the history."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from node.coordinator.run.transition import Transition
from node.coordinator.state.commands import AuditDescription, Command
from node.coordinator.state.effects import FeatureRecord
from node.coordinator.state.tables import encode
from node.feature_levels import CLASSIFICATION_LEVEL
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
    """Record the data classes that the caller is about to read, by execution."""

    feature_level = CLASSIFICATION_LEVEL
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
