"""The step log types that `Client.logs` and `Client.follow_logs` return."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from thaiyyal._generated.executions_step_logs import MissingLogs as MissingLogs
from thaiyyal._generated.executions_step_logs import StepLine as StepLine
from thaiyyal._transport.decoding import decode, decode_all


def parse_step_line(item: Mapping[str, Any]) -> StepLine:
    """Build a `StepLine` from its JSON object, ignoring fields that a newer server adds."""
    return decode(StepLine, item)


class StepLines(tuple[StepLine, ...]):
    """A tuple of lines.

    `missing` lists the reasons why lines may have been lost. `omitted` counts the lines before the last 10,000, which
    only `follow_logs` returns.
    """

    missing: tuple[MissingLogs, ...] = ()
    omitted: int = 0


def parse_step_lines(response: Mapping[str, Any]) -> StepLines:
    """Convert a response of the API. Release 0.23.0 does not report missing lines."""
    lines = StepLines(map(parse_step_line, response["lines"]))
    lines.missing = decode_all(MissingLogs, response.get("missing", ()))
    lines.omitted = response["omitted"]
    return lines
