"""Runs a job from the node to completion. There is no I/O, and the clock is an argument."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Generator
from typing import Any, Final

import msgspec
from graphql import OperationDefinitionNode, OperationType

from node.features.graphql.resolver import limits
from node.features.graphql.resolver.execution import GraphqlExecutor, QueryAbortedError
from node.features.graphql.resolver.failures import (
    DocumentRejectedError,
    GraphqlFailure,
    Json,
    reject_document,
    too_large,
)
from node.features.graphql.resolver.fields import SelectedField, TypeSelection
from node.features.graphql.resolver.messages import (
    ChangeBatch,
    GraphqlJob,
    GraphqlResult,
    JobDone,
    OperationBatch,
    OperationReply,
    SubscriptionSpec,
)
from node.features.graphql.resolver.numbers import decode_json
from node.features.graphql.resolver.plan import DocumentCache, GraphqlPlan, ParsedDocument, cost_of
from node.features.graphql.resolver.subscriptions import CHANGE_LIST_SIZE, POLLED_FIELDS

JobGenerator = Generator[OperationBatch, list[OperationReply], JobDone | SubscriptionSpec]

changed_objects_max: Final = 2000
"""The maximum number of objects in one `changes` message, however few fields are selected."""
_CHANGE_LIST_FIELDS: Final = frozenset(
    {"executions", "deadLetters", "deadLettersGone", "workflows", "workflowsGone"}
)
_RUNTIME_STATUS_FIELDS: Final = frozenset({"status", "steps", "why"})
_encode: Final = msgspec.json.Encoder().encode


def run_job(documents: DocumentCache, job: GraphqlJob, clock: Callable[[], float]) -> JobGenerator:
    """Run a job, yielding its request batches. An exception always indicates a bug."""
    try:
        document = documents.read(job.text)
        if job.mode == "check":
            document.check()
            return JobDone(job.job, [GraphqlResult()])
        operation = document.operation(job.operation)
        if operation.operation is OperationType.MUTATION and job.mode == "read":
            raise reject_document(
                GraphqlFailure("method_not_allowed", "mutations cannot be sent with GET", "Use POST.")
            )
        plan = document.plan(operation, _variables(job, document, operation))
        if plan.kind is OperationType.SUBSCRIPTION and job.news is None and not job.items:
            return _subscribed(job, plan)
    except DocumentRejectedError as error:
        errors = _encode(error.to_json(job.request_id))
        return JobDone(job.job, [GraphqlResult(errors=errors, refusal=error.reasons[0][0].code)])
    try:
        if job.news is not None:
            executor = yield from _run(job, plan, msgspec.structs.asdict(job.news), clock)
            return _changes_message(job, job.news, plan, executor)
        results = []
        for root in map(msgspec.json.decode, job.items or [b"null"]):
            results.append(_result(plan, (yield from _run(job, plan, root, clock))))
        return JobDone(job.job, results)
    except QueryAbortedError as error:
        return abort_job(job, error.failure, plan.cost)


def abort_job(job: GraphqlJob, failure: GraphqlFailure, cost: int | None = None) -> JobDone:
    """Return the result of a job that was aborted during execution."""
    return JobDone(job.job, [GraphqlResult(b"null", _encode([failure.to_json(job.request_id)]), cost)])


def _variables(job: GraphqlJob, document: ParsedDocument, operation: OperationDefinitionNode) -> Json:
    """Decode the variables, which the node has checked to be an object. Raises `DocumentRejectedError`."""
    size = len(job.variables)
    if operation.operation is OperationType.SUBSCRIPTION and size > limits.subscription_bytes_max:
        found, advice = f"the variables have {size} bytes", "Send only those that the subscription uses."
        raise reject_document(
            too_large(found, "subscription_bytes_max", limits.subscription_bytes_max, advice, size)
        )
    try:
        given: Json = decode_json(job.variables or b"null") or {}
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise reject_document(
            GraphqlFailure("document_invalid", f"variables: {error}", "Correct the value.")
        ) from None
    if size * limits.tokens_max > limits.variables_bytes_max:
        document.check_variables(operation, given)
    return given


def _run(
    job: GraphqlJob, plan: GraphqlPlan, root: Any, clock: Callable[[], float]
) -> Generator[OperationBatch, list[OperationReply], GraphqlExecutor]:
    executor = GraphqlExecutor(plan, job.request_id, clock)
    run, replies = executor.run(root), None
    while True:
        try:
            requests, timeout_s = run.send(replies)  # type: ignore[arg-type]
        except StopIteration:
            return executor
        replies = yield OperationBatch(job.job, requests, timeout_s)


def _result(plan: GraphqlPlan, executor: GraphqlExecutor) -> GraphqlResult:
    """Encode the response. Raises `QueryAbortedError` if it is too large."""
    limit = "answer_bytes_max", limits.answer_bytes_max, "Request less at once, or omit large values."
    try:
        data = _encode(executor.data)
    except MemoryError:  # a large value, read once, may appear thousands of times
        raise QueryAbortedError(too_large("the response would be hundreds of megabytes", *limit)) from None
    if len(data) > limits.answer_bytes_max:
        raise QueryAbortedError(too_large(f"the response has {len(data)} bytes", *limit, len(data)))
    errors = _encode(executor.errors) if executor.errors else b""
    return GraphqlResult(data, errors, plan.cost, truncated=tuple(sorted(executor.truncated)))


# ---- subscriptions --------------------------------------------------------------------------------------------


def _subscribed(job: GraphqlJob, plan: GraphqlPlan) -> SubscriptionSpec:
    [stream] = plan.root.fields
    given = {name: str(value) for name, value in plan.arguments[id(stream)].items() if value is not None}
    outline = (stream.key, stream.name, sorted(each for each in given.items() if each[0] != "after"))
    key = hashlib.sha256(repr((outline, _outline(plan, stream))).encode()).digest()
    if stream.name != "changes":
        return SubscriptionSpec(job.job, stream.name, key, given)  # type: ignore[arg-type]
    fields = stream.selection_for("Changes").fields
    selected = {each.name for each in fields}
    executions = [each.selection_for("Execution") for each in fields if each.name == "executions"]
    if any(field.name in _RUNTIME_STATUS_FIELDS for selection in executions for field in selection.fields):
        selected.add("status")
    object_cost = sum(
        1 + cost_of(plan, selection)
        for each in fields
        if each.name in _CHANGE_LIST_FIELDS
        for selection in each.selections.values()
    )
    objects_max = min(max(limits.cost_max // max(object_cost, 1), CHANGE_LIST_SIZE), changed_objects_max)
    return SubscriptionSpec(job.job, "changes", key, given, frozenset(selected), objects_max)


def _outline(plan: GraphqlPlan, selected: SelectedField) -> list[Any]:
    """Return a normalized form of the selection, which determines the response however the document is written."""
    return [
        (name, each.key, each.name, plan.arguments.get(id(each)), _outline(plan, each))
        for name, selection in selected.selections.items()
        for each in selection.fields
    ]


def _changes_message(
    job: GraphqlJob, news: ChangeBatch, plan: GraphqlPlan, executor: GraphqlExecutor
) -> JobDone:
    """Build one message of the `changes` subscription. Raises `QueryAbortedError`."""
    [stream] = plan.root.fields
    if executor.data is None:
        return JobDone(job.job, [_result(plan, executor)], news.seen)
    selection, out = stream.selection_for("Changes"), executor.data[stream.key]
    seen = _deduplicate_polled(news, selection, out, executor)
    executor.errors += [each.to_json(job.request_id) for each in executor.omitted[: limits.errors_max]]
    if is_missed := news.missed or bool(executor.omitted):
        keys = [each.key for each in selection.fields if each.name == "missed"]
        out.update(dict.fromkeys(keys, True))
        if not keys:  # missed changes are always reported
            failure = GraphqlFailure(
                "missed", "changes before this message were missed", "Query the data that you display again."
            )
            executor.errors.append(failure.to_json(job.request_id))
    has_news = seen != news.seen or any(
        out[each.key] for each in selection.fields if each.name in _CHANGE_LIST_FIELDS
    )
    return JobDone(
        job.job,
        [_result(plan, executor)],
        seen,
        has_news or is_missed or bool(executor.errors),
        bool(executor.omitted),
    )


def _deduplicate_polled(
    news: ChangeBatch, selection: TypeSelection, out: Json, executor: GraphqlExecutor
) -> dict[str, bytes]:
    """Return the digests for `JobDone.seen`, and null the polled fields that are unchanged since the last message."""
    seen = dict(news.seen)
    for name in POLLED_FIELDS.keys() & news.looks:
        keys = [each.key for each in selection.fields if each.name == name]
        statuses = [each.status for each, path in executor.failures if len(path) == 2 and path[1] in keys]
        if statuses:
            seen |= {name: b""} if statuses[0] == 403 else {}
            continue
        seen[name] = hashlib.sha256(_encode([out[key] for key in keys])).digest()
        if seen[name] == news.seen.get(name):
            out.update(dict.fromkeys(keys))
    return seen
