"""Which records of the audit log somebody looks for."""

from __future__ import annotations

from typing import Final

from msgspec import Struct
from msgspec.json import encode

from node.coordinator.state.audit.audit_records import DONE, REPEATED, AuditRecord

_NEEDLES_MAX: Final = 200


class AuditRecordFilter(Struct, frozen=True, kw_only=True):
    """What is left out means any."""

    tenant: str | None = None
    who: str = ""
    """A part of the subject."""
    actions: frozenset[str] = frozenset()
    target: str = ""
    refused: bool = False
    since_ms: float = 0.0
    until_ms: float = 0.0
    """Only what is earlier; 0: no end."""

    def matches(self, record: AuditRecord) -> bool:
        """Is this one of them?"""
        return (
            self.tenant in (None, record.tenant)
            and self.who in record.who
            and (not self.actions or record.action in self.actions)
            and self.target in ("", record.target)
            and not (self.refused and record.outcome in (DONE, REPEATED))
            and self.overlaps(record.at, record.at)
        )

    def needles(self) -> list[list[bytes]]:
        """The text of each of them has one of each list."""
        found = [
            [b'"target":' + encode(self.target)] if self.target else [],
            [encode(self.who)[1:-1]] if self.who else [],
            [b'"outcome":'] if self.refused else [],
            [b'"action":' + encode(action) for action in sorted(self.actions)],
        ]
        return [any_of for any_of in found if 0 < len(any_of) <= _NEEDLES_MAX]

    def overlaps(self, since_ms: int, until_ms: int) -> bool:
        """May one be among records of these times?"""
        return until_ms >= self.since_ms and not (self.until_ms and since_ms >= self.until_ms)
