"""Renders step log lines as JSON for the API."""

from __future__ import annotations

from typing import Any

from node.api.responses.render import time_text, to_json_data
from node.features.executions.step_logs.lines import StepLine


def line_object(line: StepLine) -> dict[str, Any]:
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
        data["fields"] = to_json_data(line.fields)
    return data
