"""Time travel: the implementation and result types of `Client.at`, `stack`, `evaluate` and `lineage`.

    found = await client.evaluate(id, "node.discount.total < 0", first=True)
    snapshot = await client.at(id, found.at)
    for line in (await client.lineage(id, "node.discount.total", at=found.at)).walk():
        print(line.value, line.text)

An event is identified by its `seq` in the history. `path` selects a loop iteration, outermost loop first, and defaults
to the iteration of the event. These calls only read, so they are always safe to retry.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Literal, TypedDict
from urllib.parse import quote

from thaiyyal._generated.debugging_time_travel import FunctionFrame as FunctionFrame
from thaiyyal._generated.debugging_time_travel import FunctionStack as FunctionStack
from thaiyyal._generated.debugging_time_travel import FunctionTask as FunctionTask
from thaiyyal._generated.debugging_time_travel import LoopIteration as LoopIteration
from thaiyyal._transport.connection import ClusterConnection
from thaiyyal._transport.decoding import computed, decode, json_key
from thaiyyal.models import Event, Execution

Seq = int | Literal["last"]


class EvaluationScope(TypedDict, total=False):
    """The scope in which an expression is evaluated.

    It is the state after the event `at` (the last by default), in the loop iteration `path`, as `step` sees it.
    """

    at: int | None
    path: Sequence[int] | None
    step: str | None


@dataclass(frozen=True, slots=True)
class ValueChange:
    """A change in the value of the expression `name` since the previous event.

    `is_new` means that it had no value before, and `is_gone` that it has none now.
    """

    name: str
    path: tuple[int, ...]
    before: Any
    after: Any
    is_new: bool = field(metadata=computed(lambda item: "before" not in item))
    is_gone: bool = field(metadata=computed(lambda item: "after" not in item))


@dataclass(frozen=True, slots=True)
class StepValues:
    """A step's inputs keyed by expression (`inputs`), and its result (`result`, if `has_result`) or `error`."""

    step: str
    path: tuple[int, ...]
    inputs: Mapping[str, Any] = field(
        metadata=computed(lambda item: {each["name"]: each.get("value") for each in item["got"]})
    )
    result: Any = field(metadata=json_key("gave"))
    has_result: bool = field(metadata=computed(lambda item: "gave" in item))
    error: Mapping[str, Any] | None
    # its input was edited for a redrive
    edited: bool = field(default=False, metadata=computed(lambda item: bool(item.get("edited"))))


@dataclass(frozen=True, slots=True)
class ExecutionSnapshot:
    """The state of an execution after the event `at`.

    The history has `events` events, of which those up to `last_event` can be shown. `exact_until` is the first event at
    which the replay diverges from the history. `execution` includes the results of the loop iteration `path`. `signals`
    holds the unread signals, and `raw` is the object as the API sent it.
    """

    execution: Execution = field(metadata=computed(lambda item: item))
    at: int
    event: Event
    events: int
    last_event: int
    exact_until: int | None
    path: tuple[int, ...]
    item: Any
    inputs: Any
    variables: Mapping[str, Any] = field(metadata=computed(lambda item: item.get("variables") or {}))
    signals: Mapping[str, Sequence[Any]] = field(metadata=computed(lambda item: item.get("signals") or {}))
    iterations: tuple[LoopIteration, ...] = field(metadata=json_key("rounds"))
    changed: tuple[ValueChange, ...]
    step_values: StepValues | None
    raw: Mapping[str, Any] = field(default_factory=dict, repr=False, compare=False)


@dataclass(frozen=True, slots=True)
class Evaluation:
    """The value of an expression at the event `at`, which is None if a search found nothing."""

    at: int | None
    path: tuple[int, ...] = field(metadata=computed(lambda item: item.get("path") or ()))
    value: Any
    event: Event | None  # set by a search
    raw: Mapping[str, Any] = field(default_factory=dict, repr=False, compare=False)


@dataclass(frozen=True, slots=True)
class ValueLineage:
    """An entry in a lineage tree: a value, its producer, and the `sources` that the producer read.

    - `name`: an expression that yields the value in `execution` at `event`, in the iteration `path`, as `step` sees it.
    - `kind`, `text`: the type of the producer, and a readable description.
    - `has_value`: false if the value is unknown or too large.
    - `more`: the sources are truncated. Request this value's own lineage to see them.
    - `again`: the sources are listed under another entry.
    - `raw`: the entry as the API sent it, or the whole response for the root.
    """

    name: str
    value: Any
    has_value: bool = field(metadata=computed(lambda item: "value" in item))
    kind: str
    text: str
    execution: str
    step: str | None
    path: tuple[int, ...] = field(metadata=computed(lambda item: item.get("path", ())))
    event: int
    sources: tuple[ValueLineage, ...] = field(metadata=computed(lambda item: item.get("from", ())))
    read_as: str = ""  # the parent entry's name for it, if not `name`
    via: tuple[str, ...] = ()  # steps that only passed it on, nearest first
    came: int | None = None  # the event of the signal or edit that supplied it
    more: bool = False
    again: bool = False
    raw: Mapping[str, Any] = field(default_factory=dict, repr=False, compare=False)

    def walk(self) -> Iterator[ValueLineage]:
        """Yield this entry and all of its descendants, each before its sources."""
        yield self
        for source in self.sources:
            yield from source.walk()


class TimeTravelCalls:
    """Implements the time travel and debug bundle methods of `Client`."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

    async def at(
        self, execution_id: str, seq: Seq, *, path: Sequence[int] | None, step: str | None
    ) -> ExecutionSnapshot:
        """See `Client.at`."""
        query = {} if path is None else {"path": ".".join(map(str, path))}
        if step is not None:
            query["step"] = step
        route = _route(execution_id, f"at/{quote(str(seq), safe='')}")
        return parse_snapshot(await self._connection.call("GET", route, query=query))

    async def stack(self, execution_id: str, seq: Seq) -> FunctionStack:
        """See `Client.stack`."""
        route = _route(execution_id, f"at/{quote(str(seq), safe='')}/stack")
        return decode(FunctionStack, await self._connection.call("GET", route))

    async def evaluate(
        self, execution_id: str, expression: str, where: EvaluationScope, *, first: bool
    ) -> Evaluation:
        """See `Client.evaluate`."""
        body = _body(expression, **where) | ({"first": True} if first else {})
        return parse_evaluation(
            await self._connection.call("POST", _route(execution_id, "evaluate"), body=body)
        )

    async def origin(self, execution_id: str, expression: str, where: EvaluationScope) -> ValueLineage:
        """See `Client.lineage`."""
        body = _body(expression, **where)
        response = await self._connection.call("POST", _route(execution_id, "origin"), body=body)
        return replace(parse_lineage(response["origin"]), raw=response)

    async def bundle(self, execution_id: str, values: str | Iterable[str], *, logs: bool) -> bytes:
        """See `Client.debug_bundle`."""
        names = values if isinstance(values, str) else ",".join(values)
        query = ({"values": names} if names else {}) | ({"logs": "1"} if logs else {})
        parts = self._connection.parts(_route(execution_id, "bundle"), query=query)
        return b"".join([part async for part in parts])


def parse_snapshot(item: Mapping[str, Any]) -> ExecutionSnapshot:
    """Build an `ExecutionSnapshot` from its JSON object."""
    return decode(ExecutionSnapshot, item)


def parse_evaluation(item: Mapping[str, Any]) -> Evaluation:
    """Build an `Evaluation` from its JSON object."""
    return decode(Evaluation, item)


def parse_lineage(item: Mapping[str, Any]) -> ValueLineage:
    """Build a `ValueLineage` tree from its JSON object."""
    return decode(ValueLineage, item)


def _route(execution_id: str, suffix: str) -> str:
    return f"/v1/executions/{quote(execution_id, safe='')}/{suffix}"


def _body(
    expression: str, *, at: int | None = None, path: Sequence[int] | None = None, step: str | None = None
) -> dict[str, Any]:
    given = {"expression": expression, "at": at, "path": None if path is None else list(path), "step": step}
    return {name: value for name, value in given.items() if value is not None}
