"""What stands in for secrets, links, waits and reminders while nothing really runs."""

from __future__ import annotations

from collections.abc import Callable
from datetime import datetime

from node.features.editor.test_runs.planning.editor_workflow import EditorWorkflow
from node.language.mocks.sample_steps import example_reminder, sample_link
from node.language.steps.base import Services
from node.language.v2.expressions.scope import SampleSecrets
from node.language.values import Value


def preview_services(now: Callable[[], datetime]) -> Services:
    """With a clock, and without a network."""
    return Services(now=now, sleep=_no_sleep, secrets=SampleSecrets(), link=sample_link)


def preview_reminder(workflow: EditorWorkflow, approval: str, index: int) -> dict[str, Value]:
    """An example of what the steps behind an approval's port `remind` get."""
    return example_reminder(approval, workflow.steps[approval].data, index)


async def _no_sleep(seconds: float) -> None:
    """What only waits is over at once."""
