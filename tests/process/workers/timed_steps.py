"""A step that runs for a given time and returns its start and end times."""

from __future__ import annotations

import time

from thaiyyal import step_type


@step_type("take", effect="read")
def take(*, seconds: float) -> dict[str, float]:
    began = time.time()
    time.sleep(seconds)
    return {"began": began, "ended": time.time()}
