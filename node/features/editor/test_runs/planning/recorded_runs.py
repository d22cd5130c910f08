"""The values that executions have recorded, as the engine has them. Each is fetched when it is first needed.

Of a loop's body only its last result is recorded. So a trial of a step in a body puts a loop over that one item around
it, whose body ends with a step that gathers the results: `results_in_loops` takes those out again.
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
    """Of one execution."""

    execution_id: str
    steps: Sequence[str] = ()
    inputs: bool = False
    workflow: bool = False


class RecordedValues(NamedTuple):
    """What was wanted."""

    results: Mapping[str, Value]
    inputs: Mapping[str, Value]
    workflow: Mapping[str, Any]


@dataclass
class RecordedRun:
    """One execution. `types`: of its steps that have a result; `is_whole`: it is no trial of one step."""

    id: str
    types: Mapping[str, str]
    is_whole: bool
    fetch: Callable[[RecordedValuesRequest], RecordedValues]
    _results: dict[str, Value] = field(default_factory=dict)

    def has_real_result(self, step_id: str) -> bool:
        """Whether it has a result that came of running the step, here or before."""
        return self.types.get(step_id, GIVEN) not in (GIVEN, PICK)

    def prefetch(self, ids: Iterable[str]) -> None:
        """These results will be needed: they are fetched together."""
        unfetched = [each for each in ids if each in self.types and each not in self._results]
        if unfetched:
            self._results |= self.fetch(RecordedValuesRequest(self.id, unfetched)).results

    def result(self, step_id: str) -> Value:
        """Of a step in `types`."""
        self.prefetch([step_id])
        return self._results.get(step_id)

    @cached_property
    def in_loops(self) -> dict[str, tuple[Path, Value]]:
        """As `results_in_loops`."""
        return results_in_loops({each: self.result(each) for each in self.types if each.startswith(LOOP)})

    @cached_property
    def inputs(self) -> dict[str, Value]:
        """As its steps saw them."""
        found = self.fetch(RecordedValuesRequest(self.id, inputs=True)).inputs
        return {name: value for name, value in found.items() if not name.startswith(PREFIX)}

    @cached_property
    def workflow(self) -> Mapping[str, Any]:
        """Its workflow as it was drawn."""
        return self.fetch(RecordedValuesRequest(self.id, workflow=True)).workflow


def loop_id(path: Path) -> str:
    """Of the loop that a trial puts around its step: `path` ends with the number of the item."""
    return LOOP + ",".join(map(str, path))


def parse_loop_id(step_id: str) -> Path | None:
    """The other way; None for any other id."""
    parts = step_id.removeprefix(LOOP).split(",")
    is_one = step_id.startswith(LOOP) and all(part.isascii() and part.isdigit() for part in parts)
    return tuple(map(int, parts)) if is_one else None


def results_in_loops(results: Mapping[str, Value]) -> dict[str, tuple[Path, Value]]:
    """What the steps in such loops gave, and for which item, of the results of the steps outside."""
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
    """Whether a part of it is only the name of a payload: too big to be read here, and good enough for a trial."""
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
    """With such names as a start takes them: without their sizes."""
    return _without_sizes(value) if has_payload_ref(value) else value


def _without_sizes(value: Value) -> Value:
    if _is_payload_ref(value):
        return {"$payload": value["$payload"]}
    if type(value) is dict:
        return {key: _without_sizes(item) for key, item in value.items()}
    return [_without_sizes(item) for item in value] if type(value) is list else value
