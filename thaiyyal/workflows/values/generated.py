"""Loads the values of a workflow function, and records the fields that their classes generate, for its replays."""

from __future__ import annotations

import hashlib
import json
import math
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Any, Final

from thaiyyal.contract.conversion.completion import Additions, completed, load_repeatably, may_generate
from thaiyyal.workflows.guards import unguarded
from thaiyyal.workflows.values.stored import load_inputs, load_value, stored_copy


class GeneratedValues:
    """The records of one run. `request` is that of a turn without a session, and `received` counts the run's events.

    A record is `{"key", "fields"}`. Its key is a digest of the raw data and its name, and the number of their
    occurrence. It names no call, so it survives a retry or a migration, and does not match data that a fork replaces.
    A record can also be a mark, `{"key", "at"}`, such as that of a patch.
    """

    def __init__(self, request: Mapping[str, Any], received: Callable[[], int]) -> None:
        self._received: Final = received
        self._version: Final[int] = request.get("version", 1)
        self._is_recording: Final = self._version > 1  # It needs feature level 21.
        self._recorded: Final[dict[str, Additions]] = {}
        self._marks: Final[dict[str, float]] = {}
        self._before: Final = {each["key"]: each for each in request.get("generated_before", ())}
        self._is_rerun: Final = "generated_before" in request
        self._occurrences: Final[Counter[str]] = Counter()
        self.new: list[list[Any]] = []
        """`[record, events received before]` for each record that the node does not have yet."""
        self.add_records(request.get("generated", ()))

    def add_records(self, records: Iterable[Mapping[str, Any]]) -> None:
        """Add records that earlier turns have reported."""
        for each in records:
            if "at" in each:
                self._marks[each["key"]] = min(each["at"], self.marked_at(each["key"]))
            else:
                self._recorded[each["key"]] = each["fields"]

    def mark(self, key: str, at: int) -> None:
        """Record that something applies once the function has received this number of events."""
        self._marks[key] = at
        self.new.append([{"key": key, "at": at}, at])

    def marked_at(self, key: str) -> float:
        """Return the number of events at the earliest mark with this key, or infinity."""
        return self._marks.get(key, math.inf)

    def may_mark(self, key: str) -> bool:
        """Return False if this run repeats another execution, which did not have the mark yet."""
        return not self._is_rerun or self._before.get(key, {}).get("at", math.inf) <= self._received()

    def load(self, data: Any, hint: Any, name: str, *, is_checked: bool, source: str = "") -> tuple[Any, Any]:
        """Return the value of some data, and the data with its generated fields. Raises `ConversionError`.

        `source` names the step, signal or workflow that the data belongs to, unless it is an input.
        """
        if not self._is_recording or not may_generate(hint):
            return load_value(data, hint, name, is_checked=is_checked, version=self._version), data
        text = json.dumps([source, name, data], sort_keys=True, default=_described)
        digest = hashlib.sha256(text.encode()).hexdigest()[:32]
        self._occurrences[digest] += 1
        key = f"{digest}-{self._occurrences[digest]}"
        known: Additions = self._recorded.get(key, [])
        load = partial(load_value, hint=hint, name=name, is_checked=is_checked)
        with unguarded():
            value, fields = load_repeatably(
                data, known or self._before.get(key, {}).get("fields", []), load, hint, name
            )
        if len(fields) > len(known):
            self.new.append(
                [stored_copy({"key": key, "fields": fields}, "a generated value"), self._received()]
            )
        return value, completed(data, fields)

    def load_inputs(self, function: Callable[..., Any], inputs: dict[str, Any]) -> dict[str, Any]:
        """Return the function's arguments. The generated fields are added to `inputs`, which a restart passes on."""

        def load(data: Any, hint: Any, name: str, *, is_checked: bool) -> Any:
            value, inputs[name] = self.load(data, hint, name, is_checked=is_checked)
            return value

        return load_inputs(function, inputs, is_checked=self._is_recording, load=load)

    def complete(self, data: Any, hint: Any, name: str, source: str) -> Any:
        """Return an argument with its generated fields, so that all attempts of its step get the same value."""
        return self.load(data, hint, name, is_checked=True, source=source)[1] if may_generate(hint) else data


def _described(value: Any) -> str:
    return hashlib.sha256(value).hexdigest() if isinstance(value, bytes) else str(value)
