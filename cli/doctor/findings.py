"""The result of one `doctor` check."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

Verdict = Literal["ok", "warn", "fail", "unknown"]
"""The status of a check.

`unknown` is neither a problem nor a pass. Either the check could not run (at all, or on this machine), or it found a
deliberate setting that is worth knowing about.
"""


@dataclass(frozen=True, slots=True)
class HealthFinding:
    """The result of one check: its name, verdict and description, and advice if the verdict is not `ok`."""

    check: str
    verdict: Verdict
    text: str
    what_to_do: str = ""
