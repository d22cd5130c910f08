"""Request bodies for a workflow that sleeps: it has a business key, and waits up to 30 days for a signal."""

from __future__ import annotations

import json
from collections.abc import Iterable
from typing import Any, Final

_WORKFLOW: Final = {
    "language": 2,
    "policy": {"key": "inputs.customer"},
    "nodes": [{"id": "renewal", "type": "wait_signal", "data": {"name": "renewed", "timeout": "720h"}}],
}
REGISTRATION: Final = json.dumps({"id": "customer", "workflow": _WORKFLOW}).encode()


def batch_of(customers: Iterable[int]) -> bytes:
    """Return the body of a batch that starts one execution for each customer."""
    starts = [{"workflow_id": "customer", "inputs": _inputs(number)} for number in customers]
    return json.dumps({"executions": starts}).encode()


def _inputs(number: int) -> dict[str, Any]:
    return {"customer": f"c{number}", "plan": "professional", "seats": 25, "currency": "EUR"}
