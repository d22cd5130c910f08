"""The status and dry-run types of message triggers, as `client.schedules` returns them."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from thaiyyal._generated.triggers_message_triggers import DryRunStart as DryRunStart
from thaiyyal._generated.triggers_message_triggers import Partition as Partition
from thaiyyal._transport.decoding import computed, decode, json_key


@dataclass(frozen=True, slots=True)
class MessageTriggerStatus:
    """The status of a message trigger.

    `state` is `reading`, `starting`, `paused`, `held_back`, `failing` or `no_node`, and `why` explains the last three.
    `lag` is the number of waiting messages, if the server reports it. `warnings` says why the trigger may
    have lost messages, and `possible_loss` has the times `first_at` and `last_at`. Both stay until
    `schedules.clear_loss` is called. In lists, `last_refused` and `partitions` are empty.
    """

    type: str
    package: str
    has_positions: bool
    state: str
    why: str
    rate_per_s: float
    lag: int | None = field(metadata=json_key("behind"))
    messages: int
    refused: int
    repeated: int
    last_error: Mapping[str, str] | None
    last_refused: tuple[Mapping[str, str], ...] = field(
        metadata=computed(lambda item: item.get("last_refused", ()))
    )
    partitions: tuple[Partition, ...]
    warnings: tuple[str, ...] = ()
    possible_loss: Mapping[str, Any] | None = None


def parse_trigger_status(answer: Mapping[str, Any]) -> MessageTriggerStatus:
    """Build a `MessageTriggerStatus` from its JSON object."""
    return decode(MessageTriggerStatus, answer)
