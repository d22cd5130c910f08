"""A step that fails on every retry, which is the quickest way to get real suggestions."""

from __future__ import annotations

from thaiyyal import StepFailed, step_type


@step_type("t.refused", effect="read")
async def refused(*, code: str) -> None:
    raise StepFailed("it is refused", code=code)
