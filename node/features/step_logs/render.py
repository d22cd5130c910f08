"""Lines of steps as JSON."""

from __future__ import annotations

from typing import Any

from node.api.render import plain, time_text
from node.features.step_logs.lines import StepLine


def line_object(line: StepLine) -> dict[str, Any]:
    """A line as the API tells it."""
    data: dict[str, Any] = {
        "id": f"{line.node}-{line.number}",
        "time": time_text(line.time),
        "step": line.step,
        "attempt": line.attempt,
        "stream": line.stream,
        "text": line.text,
        "node": line.node,
    }
    if line.path:
        data["path"] = list(line.path)
    if line.fields:
        data["fields"] = plain(line.fields)
    return data
