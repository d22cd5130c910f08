"""A plan is carried out level by level: all that can be filled in is, then all that its fields want of the node is
asked for at once. No I/O: `Execution.run` says what it wants, and is given the replies.

What comes out is what the specification's algorithm gives (section 6), and tests compare it with graphql-core's. That
one goes down field by field with a task for each that waits, and takes several times as long (docs/benchmarks.md).
"""

from __future__ import annotations

import json
from collections.abc import Callable, Generator, Iterable
from dataclasses import dataclass
from typing import Any, Final

import msgspec
from graphql import GraphQLError, GraphQLList, GraphQLNonNull, OperationType

from node.graphql import limits
from node.graphql.failures import Failure, Json, of_problem, too_large
from node.graphql.fields import TYPE, Asking, Chosen, Reading, Selected
from node.graphql.messages import Reply, Request
from node.graphql.plan import Plan

Run = Generator[tuple[list[Request], float | None], list[Reply], None]
"""Says what it wants and how long that may take."""

Spot = tuple[Any, str | int, bool, "Spot | None"]
"""Where a value stands: in which object or list, under which key, whether it may be null; and where that stands."""

_LESS: Final = "Ask for less at once: in several queries, with a smaller `first`, or without big values."
_decode: Final = msgspec.json.Decoder().decode


class TooMuch(Exception):
    """The whole answer is given up."""

    def __init__(self, failure: Failure) -> None:
        super().__init__()
        self.failure = failure


@dataclass(slots=True)
class _Waiting:
    """A reading that has said what it wants. `selected` None: it fills in an object, and gives no value."""

    reading: Reading[Any]
    selected: Selected | None
    spot: Spot
    wanted: list[Request]


class Execution:
    """Of one plan, once. Owner of the answer while it grows."""

    def __init__(self, plan: Plan, request_id: str, clock: Callable[[], float]) -> None:
        self._plan = plan
        self._request_id = request_id
        self._clock = clock
        self.deadline = clock() + limits.query_s_max + min(max(plan.wait_s, 0.0), 300.0)
        self._top: Json = {"data": {}}
        self.errors: list[Json] = []
        self.failures: list[tuple[Failure, list[str | int]]] = []
        """Of each error that is told, with its path."""
        self.left_out: list[Failure] = []
        self._errors_more = 0
        self._waiting: list[_Waiting] = []
        self._answers: dict[Request, Any] = {}
        self._values = self._reads = 0

    @property
    def data(self) -> Json | None:
        """Once it has run."""
        return self._top["data"]  # type: ignore[no-any-return]

    def run(self, root: Any = None) -> Run:
        """Raises TooMuch."""
        fields, out = self._plan.root.fields, self._top["data"]
        spot: Spot = (self._top, "data", True, None)
        out.update(dict.fromkeys(each.key for each in fields))
        if self._plan.kind is OperationType.MUTATION:
            changes = 0
            for selected in fields:
                self._fill([selected], root, out, spot)
                if self._waiting:
                    yield from self._change(changes)
                changes += selected.how.read is not None
                yield from self._levels()
        else:
            for is_first in (True, False):
                self._fill([each for each in fields if each.how.is_first is is_first], root, out, spot)
                yield from self._levels()
        if self._errors_more:
            text = f"{self._errors_more} more errors are not told"
            self.errors.append(too_large(text, "errors_max", limits.errors_max, "").told(self._request_id))

    def _change(self, place: int) -> Run:
        """A mutation has the time that its route takes; what was read before it counts no more."""
        [waiting], self._waiting = self._waiting, []
        [reply] = yield [msgspec.structs.replace(waiting.wanted[0], mutation=place)], None
        self._answers.clear()
        self.deadline = self._clock() + limits.query_s_max
        self._go_on(waiting, [_answer_of(reply)])

    def _levels(self) -> Run:
        answers = self._answers
        while self._waiting:
            level, self._waiting = self._waiting, []
            wanted = [
                *dict.fromkeys(each for waiting in level for each in waiting.wanted if each not in answers)
            ]
            self._reads += len(wanted)
            if self._reads > limits.reads_max:
                found = f"the query needs over {limits.reads_max} reads"
                raise TooMuch(too_large(found, "reads_max", limits.reads_max, _LESS))
            size = sum([len(each.body) + len(each.query) + sum(map(len, each.path)) for each in wanted])
            if size > limits.asked_bytes_max:
                found = f"the fields of one level have {size} bytes of arguments"
                raise TooMuch(too_large(found, "asked_bytes_max", limits.asked_bytes_max, _LESS, size))
            if wanted:
                replies = yield wanted, self.deadline - self._clock()
                answers.update(zip(wanted, map(_answer_of, replies), strict=True))
            for waiting in level:
                self._go_on(waiting, [answers[each] for each in waiting.wanted])

    def _go_on(self, waiting: _Waiting, answers: list[Any] | None) -> None:
        selected, spot = waiting.selected, waiting.spot
        try:
            waiting.wanted = waiting.reading.send(answers)  # type: ignore[arg-type]
        except StopIteration as end:
            if selected is not None:
                self._put(selected, selected.definition.type, end.value, spot[0], spot[1], spot[3])
        except Failure as failure:
            assert selected is not None, "what fills in an object tells of its own failures"
            self._fail(failure.with_traceback(None), selected, spot)
        else:
            self._waiting.append(waiting)

    def _has_time(self) -> bool:
        return self.deadline - self._clock() > limits.query_s_max / 2

    # ---- filling in -------------------------------------------------------------------------------------------

    def _fill(self, fields: Iterable[Selected], found: Any, out: Json, spot: Spot) -> None:
        for selected in fields:
            how = selected.how
            if how.read is not None:
                out[selected.key] = None
                asking = Asking(
                    selected, self._plan.arguments.get(id(selected), {}), self._has_time, self.left_out
                )
                here = (out, selected.key, type(selected.definition.type) is not GraphQLNonNull, spot)
                self._go_on(_Waiting(_reading(found, asking), selected, here, []), None)
                continue
            if how.get is not None:
                value = how.get(found, self._plan.arguments.get(id(selected), {}))
            elif type(value := found.get(how.prop)) is selected.plain:
                out[selected.key] = value
                continue
            self._put(selected, selected.definition.type, value, out, selected.key, spot)

    def _put(
        self, selected: Selected, kind: Any, value: Any, into: Any, key: Any, above: Spot | None
    ) -> None:
        may_be_null = type(kind) is not GraphQLNonNull
        if value is None and may_be_null:
            into[key] = None
            return
        spot: Spot = (into, key, may_be_null, above)
        kind = kind if may_be_null else kind.of_type
        if value is None or type(value) is Failure:
            self._fail(value or _broken(selected, "it has no value"), selected, spot)
        elif type(kind) is GraphQLList:
            items = list(value)
            self._count(len(items))
            out = into[key] = [None] * len(items)
            for place, item in enumerate(items):
                self._put(selected, kind.of_type, item, out, place, spot)
        elif selected.below:
            self._object(selected.below.get(kind.name) or _chosen_for(selected, value), value, spot)
        else:
            try:
                into[key] = kind.coerce_output_value(value)
            except GraphQLError as error:
                self._fail(_broken(selected, error.message), selected, spot)

    def _object(self, chosen: Chosen, found: Any, spot: Spot) -> None:
        self._count(len(chosen.fields))
        out: Json = {}
        spot[0][spot[1]] = out
        if chosen.whole is not None and chosen.whole.lacks(found, chosen):
            self._go_on(_Waiting(self._made_whole(chosen, found, out, spot), None, spot, []), None)
        else:
            self._fill(chosen.fields, found, out, spot)

    def _made_whole(self, chosen: Chosen, found: Json, out: Json, spot: Spot) -> Reading[None]:
        """All its fields are of the later read. If that fails, those stand that the object came with."""
        assert chosen.whole is not None
        [whole] = yield [chosen.whole.request(found, chosen)]
        if not isinstance(whole, Failure):
            self._fill(chosen.fields, {**found, **whole}, out, spot)
            return
        for selected in chosen.fields:
            prop = selected.how.prop
            if prop in chosen.whole.props and prop not in found:
                self._put(selected, selected.definition.type, whole, out, selected.key, spot)
            else:
                self._fill([selected], found, out, spot)

    def _count(self, values: int) -> None:
        self._values += values
        if self._values > limits.values_max:
            found = f"the answer would have over {limits.values_max} values"
            raise TooMuch(too_large(found, "values_max", limits.values_max, _LESS))

    def _fail(self, failure: Failure, selected: Selected, spot: Spot) -> None:
        """Null takes its place, or that of the nearest value above it that may be null."""
        path: list[str | int] = []
        at: Spot | None = spot
        is_null = False
        while at is not None:
            if not is_null:
                at[0][at[1]], is_null = None, at[2]
            path.append(at[1])
            at = at[3]
        if len(self.errors) < limits.errors_max:
            self.failures.append((failure, path[-2::-1]))
            self.errors.append(failure.told(self._request_id, selected.nodes, path[-2::-1]))
        else:
            self._errors_more += 1


def _reading(found: Any, asking: Asking) -> Reading[Any]:
    """What a `How.read` raises before its first request is a failure of its field, too."""
    assert asking.selected.how.read is not None
    return (yield from asking.selected.how.read(found, asking))


def _chosen_for(selected: Selected, found: Json) -> Chosen:
    """Where one of several types may stand."""
    if TYPE in found:
        return selected.below[found[TYPE]]
    choices = [each for each in selected.below.values() if each.type is not None]
    return next((each for each in choices if each.type.extensions["required"] <= found.keys()), choices[-1])  # type: ignore[union-attr]


def _broken(selected: Selected, why: str) -> Failure:
    text = f"the node's answer does not fit the field {selected.name}: {why}"
    return Failure(
        "internal", text, "If nodes of a newer version have joined, ask one of these; else report it."
    )


def _answer_of(reply: Reply) -> Any:
    """Decoded, or a Failure."""
    body = reply.body
    if not body.startswith((b"{", b"[")):
        return body.decode(errors="replace")
    try:
        answer = _decode(body)
    except msgspec.DecodeError:  # a workflow is kept as it was sent: it may have half a character
        answer = _decode(json.dumps(json.loads(body), ensure_ascii=False).encode(errors="replace"))
    if reply.is_held:
        text = f"this waits as {answer['request']} for the agreement of {' and '.join(answer['waits_for'])}"
        advice = (
            "Send it again once they have agreed"
            if answer["send_again"]
            else "It is carried out once they have"
        )
        advice += f'; `decision(id: "{answer["request"]}")` says how it stands.'
        return Failure("waits_for_agreement", text, advice, status=reply.status, **answer)
    return of_problem(answer) if reply.status >= 400 and "code" in answer else answer
