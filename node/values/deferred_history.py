"""Takes the offloaded values out of a large function history, so that a replay can load them one at a time.

The history of a workflow function can be larger than the memory of a runner. A replay then needs only the values that
the function itself retains, as its first run did.
"""

from __future__ import annotations

import os
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextvars import copy_context
from dataclasses import replace
from functools import partial
from typing import Any, Final

from node.language import codec
from node.language.steps.base import Services, Step
from node.language.values import Value
from node.values.references import PAYLOAD_BYTES_MAX, REFERENCE_MARKER, array_of, full_size, items_of

_CALLS, _EVENTS = 2, 3  # positions in `CallHistory.turn_input`
_ARGUMENTS, _VALUE = 1, 3  # positions in a call, and in an event


def is_too_large_to_load(turn_input: bytes | None) -> bool:
    """Return whether the values of a turn are larger than any single one can be."""
    return full_size((turn_input,)) > PAYLOAD_BYTES_MAX


class DeferredHistory:
    """The offloaded arguments and results of one turn. In `turn_input`, a random string replaces each of them.

    `load` resolves the references in an encoded value, and decrypts it.
    """

    def __init__(self, turn_input: bytes, load: Callable[[bytes], bytes]) -> None:
        context = copy_context()  # A function has other context variables than its task.
        self._load: Callable[[bytes], bytes] = lambda value: context.run(load, value)
        self._stored: dict[str, bytes] = {}
        parts = items_of(turn_input) or []
        parts[_CALLS] = self._defer(parts[_CALLS], _ARGUMENTS, lambda key: {"item": key})
        parts[_EVENTS] = self._defer(parts[_EVENTS], _VALUE, lambda key: key)
        self.turn_input: Final = array_of(parts)

    def _defer(self, encoded: bytes, position: int, placeholder: Callable[[str], Value]) -> bytes:
        rows = items_of(encoded) or []
        for at, row in enumerate(rows):
            if REFERENCE_MARKER in row:
                fields, key = items_of(row) or [], os.urandom(16).hex()
                self._stored[key], fields[position] = fields[position], codec.encode(placeholder(key))
                rows[at] = array_of(fields)
        return array_of(rows)

    def values(self) -> Iterator[bytes]:
        """Load and yield each encoded value."""
        return map(self._load, self._stored.values())

    def for_turn(self, services: Services, to_plain: Callable[[Value], Any]) -> Services:
        """Return the services with which the function of this turn can load its values."""

        def call_package(step: Step, inputs: Sequence[Value]) -> Awaitable[Value]:
            assert services.call_package is not None
            self._restore(step.data, to_plain)
            return services.call_package(step, inputs)

        return replace(services, call_package=call_package)

    def _restore(self, request: Any, to_plain: Callable[[Value], Any]) -> None:
        """Replace each placeholder in the request of a turn with a function that loads its plain value."""

        def value_of(key: str) -> Any:
            return to_plain(codec.decode(self._load(self._stored[key])))

        for call in request.get("calls", ()):
            if type(key := call[_ARGUMENTS]) is str and key in self._stored:
                call[_ARGUMENTS] = partial(lambda key: value_of(key)["item"], key)
        for event in request["events"]:
            if type(key := event[_VALUE]) is str and key in self._stored:
                event[_VALUE] = partial(value_of, key)
