"""Sends the query of an `analytics` step from the runner to the node's access broker."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

from node.language import errors
from node.worker.python_steps.user_steps import current_attempt
from thaiyyal.step_types import StepFailed


async def run_analytics_query(step: str, query: Mapping[str, Any]) -> Mapping[str, Any]:
    """Implement `Services.ask_tables`. The response is parsed here to spare the node's event loop."""
    attempt = current_attempt.get()
    attempt.step = step
    try:
        response = await attempt.await_answer(step, "rows", json.dumps(query, ensure_ascii=False))
    except StepFailed as error:
        raise errors.StepFailed(
            f"analytics: {error.message}", code=error.code, retryable=error.retryable
        ) from None
    found: Mapping[str, Any] = json.loads(response)
    return found
