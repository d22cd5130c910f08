"""The result of one `doctor` check."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final, Literal

Verdict = Literal["ok", "warn", "fail", "unknown"]
"""The status of a check.

`unknown` is neither a problem nor a pass. Either the check could not run (at all, or on this machine), or it found a
deliberate setting that is worth knowing about.
"""


_LABELS: Final = {
    "agreements": "break-glass",
    "closed days": "calendars",
    "goals": "SLOs",
    "limits": "resource limits",
    "losses survived": "fault tolerance",
    "outside time": "audit timestamps",
    "packages": "integrations",
    "refused steps": "denied steps",
    "walls": "sandbox",
}
"""The table labels of checks. Their names appear in `--json` output, so the names themselves cannot change."""


@dataclass(frozen=True, slots=True)
class HealthFinding:
    """The result of one check: its name, verdict and description, and advice if the verdict is not `ok`."""

    check: str
    verdict: Verdict
    text: str
    what_to_do: str = ""

    @property
    def label(self) -> str:
        """The name of the check as the table shows it."""
        return _LABELS.get(self.check, self.check)
