"""Lazy access to the values that earlier executions recorded, in the engine's representation.

Only the final result of a loop body is recorded. To test a step inside a body, a test run wraps it in a single-item
loop whose last step collects all results. `results_in_loops` extracts them again.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, Final, NamedTuple

from node.language import codec
from node.language.mocks.provided_results import GIVEN, PICK, PREFIX
from node.language.values import Value

LOOP: Final = "$loop:"
Path = tuple[int, ...]


class RecordedValuesRequest(NamedTuple):
    """The parts of one execution to fetch."""

    execution_id: str
    steps: Sequence[str] = ()
    inputs: bool = False
    workflow: bool = False


class RecordedValues(NamedTuple):
    """The response to a `RecordedValuesRequest`."""

    results: Mapping[str, Value]
    inputs: Mapping[str, Value]
    workflow: Mapping[str, Any]


@dataclass
class RecordedRun:
    """An execution whose recorded values are fetched on demand.

    `types` maps each step that has a result to its type. `is_whole` is false for a test run of a single step.
    """

    id: str
    types: Mapping[str, str]
    is_whole: bool
    fetch: Callable[[RecordedValuesRequest], RecordedValues]
    _results: dict[str, Value] = field(default_factory=dict)

    def has_real_result(self, step_id: str) -> bool:
        """Return whether the step has a result from really running, in this or an earlier execution."""
        return self.types.get(step_id, GIVEN) not in (GIVEN, PICK)

    def prefetch(self, ids: Iterable[str]) -> None:
        """Fetch the results of these steps in one batch."""
        unfetched = [each for each in ids if each in self.types and each not in self._results]
        if unfetched:
            self._results |= self.fetch(RecordedValuesRequest(self.id, unfetched)).results

    def result(self, step_id: str) -> Value:
        """Return the result of a step that is listed in `types`."""
        self.prefetch([step_id])
        return self._results.get(step_id)

    @cached_property
    def in_loops(self) -> dict[str, tuple[Path, Value]]:
        """The results of the steps inside synthetic loops. See `results_in_loops`."""
        return results_in_loops({each: self.result(each) for each in self.types if each.startswith(LOOP)})

    @cached_property
    def inputs(self) -> dict[str, Value]:
        """The inputs as the execution's steps saw them, without provided values."""
        found = self.fetch(RecordedValuesRequest(self.id, inputs=True)).inputs
        return {name: value for name, value in found.items() if not name.startswith(PREFIX)}

    @cached_property
    def workflow(self) -> Mapping[str, Any]:
        """The execution's workflow as the user wrote it."""
        return self.fetch(RecordedValuesRequest(self.id, workflow=True)).workflow


def loop_id(path: Path) -> str:
    """Return the ID of the synthetic loop that wraps a tested step. `path` ends with the item index."""
    return LOOP + ",".join(map(str, path))


def parse_loop_id(step_id: str) -> Path | None:
    """Return the path in an ID made by `loop_id`, or None for any other ID."""
    parts = step_id.removeprefix(LOOP).split(",")
    is_one = step_id.startswith(LOOP) and all(part.isascii() and part.isdigit() for part in parts)
    return tuple(map(int, parts)) if is_one else None


def results_in_loops(results: Mapping[str, Value]) -> dict[str, tuple[Path, Value]]:
    """Extract (item path, result) for each step inside a synthetic loop from the top-level results."""
    found: dict[str, tuple[Path, Value]] = {}
    for step_id, result in results.items():
        path = parse_loop_id(step_id)
        iterations = result.get("results") if path is not None and type(result) is dict else None
        if path is None or type(iterations) is not list or not iterations or type(iterations[0]) is not dict:
            continue
        inner = {name: one[0] for name, one in iterations[0].items() if type(one) is list and one}
        found |= {name: (path, value) for name, value in inner.items() if parse_loop_id(name) is None}
        found |= results_in_loops(inner)
    return found


def has_payload_ref(value: Value) -> bool:
    """Return whether the value contains a payload reference.

    Such a value is too large to load here, but can still be passed to a test run.
    """
    try:
        return b"\xa8$payload" in codec.encode(value) and _contains_payload_ref(value)
    except codec.CodecError:
        return False


def _is_payload_ref(value: Value) -> bool:
    return (
        type(value) is dict and type(value.get("$payload")) is str and value.keys() <= {"$payload", "bytes"}
    )


def _contains_payload_ref(value: Value) -> bool:
    if type(value) is dict:
        return _is_payload_ref(value) or any(map(_contains_payload_ref, value.values()))
    return type(value) is list and any(map(_contains_payload_ref, value))


def as_input(value: Value) -> Value:
    """Return the value with the sizes removed from its payload references, as execution inputs require."""
    return _without_sizes(value) if has_payload_ref(value) else value


def _without_sizes(value: Value) -> Value:
    if _is_payload_ref(value):
        return {"$payload": value["$payload"]}
    if type(value) is dict:
        return {key: _without_sizes(item) for key, item in value.items()}
    return [_without_sizes(item) for item in value] if type(value) is list else value
