"""What stands in for secrets, links, waits and reminders while nothing really runs."""

from __future__ import annotations

from collections.abc import Callable
from datetime import datetime

from workflow.level2.scope import SampleSecrets
from workflow.steps.base import Services
from workflow.trials.drawing import Drawing
from workflow.trials.sampled import notice_of, sample_link
from workflow.values import Value


def harmless_services(now: Callable[[], datetime]) -> Services:
    """With a clock, and without a network."""
    return Services(now=now, sleep=_no_sleep, secrets=SampleSecrets(), link=sample_link)


def notice(drawing: Drawing, approval: str, index: int) -> dict[str, Value]:
    """An example of what the steps behind an approval's port `remind` get."""
    return notice_of(approval, drawing.steps[approval].data, index)


async def _no_sleep(seconds: float) -> None:
    """What only waits is over at once."""
