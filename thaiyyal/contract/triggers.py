"""Message triggers: async generators that start one execution for each event that they yield.

The parameters of a trigger are the fields of a schedule's `when`, except for these:

- `connection`: the open connection, as for a step.
- `position`: the position of the last event that started an execution, or None at first. The function must resume after
  it. A trigger without this parameter relies on its server to redeliver unacknowledged messages.
- `partition`: one of the names that `partitions=` returned. Each partition has its own position, and may be read on a
  different node.
- `ctx`: a `TriggerContext`.

The node advances the generator only while it has capacity. If the generator raises or ends, it is restarted after a
delay.
"""

from __future__ import annotations

import inspect
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass
from types import MappingProxyType
from typing import Any, Final

from thaiyyal.contract.lazy_names import signature_of
from thaiyyal.step_types import NAME_PATTERN, StepTypeError

position_bytes_max: Final = 4096

NOT_ACKNOWLEDGED: Final = "not_acknowledged"
"""The code of the `StepFailed` that `Event.ack` raises if it has certainly sent nothing."""

GIVEN: Final = ("position", "partition", "ctx")
"""The parameters that the node fills, and that are therefore not fields."""


@dataclass(slots=True)
class Event:
    """One message. `value` is plain data, like the result of a step.

    Attributes:
        position: The position from which to resume after this event. Required if the trigger takes `position`.
        id: A unique id, for triggers without positions. If it is None, `value` identifies the message,
            and must be the same in every delivery.
        redelivered: False if the server guarantees that this is the first delivery.
        ack: Called once the execution is durable, in event order. If it returns an awaitable, that runs
            concurrently with others, and must finish when the server has the acknowledgement. If the connection
            has already ended, raise `StepFailed(code="not_acknowledged")`, so that the redelivery is recognized.
        behind: The number of messages that wait after this one, if known.
        problem: Why the message must not start the workflow. It is then recorded as a rejected message.
        json_text: The JSON from which `value` was parsed, if any. With it, the node rejects a message whose number a
            `Decimal` would receive rounded.
    """

    value: Any
    _: KW_ONLY
    position: str | None = None
    id: str | None = None
    redelivered: bool = True
    ack: Callable[[], object] | None = None
    behind: int | None = None
    problem: str = ""
    json_text: bytes | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Progress:
    """A status update that reports the backlog or moves the position, without starting an execution.

    Yield one as soon as a starting point such as `latest` has been resolved to a position. Otherwise, messages that
    arrive before the next restart can be skipped.

    A `warning` says why messages may have been lost. The trigger's status shows it until a user clears it.
    """

    position: str | None = None
    behind: int | None = None
    warning: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class TriggerContext:
    """The information that a trigger gets in addition to its fields.

    Attributes:
        name: A stable name that no other trigger in any cluster has. Use it as a client id or consumer group.
        begin: The starting point if `position` is None: `earliest`, `latest`, or user input such as a time.
        prefetch: The most events that may be unacknowledged at once.
        dry_run: True for a preview. Nothing is acknowledged, and the real consumer must not be disturbed.
        has_read: True if the trigger has read from its server before, so its session should still exist there.
    """

    name: str = "thaiyyal"
    begin: str = "latest"
    prefetch: int = 256
    dry_run: bool = False
    has_read: bool = False


Partitions = Callable[..., Awaitable[Sequence[str]]]


@dataclass(frozen=True, slots=True)
class Trigger:
    """A registered trigger function."""

    name: str
    function: Callable[..., Any]
    partitions: Partitions | None


_registered: dict[str, Trigger] = {}


def registered() -> Mapping[str, Trigger]:
    """Return the triggers that imported modules have registered, by name."""
    return MappingProxyType(_registered)


def trigger[F: Callable[..., Any]](name: str, /, *, partitions: Partitions | None = None) -> Callable[[F], F]:
    """Register the decorated async generator as a trigger, and return it unchanged.

    `partitions` is an `async def` function that takes any of the trigger's fields and returns the current partition
    names. It is called periodically. An invalid declaration raises `StepTypeError`.
    """
    if not isinstance(name, str) or not NAME_PATTERN.match(name) or "." not in name:
        raise StepTypeError(
            f"{name!r} is not a valid trigger name; use a name such as @trigger('acme.tickets')"
        )

    def register(function: F) -> F:
        if not inspect.isasyncgenfunction(inspect.unwrap(function)):
            raise StepTypeError(f"trigger {name} must be an `async def` function that yields events")
        parameters = signature_of(function).parameters
        for each in parameters.values():
            if each.kind not in (each.KEYWORD_ONLY, each.POSITIONAL_OR_KEYWORD):
                raise StepTypeError(
                    f"trigger {name}: the parameter {each} is not supported, because arguments are passed by name"
                )
        if ("partition" in parameters) != (partitions is not None):
            raise StepTypeError(
                f"trigger {name}: the parameter `partition` and `partitions=` must be used together"
            )
        other = _registered[name].function if name in _registered else function
        if (other.__module__, other.__qualname__) != (function.__module__, function.__qualname__):
            raise StepTypeError(
                f"trigger {name} is registered twice: by {other.__name__} and by {function.__name__}"
            )
        _registered[name] = Trigger(name, function, partitions)
        return function

    return register
