"""What one check of `doctor` says."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

Verdict = Literal["ok", "warn", "fail", "unknown"]
"""`unknown`: no illness by itself, and no tick either: it could not be checked, or not on this machine, or it is how
somebody wanted it, and should be known."""


@dataclass(frozen=True, slots=True)
class HealthFinding:
    """One check: what it is about, how it stands, and what to do unless it is ok."""

    check: str
    verdict: Verdict
    text: str
    what_to_do: str = ""
