"""A step whose failures no retry cures: the quickest way to real suggestions."""

from __future__ import annotations

from thaiyyal import StepFailed, step_type


@step_type("t.refused", effect="read")
async def refused(*, code: str) -> None:
    raise StepFailed("it is refused", code=code)
