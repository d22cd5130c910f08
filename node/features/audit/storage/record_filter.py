"""The filter of an audit log search."""

from __future__ import annotations

from typing import Final

from msgspec import Struct
from msgspec.json import encode

from node.coordinator.state.audit.audit_records import DONE, REPEATED, AuditRecord

_NEEDLES_MAX: Final = 200


class AuditRecordFilter(Struct, frozen=True, kw_only=True):
    """Criteria for audit records. An unset field matches every record."""

    tenant: str | None = None
    who: str = ""
    """A substring of the record's subject."""
    actions: frozenset[str] = frozenset()
    target: str = ""
    refused: bool = False
    since_ms: float = 0.0
    until_ms: float = 0.0
    """The exclusive end time, or 0 for none."""
    who_part: str = ""
    """A substring of the subject. Like the next two fields, it is casefolded, and matches in any case."""
    action_parts: tuple[str, ...] = ()
    """Substrings of which the action must contain one."""
    target_part: str = ""
    """A substring of the details, followed by a space and the target."""

    def matches(self, record: AuditRecord) -> bool:
        """Return whether the record meets all criteria."""
        return (
            self.tenant in (None, record.tenant)
            and self.matches_caller(record.who)
            and self.matches_action(record.action)
            and (not self.target_part or self.target_part in f"{record.about} {record.target}".casefold())
            and self.target in ("", record.target)
            and not (self.refused and record.outcome in (DONE, REPEATED))
            and self.overlaps(record.at, record.at)
        )

    def matches_caller(self, subject: str) -> bool:
        """Return whether a record with this subject can match."""
        return self.who in subject and (not self.who_part or self.who_part in subject.casefold())

    def matches_action(self, action: str) -> bool:
        """Return whether a record with this action can match."""
        return (not self.actions or action in self.actions) and (
            not self.action_parts or any(part in action.casefold() for part in self.action_parts)
        )

    def needles(self) -> list[list[bytes]]:
        """Return substrings for a fast prefilter. A matching record's text contains at least one from each list."""
        found = [
            [b'"target":' + encode(self.target)] if self.target else [],
            [encode(self.who)[1:-1]] if self.who else [],
            [b'"outcome":'] if self.refused else [],
            [b'"action":' + encode(action) for action in sorted(self.actions)],
        ]
        return [any_of for any_of in found if 0 < len(any_of) <= _NEEDLES_MAX]

    def overlaps(self, since_ms: int, until_ms: int) -> bool:
        """Return whether this time range overlaps the filter's."""
        return until_ms >= self.since_ms and not (self.until_ms and since_ms >= self.until_ms)
