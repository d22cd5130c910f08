"""Mocks for secrets, signed links, waits and reminders, used when the editor computes previews."""

from __future__ import annotations

from collections.abc import Callable
from datetime import datetime

from node.features.editor.test_runs.planning.editor_workflow import EditorWorkflow
from node.language.mocks.sample_steps import example_reminder, sample_link
from node.language.steps.base import Services
from node.language.v2.expressions.scope import SampleSecrets
from node.language.values import Value


def preview_services(now: Callable[[], datetime]) -> Services:
    """Return services that have a clock but no network access."""
    return Services(now=now, sleep=_no_sleep, secrets=SampleSecrets(), link=sample_link)


def preview_reminder(workflow: EditorWorkflow, approval: str, index: int) -> dict[str, Value]:
    """Return an example of the input that steps receive from an approval's `remind` port."""
    return example_reminder(approval, workflow.steps[approval].data, index)


async def _no_sleep(seconds: float) -> None:
    """Return immediately, so that previews skip delays."""
