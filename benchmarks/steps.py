"""Custom steps for W1 to W3 and other benchmarks. `harness/project.py` deploys them as a project."""

from __future__ import annotations

import time
from typing import Any

from thaiyyal import step_type


@step_type("add_one", effect="write")
def add_one(number: float) -> float:
    return number + 1


@step_type("add_one_pure", effect="pure")
def add_one_pure(number: float) -> float:
    return number + 1


@step_type("busy_for", effect="read")
def busy_for(value: object = None, *, seconds: float) -> float:
    """A task of known length that needs no core."""
    time.sleep(seconds)
    return seconds


@step_type("hand_over", effect="write")
def hand_over(previous: dict[str, Any] | None) -> dict[str, Any]:
    """Tells how long after the end of the step before it began. All nodes are on one machine and share its clock."""
    began = time.monotonic()
    took = [*previous["took"], began - previous["ended"]] if previous else []
    return {"took": took, "ended": time.monotonic()}


@step_type("turn", effect="write")
def turn(text: str) -> str:
    """Another text that is as long."""
    return text[1:] + text[:1]
