"""What `client.schedules` says of those that messages start."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from thaiyyal.models import parse_dataclass


@dataclass(frozen=True, slots=True)
class Partition:
    """A part of a trigger's messages, and the `node` that reads it. See `Trigger`."""

    name: str
    node: str | None
    state: str
    why: str
    position: str | None
    behind: int | None
    rate_per_s: float
    messages: int


@dataclass(frozen=True, slots=True)
class MessageTriggerStatus:
    """`state` is `reading`, `starting`, `paused`, or with a `why`: `held_back`, `failing`, `no_node`. `behind`:
    messages that wait, if its server says that. In lists `last_refused` and `partitions` are empty. `warnings`
    describes conditions under which the server has lost messages, or can lose them."""

    type: str
    package: str
    has_positions: bool
    state: str
    why: str
    rate_per_s: float
    behind: int | None
    messages: int
    refused: int
    repeated: int
    last_error: Mapping[str, str] | None
    last_refused: tuple[Mapping[str, str], ...]
    partitions: tuple[Partition, ...]
    warnings: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class DryRunStart:
    """An execution of a dry run. `refused`: why it would fail at once. `withheld`: why `event` and `inputs` are
    None."""

    partition: str
    position: str | None
    event: Any
    inputs: Mapping[str, Any] | None
    refused: str
    withheld: str


def parse_trigger_status(answer: Mapping[str, Any]) -> MessageTriggerStatus:
    """As the API has it."""
    partitions = tuple(parse_dataclass(Partition, each) for each in answer["partitions"])
    lists = {name: tuple(answer.get(name, ())) for name in ("last_refused", "warnings")}
    return parse_dataclass(MessageTriggerStatus, {**answer, **lists, "partitions": partitions})
