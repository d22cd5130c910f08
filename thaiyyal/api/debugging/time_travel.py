"""An execution as it was at any event: `at`, `evaluate` and `origin` of a `Client` or a `SyncClient`.

    found = await client.evaluate(id, "node.discount.total < 0", first=True)
    moment = await client.at(id, found.at)
    for line in (await client.origin(id, "node.discount.total", at=found.at)).walk():
        print(line.value, line.text)

An event is named by its `seq` in the history. `path` is a round of loops, the outermost first; without it the round of
the event counts. All three only read, so they are repeated like any call.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Literal, TypedDict
from urllib.parse import quote

from thaiyyal._transport.connection import ClusterConnection
from thaiyyal.models import Event, Execution, parse_dataclass, parse_event, parse_execution

Seq = int | Literal["last"]


class EvaluationScope(TypedDict, total=False):
    """Where an expression is evaluated: after the event `at` (the last), in the round `path`, as `step` sees it."""

    at: int | None
    path: Sequence[int] | None
    step: str | None


@dataclass(frozen=True, slots=True)
class LoopIteration:
    """A round of the loop `step` that has begun."""

    step: str
    path: tuple[int, ...]
    status: str


@dataclass(frozen=True, slots=True)
class ValueChange:
    """The expression `name` gives another value than at the event before. `is_new`: it gave none; `is_gone`: it gives
    none."""

    name: str
    path: tuple[int, ...]
    before: Any
    after: Any
    is_new: bool
    is_gone: bool


@dataclass(frozen=True, slots=True)
class StepValues:
    """What a step got, by the expressions that give it; and what it gave, if it `has_result`, or its error."""

    step: str
    path: tuple[int, ...]
    got: Mapping[str, Any]
    gave: Any
    has_result: bool
    error: Mapping[str, Any] | None
    edited: bool = False  # somebody has given its dead letter another input


@dataclass(frozen=True, slots=True)
class ExecutionSnapshot:
    """An execution after the event `at`. `raw` is the object as the API sent it.

    Of the `events` of its history those up to `last_event` can be shown; `exact_until` is the first that is computed
    otherwise than it happened. `execution` has the results of the round `path` too; `signals` are the unread ones.
    """

    execution: Execution
    at: int
    event: Event
    events: int
    last_event: int
    exact_until: int | None
    path: tuple[int, ...]
    item: Any
    inputs: Any
    variables: Mapping[str, Any]
    signals: Mapping[str, Sequence[Any]]
    rounds: tuple[LoopIteration, ...]
    changed: tuple[ValueChange, ...]
    step_values: StepValues | None
    raw: Mapping[str, Any] = field(default_factory=dict, repr=False, compare=False)


@dataclass(frozen=True, slots=True)
class Evaluation:
    """What an expression gives at the event `at`. Of a search that has found nothing, `at` is None."""

    at: int | None
    path: tuple[int, ...]
    value: Any
    event: Event | None  # of a search
    raw: Mapping[str, Any] = field(default_factory=dict, repr=False, compare=False)


@dataclass(frozen=True, slots=True)
class ValueLineage:
    """A value, what made it (`kind`, and `text` for people), and the `sources` that this has read.

    `name` is an expression that gives it in `execution` at `event`, in the round `path`, as `step` sees it. `more`: its
    sources are cut short, ask for its own origin; `again`: they stand at another line. Without `has_value` the value is
    not known, or too big. `raw` is the line as the API sent it; of the first, the whole answer.
    """

    name: str
    value: Any
    has_value: bool
    kind: str
    text: str
    execution: str
    step: str | None
    path: tuple[int, ...]
    event: int
    sources: tuple[ValueLineage, ...]
    read_as: str = ""  # what the line above calls it, if not `name`
    via: tuple[str, ...] = ()  # steps that have only passed it on, the nearest first
    came: int | None = None  # the event of a signal, or of an edit
    more: bool = False
    again: bool = False
    raw: Mapping[str, Any] = field(default_factory=dict, repr=False, compare=False)

    def walk(self) -> Iterator[ValueLineage]:
        """This line and all below it, each before its sources."""
        yield self
        for source in self.sources:
            yield from source.walk()


class TimeTravelCalls:
    """See the module's docstring, and the methods of Client."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

    async def at(
        self, execution_id: str, seq: Seq, *, path: Sequence[int] | None, step: str | None
    ) -> ExecutionSnapshot:
        """See Client.at."""
        query = {} if path is None else {"path": ".".join(map(str, path))}
        if step is not None:
            query["step"] = step
        route = _route(execution_id, f"at/{quote(str(seq), safe='')}")
        return parse_snapshot(await self._connection.call("GET", route, query=query))

    async def evaluate(
        self, execution_id: str, expression: str, where: EvaluationScope, *, first: bool
    ) -> Evaluation:
        """See Client.evaluate."""
        body = _body(expression, **where) | ({"first": True} if first else {})
        return parse_evaluation(
            await self._connection.call("POST", _route(execution_id, "evaluate"), body=body)
        )

    async def origin(self, execution_id: str, expression: str, where: EvaluationScope) -> ValueLineage:
        """See Client.origin."""
        body = _body(expression, **where)
        response = await self._connection.call("POST", _route(execution_id, "origin"), body=body)
        return replace(parse_lineage(response["origin"]), raw=response)

    async def bundle(self, execution_id: str, values: str | Iterable[str], *, logs: bool) -> bytes:
        """See Client.bundle."""
        names = values if isinstance(values, str) else ",".join(values)
        query = ({"values": names} if names else {}) | ({"logs": "1"} if logs else {})
        parts = self._connection.parts(_route(execution_id, "bundle"), query=query)
        return b"".join([part async for part in parts])


def parse_snapshot(item: Mapping[str, Any]) -> ExecutionSnapshot:
    """From the object that the API sent."""
    values = item.get("step_values")
    return ExecutionSnapshot(
        execution=parse_execution(item),
        at=item["at"],
        event=parse_event(item["event"]),
        events=item["events"],
        last_event=item["last_event"],
        exact_until=item.get("exact_until"),
        path=tuple(item["path"]),
        item=item.get("item"),
        inputs=item.get("inputs"),
        variables=item.get("variables") or {},
        signals=item.get("signals") or {},
        rounds=tuple(
            LoopIteration(each["step"], tuple(each["path"]), each["status"]) for each in item["rounds"]
        ),
        changed=tuple(_parse_change(each) for each in item["changed"]),
        step_values=None if values is None else _parse_step_values(values),
        raw=item,
    )


def parse_evaluation(item: Mapping[str, Any]) -> Evaluation:
    """From the object that the API sent."""
    event = parse_event(item["event"]) if item.get("event") else None
    return Evaluation(item["at"], tuple(item.get("path") or ()), item.get("value"), event, item)


def parse_lineage(item: Mapping[str, Any]) -> ValueLineage:
    """From a line that the API sent."""
    changed = {
        "value": None,
        "step": None,
        **item,
        "has_value": "value" in item,
        "path": tuple(item.get("path", ())),
        "via": tuple(item.get("via", ())),
        "sources": tuple(parse_lineage(source) for source in item.get("from", ())),
        "raw": item,
    }
    return parse_dataclass(ValueLineage, changed)


def _parse_change(item: Mapping[str, Any]) -> ValueChange:
    before, after = item.get("before"), item.get("after")
    return ValueChange(
        item["name"], tuple(item["path"]), before, after, "before" not in item, "after" not in item
    )


def _parse_step_values(item: Mapping[str, Any]) -> StepValues:
    got = {each["name"]: each.get("value") for each in item["got"]}
    return StepValues(
        item["step"],
        tuple(item["path"]),
        got,
        item.get("gave"),
        "gave" in item,
        item.get("error"),
        bool(item.get("edited")),
    )


def _route(execution_id: str, suffix: str) -> str:
    return f"/v1/executions/{quote(execution_id, safe='')}/{suffix}"


def _body(
    expression: str, *, at: int | None = None, path: Sequence[int] | None = None, step: str | None = None
) -> dict[str, Any]:
    given = {"expression": expression, "at": at, "path": None if path is None else list(path), "step": step}
    return {name: value for name, value in given.items() if value is not None}
