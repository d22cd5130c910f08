"""Executes a query plan breadth-first, without I/O.

Each level fills in the available values, and then batches all requests that its fields need. `GraphqlExecutor.run`
yields the requests and receives the replies.

The result equals that of the specification's algorithm (section 6), and tests compare it with graphql-core's. That
executor works depth-first with a task for each pending field, and takes several times as long
(docs/internals/benchmarks.md).
"""

from __future__ import annotations

import json
from collections.abc import Callable, Generator, Iterable
from dataclasses import dataclass
from typing import Any, Final

import msgspec
from graphql import GraphQLError, GraphQLList, GraphQLNonNull, OperationType

from node.features.graphql.resolver import limits
from node.features.graphql.resolver.failures import GraphqlFailure, Json, failure_from_problem, too_large
from node.features.graphql.resolver.fields import (
    TYPE,
    ResolverContext,
    ResolverGenerator,
    SelectedField,
    TypeSelection,
)
from node.features.graphql.resolver.messages import OperationReply, OperationRequest
from node.features.graphql.resolver.plan import GraphqlPlan

ExecutionGenerator = Generator[tuple[list[OperationRequest], float | None], list[OperationReply]]
"""A generator that yields batches of requests with their timeout, and receives the replies."""

ResponseSlot = tuple[Any, str | int, bool, "ResponseSlot | None"]
"""The location of a value in the response: its container, its key, whether it is nullable, and the parent slot."""

_SMALLER_QUERY_ADVICE: Final = (
    "Request less at once: use several queries or a smaller `first`, or omit large values."
)
_decode: Final = msgspec.json.Decoder().decode


class QueryAbortedError(Exception):
    """The query exceeded a limit, so the entire response is discarded."""

    def __init__(self, failure: GraphqlFailure) -> None:
        super().__init__()
        self.failure = failure


@dataclass(slots=True)
class _PendingResolver:
    """A resolver that is waiting for its requests. If `selected` is None, it fills in an object and returns
    nothing.
    """

    resolver: ResolverGenerator[Any]
    selected: SelectedField | None
    spot: ResponseSlot
    requests: list[OperationRequest]


class GraphqlExecutor:
    """Executes one plan once, and holds the response while it is built."""

    def __init__(self, plan: GraphqlPlan, request_id: str, clock: Callable[[], float]) -> None:
        self._plan = plan
        self._request_id = request_id
        self._clock = clock
        self.deadline = clock() + limits.query_s_max + min(max(plan.wait_s, 0.0), 300.0)
        self._top: Json = {"data": {}}
        self.errors: list[Json] = []
        self.failures: list[tuple[GraphqlFailure, list[str | int]]] = []
        """The failure and path of each reported error."""
        self.omitted: list[GraphqlFailure] = []
        self.truncated: set[str] = set()
        self._errors_more = 0
        self._waiting: list[_PendingResolver] = []
        self._responses: dict[OperationRequest, Any] = {}
        self._values = self._reads = 0

    @property
    def data(self) -> Json | None:
        """The response data, which is complete after `run` has finished."""
        return self._top["data"]  # type: ignore[no-any-return]

    def run(self, root: Any = None) -> ExecutionGenerator:
        """Execute the plan. Raises `QueryAbortedError`."""
        fields, out = self._plan.root.fields, self._top["data"]
        slot: ResponseSlot = (self._top, "data", True, None)
        out.update(dict.fromkeys(each.key for each in fields))
        if self._plan.kind is OperationType.MUTATION:
            mutation_count = 0
            for selected in fields:
                self._fill([selected], root, out, slot)
                if self._waiting:
                    yield from self._run_mutation(mutation_count)
                mutation_count += selected.resolver.read is not None
                yield from self._run_levels()
        else:
            for is_first in (True, False):
                self._fill([each for each in fields if each.resolver.is_first is is_first], root, out, slot)
                yield from self._run_levels()
        if self._errors_more:
            text = f"{self._errors_more} more errors are not shown"
            self.errors.append(too_large(text, "errors_max", limits.errors_max, "").to_json(self._request_id))

    def _run_mutation(self, index: int) -> ExecutionGenerator:
        """Run one mutation without a timeout of its own, then clear the cached reads and reset the deadline."""
        [waiting], self._waiting = self._waiting, []
        [reply] = yield [msgspec.structs.replace(waiting.requests[0], mutation=index)], None
        self._responses.clear()
        self.deadline = self._clock() + limits.query_s_max
        self._resume(waiting, [_decode_reply(reply)])

    def _run_levels(self) -> ExecutionGenerator:
        responses = self._responses
        while self._waiting:
            level, self._waiting = self._waiting, []
            requests = [
                *dict.fromkeys(
                    each for waiting in level for each in waiting.requests if each not in responses
                )
            ]
            self._reads += len(requests)
            if self._reads > limits.reads_max:
                found = f"the query needs more than {limits.reads_max} reads"
                raise QueryAbortedError(
                    too_large(found, "reads_max", limits.reads_max, _SMALLER_QUERY_ADVICE)
                )
            size = sum([len(each.body) + len(each.query) + sum(map(len, each.path)) for each in requests])
            if size > limits.asked_bytes_max:
                found = f"the fields of one level have {size} bytes of arguments"
                raise QueryAbortedError(
                    too_large(found, "asked_bytes_max", limits.asked_bytes_max, _SMALLER_QUERY_ADVICE, size)
                )
            if requests:
                replies = yield requests, self.deadline - self._clock()
                responses.update(zip(requests, map(_decode_reply, replies), strict=True))
            for waiting in level:
                self._resume(waiting, [responses[each] for each in waiting.requests])

    def _resume(self, waiting: _PendingResolver, responses: list[Any] | None) -> None:
        selected, slot = waiting.selected, waiting.spot
        try:
            waiting.requests = waiting.resolver.send(responses)  # type: ignore[arg-type]
        except StopIteration as end:
            if selected is not None:
                self._put(selected, selected.definition.type, end.value, slot[0], slot[1], slot[3])
        except GraphqlFailure as failure:
            assert selected is not None, "what fills in an object tells of its own failures"
            self._fail(failure.with_traceback(None), selected, slot)
        else:
            self._waiting.append(waiting)

    def _has_time(self) -> bool:
        return self.deadline - self._clock() > limits.query_s_max / 2

    # ---- building the response -----------------------------------------------------------------------------

    def _fill(self, fields: Iterable[SelectedField], found: Any, out: Json, slot: ResponseSlot) -> None:
        for selected in fields:
            resolver = selected.resolver
            if resolver.read is not None:
                out[selected.key] = None
                context = ResolverContext(
                    selected,
                    self._plan.arguments.get(id(selected), {}),
                    self._has_time,
                    self.omitted,
                    self.truncated,
                )
                here = (out, selected.key, type(selected.definition.type) is not GraphQLNonNull, slot)
                self._resume(_PendingResolver(_start_resolver(found, context), selected, here, []), None)
                continue
            if resolver.get is not None:
                value = resolver.get(found, self._plan.arguments.get(id(selected), {}))
            elif type(value := found.get(resolver.prop)) is selected.plain:
                out[selected.key] = value
                continue
            self._put(selected, selected.definition.type, value, out, selected.key, slot)

    def _put(
        self, selected: SelectedField, kind: Any, value: Any, into: Any, key: Any, above: ResponseSlot | None
    ) -> None:
        may_be_null = type(kind) is not GraphQLNonNull
        if value is None and may_be_null:
            into[key] = None
            return
        slot: ResponseSlot = (into, key, may_be_null, above)
        kind = kind if may_be_null else kind.of_type
        if value is None or type(value) is GraphqlFailure:
            self._fail(value or _schema_mismatch(selected, "it has no value"), selected, slot)
        elif type(kind) is GraphQLList:
            items = list(value)
            self._count(len(items))
            out = into[key] = [None] * len(items)
            for index, item in enumerate(items):
                self._put(selected, kind.of_type, item, out, index, slot)
        elif selected.selections:
            self._object(selected.selections.get(kind.name) or _selection_for(selected, value), value, slot)
        else:
            try:
                into[key] = kind.coerce_output_value(value)
            except GraphQLError as error:
                self._fail(_schema_mismatch(selected, error.message), selected, slot)

    def _object(self, selection: TypeSelection, found: Any, slot: ResponseSlot) -> None:
        self._count(len(selection.fields))
        out: Json = {}
        slot[0][slot[1]] = out
        if selection.detail_loader is not None and selection.detail_loader.lacks(found, selection):
            self._resume(
                _PendingResolver(self._load_details(selection, found, out, slot), None, slot, []), None
            )
        else:
            self._fill(selection.fields, found, out, slot)

    def _load_details(
        self, selection: TypeSelection, found: Json, out: Json, slot: ResponseSlot
    ) -> ResolverGenerator[None]:
        """Fetch an object's details, and resolve its fields from that newer read.

        If the read fails, the properties that the object already had are still returned.
        """
        assert selection.detail_loader is not None
        [details] = yield [selection.detail_loader.request(found, selection)]
        if not isinstance(details, GraphqlFailure):
            self._fill(selection.fields, {**found, **details}, out, slot)
            return
        for selected in selection.fields:
            prop = selected.resolver.prop
            if prop in selection.detail_loader.props and prop not in found:
                self._put(selected, selected.definition.type, details, out, selected.key, slot)
            else:
                self._fill([selected], found, out, slot)

    def _count(self, values: int) -> None:
        self._values += values
        if self._values > limits.values_max:
            found = f"the response would have more than {limits.values_max} values"
            raise QueryAbortedError(too_large(found, "values_max", limits.values_max, _SMALLER_QUERY_ADVICE))

    def _fail(self, failure: GraphqlFailure, selected: SelectedField, slot: ResponseSlot) -> None:
        """Record a field error, and set the field or its nearest nullable ancestor to null."""
        path: list[str | int] = []
        at: ResponseSlot | None = slot
        is_null = False
        while at is not None:
            if not is_null:
                at[0][at[1]], is_null = None, at[2]
            path.append(at[1])
            at = at[3]
        if len(self.errors) < limits.errors_max:
            self.failures.append((failure, path[-2::-1]))
            self.errors.append(failure.to_json(self._request_id, selected.nodes, path[-2::-1]))
        else:
            self._errors_more += 1


def _start_resolver(found: Any, context: ResolverContext) -> ResolverGenerator[Any]:
    """Run a field's `read` in a generator, so that an error before its first request is a field error too."""
    assert context.selected.resolver.read is not None
    return (yield from context.selected.resolver.read(found, context))


def _selection_for(selected: SelectedField, found: Json) -> TypeSelection:
    """Return the selection for the concrete type of a union or interface value."""
    if TYPE in found:
        return selected.selections[found[TYPE]]
    choices = [each for each in selected.selections.values() if each.type is not None]
    return next((each for each in choices if each.type.extensions["required"] <= found.keys()), choices[-1])  # type: ignore[union-attr]


def _schema_mismatch(selected: SelectedField, why: str) -> GraphqlFailure:
    text = f"the node's response does not match the field {selected.name}: {why}"
    return GraphqlFailure(
        "internal",
        text,
        "If nodes of a newer version have joined, send the query to one of them. Otherwise, report this as "
        "a bug.",
    )


def _decode_reply(reply: OperationReply) -> Any:
    """Return the reply's decoded body, or a `GraphqlFailure`."""
    body = reply.body
    if not body.startswith((b"{", b"[")):
        return body.decode(errors="replace")
    try:
        response = _decode(body)
    except msgspec.DecodeError:  # workflows are stored as sent, even with lone surrogates
        response = _decode(json.dumps(json.loads(body), ensure_ascii=False).encode(errors="replace"))
    if reply.awaits_approval:
        text = (
            f"this is waiting as change request {response['request']} for approval by "
            f"{' and '.join(response['waits_for'])}"
        )
        advice = (
            "Send it again once it is approved"
            if response["send_again"]
            else "It is carried out once it is approved"
        )
        advice += f'; `decision(id: "{response["request"]}")` returns its status.'
        return GraphqlFailure("waits_for_agreement", text, advice, status=reply.status, **response)
    return failure_from_problem(response) if reply.status >= 400 and "code" in response else response
