"""Writes the output of runners and package hosts to the node's log."""

from __future__ import annotations

import logging
from collections.abc import Iterable
from typing import Final

from node.values.encrypted_format import redact_encrypted_texts
from node.worker.messages import LogLine

log = logging.getLogger("thaiyyal.worker")

WITHHELD: Final = (
    "… (a line that did not come from a step's own Python code is withheld, because it might contain "
    "encrypted values or secrets)"
)


def log_to_logger(lines: Iterable[LogLine]) -> None:
    """Write the log lines and printed output of steps to the node's own log."""
    for line in lines:
        level = logging.WARNING if line.stream == "stderr" else logging.INFO
        extra: dict[str, object] = {"event": f"step.{line.stream}", "runner_pid": line.runner_pid}
        if line.execution_id is not None:
            extra |= {
                "execution_id": line.execution_id,
                "step_id": line.step,
                "segment": line.segment,
                "path": line.path,
                "attempt": line.attempt,
            }
        if line.fields:
            extra["fields"] = {
                name: redact_encrypted_texts(value) if isinstance(value, str) else value
                for name, value in line.fields.items()
            }
        log.log(level, "%s", redact_encrypted_texts(line.text), extra=extra)
