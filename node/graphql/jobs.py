"""From a job of the node to its end. No I/O, and the clock is an argument."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Generator
from typing import Any, Final

import msgspec
from graphql import OperationDefinitionNode, OperationType

from node.graphql import limits
from node.graphql.execution import Execution, TooMuch
from node.graphql.failures import Failure, Json, Refused, refused, too_large
from node.graphql.fields import Chosen, Selected
from node.graphql.live import LOOKED_AT, THINGS
from node.graphql.messages import Ask, Done, Job, News, Reply, Result, Subscribed
from node.graphql.plan import Document, Documents, Plan, cost_of

Conversation = Generator[Ask, list[Reply], Done | Subscribed]

things_max: Final = 2000
"""Of one message of `changes`, however little is selected of each."""
_NEWS: Final = frozenset({"executions", "deadLetters", "deadLettersGone", "workflows", "workflowsGone"})
_BY_WHAT_RUNS: Final = frozenset({"status", "steps", "why"})
_encode: Final = msgspec.json.Encoder().encode


def conversation(documents: Documents, job: Job, clock: Callable[[], float]) -> Conversation:
    """Raises only for a fault of ours."""
    try:
        document = documents.read(job.text)
        if job.mode == "check":
            document.check()
            return Done(job.job, [Result()])
        operation = document.operation(job.operation)
        if operation.operation is OperationType.MUTATION and job.mode == "read":
            raise refused(Failure("method_not_allowed", "a mutation is not run by GET", "Send it by POST."))
        plan = document.plan(operation, _variables(job, document, operation))
        if plan.kind is OperationType.SUBSCRIPTION and job.news is None and not job.items:
            return _subscribed(job, plan)
    except Refused as error:
        errors = _encode(error.told(job.request_id))
        return Done(job.job, [Result(errors=errors, refusal=error.reasons[0][0].code)])
    try:
        if job.news is not None:
            execution = yield from _run(job, plan, msgspec.structs.asdict(job.news), clock)
            return _message(job, job.news, plan, execution)
        results = []
        for root in map(msgspec.json.decode, job.items or [b"null"]):
            results.append(_result(plan, (yield from _run(job, plan, root, clock))))
        return Done(job.job, results)
    except TooMuch as error:
        return given_up(job, error.failure, plan.cost)


def given_up(job: Job, failure: Failure, cost: int | None = None) -> Done:
    """In the middle."""
    return Done(job.job, [Result(b"null", _encode([failure.told(job.request_id)]), cost)])


def _variables(job: Job, document: Document, operation: OperationDefinitionNode) -> Json:
    """The node has seen to it that they are an object. Raises Refused."""
    size = len(job.variables)
    if operation.operation is OperationType.SUBSCRIPTION and size > limits.subscription_bytes_max:
        found, advice = f"the variables have {size} bytes", "Send only those that the subscription uses."
        raise refused(too_large(found, "subscription_bytes_max", limits.subscription_bytes_max, advice, size))
    try:
        given: Json = msgspec.json.decode(job.variables or b"null") or {}
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise refused(Failure("document_invalid", f"variables: {error}", "Correct the value.")) from None
    if size * limits.tokens_max > limits.variables_bytes_max:
        document.check_variables(operation, given)
    return given


def _run(
    job: Job, plan: Plan, root: Any, clock: Callable[[], float]
) -> Generator[Ask, list[Reply], Execution]:
    execution = Execution(plan, job.request_id, clock)
    run, replies = execution.run(root), None
    while True:
        try:
            wanted, timeout_s = run.send(replies)  # type: ignore[arg-type]
        except StopIteration:
            return execution
        replies = yield Ask(job.job, wanted, timeout_s)


def _result(plan: Plan, execution: Execution) -> Result:
    """Raises TooMuch."""
    limit = "answer_bytes_max", limits.answer_bytes_max, "Ask for less at once, or without big values."
    try:
        data = _encode(execution.data)
    except MemoryError:  # a big value that was read once may stand in thousands of places
        raise TooMuch(too_large("the answer would have hundreds of megabytes", *limit)) from None
    if len(data) > limits.answer_bytes_max:
        raise TooMuch(too_large(f"the answer has {len(data)} bytes", *limit, len(data)))
    return Result(data, _encode(execution.errors) if execution.errors else b"", plan.cost)


# ---- subscriptions --------------------------------------------------------------------------------------------


def _subscribed(job: Job, plan: Plan) -> Subscribed:
    [stream] = plan.root.fields
    given = {name: str(value) for name, value in plan.arguments[id(stream)].items() if value is not None}
    outline = (stream.key, stream.name, sorted(each for each in given.items() if each[0] != "after"))
    key = hashlib.sha256(repr((outline, _outline(plan, stream))).encode()).digest()
    if stream.name != "changes":
        return Subscribed(job.job, stream.name, key, given)  # type: ignore[arg-type]
    fields = stream.of("Changes").fields
    selected = {each.name for each in fields}
    executions = [each.of("Execution") for each in fields if each.name == "executions"]
    if any(field.name in _BY_WHAT_RUNS for chosen in executions for field in chosen.fields):
        selected.add("status")
    each_costs = sum(
        1 + cost_of(plan, chosen) for each in fields if each.name in _NEWS for chosen in each.below.values()
    )
    things = min(max(limits.cost_max // max(each_costs, 1), THINGS), things_max)
    return Subscribed(job.job, "changes", key, given, frozenset(selected), things)


def _outline(plan: Plan, selected: Selected) -> list[Any]:
    """All that its answer depends on, however the document says it."""
    return [
        (name, each.key, each.name, plan.arguments.get(id(each)), _outline(plan, each))
        for name, chosen in selected.below.items()
        for each in chosen.fields
    ]


def _message(job: Job, news: News, plan: Plan, execution: Execution) -> Done:
    """Of `changes`. Raises TooMuch."""
    [stream] = plan.root.fields
    if execution.data is None:
        return Done(job.job, [_result(plan, execution)], news.seen)
    chosen, out = stream.of("Changes"), execution.data[stream.key]
    seen = _seen(news, chosen, out, execution)
    execution.errors += [each.told(job.request_id) for each in execution.left_out[: limits.errors_max]]
    if is_missed := news.missed or bool(execution.left_out):
        keys = [each.key for each in chosen.fields if each.name == "missed"]
        out.update(dict.fromkeys(keys, True))
        if not keys:  # it is never left out in silence
            failure = Failure(
                "missed", "changes before this message are not told", "Ask for what you show again."
            )
            execution.errors.append(failure.told(job.request_id))
    has_news = seen != news.seen or any(out[each.key] for each in chosen.fields if each.name in _NEWS)
    return Done(
        job.job,
        [_result(plan, execution)],
        seen,
        has_news or is_missed or bool(execution.errors),
        bool(execution.left_out),
    )


def _seen(news: News, chosen: Chosen, out: Json, execution: Execution) -> dict[str, bytes]:
    """See `Done.seen`. What is as it was in the message before is taken out of this one."""
    seen = dict(news.seen)
    for name in LOOKED_AT.keys() & news.looks:
        keys = [each.key for each in chosen.fields if each.name == name]
        statuses = [each.status for each, path in execution.failures if len(path) == 2 and path[1] in keys]
        if statuses:
            seen |= {name: b""} if statuses[0] == 403 else {}
            continue
        seen[name] = hashlib.sha256(_encode([out[key] for key in keys])).digest()
        if seen[name] == news.seen.get(name):
            out.update(dict.fromkeys(keys))
    return seen
