"""Tests that plans are executed level by level, with the same results as graphql-core's executor."""

from __future__ import annotations

import json
import os
import random
from functools import cache, partial

import pytest
from graphql import (
    GraphQLInt,
    GraphQLObjectType,
    execute_sync,
    get_named_type,
    get_nullable_type,
    is_abstract_type,
    is_composite_type,
    is_required_argument,
    parse,
)

from node.features.graphql.resolver import execution
from node.features.graphql.resolver.failures import GraphqlFailure
from node.features.graphql.resolver.fields import TYPE, ResolverContext
from node.features.graphql.resolver.messages import ChangeBatch, OperationReply, OperationRequest
from tests.transcripts import transcribed
from tests.unit.graphql.rig import documents, problem, query_of, reply_of, run, sample_response
from tools.graphql_schema import schema

SEEDS = 5000 if os.environ.get("THAIYYAL_SOAK") else 100
PAGE = """{ changesCursor executions(first: 20, status: FAILED) { edges { node {
    id workflow { id } error { code message } steps { id attempt logs(last: 5) { text } } } } } }"""


def node_with_executions(count: int):
    """Return a fake node that has `count` executions of two workflows."""

    def node(request: OperationRequest):
        answer = sample_response(request)
        if request.operation == "listExecutions":
            answer["executions"] = [{**answer["executions"][0], "id": f"x{at}"} for at in range(count)]
        if request.operation == "getExecution":
            answer |= {"workflow_id": f"w{int(request.path[0][1:]) % 2}", "workflow_version": 1}
        return answer

    return node


def test_each_level_is_one_batch_without_duplicate_requests() -> None:
    ran = run(PAGE, node_with_executions(20))
    assert ran.levels[:3] == [["getChangesCursor"], ["listExecutions"], ["getExecution"] * 20]
    assert [sorted(level) for level in ran.levels[3:]] == [["getLogs"] * 20 + ["getWorkflow"] * 2]


def test_the_changes_cursor_is_read_first_regardless_of_its_position() -> None:
    ran = run("{ whoAmI { role } cluster { term } changesCursor }")
    assert ran.levels == [["getChangesCursor"], ["whoAmI", "getCluster"]]
    assert list(ran.data) == ["whoAmI", "cluster", "changesCursor"]


def test_fields_that_a_list_provides_are_not_fetched_again() -> None:
    assert run("{ executions { nodes { id status errorMessage tags { name } } } }").levels == [
        ["listExecutions"]
    ]


@pytest.mark.parametrize(
    ("selection", "query", "wants_masks"),
    [
        ("status", {}, True),
        ("steps { id }", {"steps": "1"}, True),
        ("steps { error { message } }", {"steps": "1"}, False),
        ("finalOutput", {}, False),
        ("inputs usage { calls }", {"steps": "1", "inputs": "1"}, False),
    ],
)
def test_steps_are_read_and_classified_values_decrypted_only_if_selected(
    selection, query, wants_masks
) -> None:
    [[request]] = [ask.requests for ask in run(f'{{ execution(id: "x") {{ {selection} }} }}').asks]
    assert (query_of(request), request.wants_masks) == (query, wants_masks)


def test_a_forbidden_field_is_null_and_the_rest_is_returned() -> None:
    def node(request: OperationRequest):
        return (
            problem(403, "forbidden")
            if request.operation == "getWorkflow"
            else node_with_executions(1)(request)
        )

    ran = run("{ executions { nodes { id\n  workflow { id } } } }", node)
    assert ran.data == {"executions": {"nodes": [{"id": "x0", "workflow": None}]}}
    assert ran.errors == [
        {
            "message": "it is forbidden",
            "locations": [{"line": 2, "column": 3}],
            "path": ["executions", "nodes", 0, "workflow"],
            "extensions": {"code": "forbidden", "what_to_do": "Do something.", "request_id": "r1"},
        }
    ]


def test_list_fields_are_returned_even_if_the_details_of_an_item_fail() -> None:
    def node(request: OperationRequest):
        return (
            problem(404, "not_found")
            if request.operation == "getExecution"
            else node_with_executions(150)(request)
        )

    ran = run("{ executions(first: 150) { nodes { id finalOutput } } }", node)
    assert ran.data["executions"]["nodes"][149] == {"id": "x149", "finalOutput": None}
    assert [len(ran.errors), ran.errors[-1]["message"]] == [
        101,
        transcribed("50", "errors_max=100"),
    ]


def test_mutations_run_serially_with_their_selections_and_continue_after_a_failure() -> None:
    def node(request: OperationRequest):
        return (
            problem(404, "not_found") if request.operation == "deleteWorkflow" else sample_response(request)
        )

    ran = run(
        """mutation { a: cancelExecution(id: "x") { why { text } } __typename b: deleteWorkflow(id: "w")
        c: cancelExecution(id: "x") { why { text } } }""",
        node,
    )
    parameters = [(each.operation, each.mutation) for ask in ran.asks for each in ask.requests]
    why = ("explainExecution", -1)
    assert parameters == [("cancelExecution", 0), why, ("deleteWorkflow", 1), ("cancelExecution", 2), why]
    assert [ask.timeout_s for ask in ran.asks] == [None, 10.0, None, None, 10.0]
    assert (ran.data["b"], [each["path"] for each in ran.errors]) == (None, [["b"]])


def test_arguments_become_path_query_and_body() -> None:
    text = """mutation($v: Value, $unset: Int) {
        putSchedule(name: "a/b", ifRevision: 9007199254740991, workflow: "w", when: {cron: "@daily", in: [$v, null]},
          onClosed: NEXT_OPEN, inputs: null, priority: $unset, tags: [{name: "ä", value: "b"}],
          concurrency: {onFull: CANCEL_OLDEST, max: null}) { name }
        putValue(key: "k", value: null, idempotencyKey: "once") { key } }"""
    schedule, value = [ask.requests[0] for ask in run(text, variables={"v": {"$float": "NaN"}}).asks]
    assert (schedule.path, schedule.query, schedule.has_key) == (
        ("a/b",),
        "if_revision=9007199254740991",
        False,
    )
    assert json.loads(schedule.body) == {
        "workflow": "w",
        "when": {"cron": "@daily", "in": [{"$float": "NaN"}, None]},
        "on_closed": "next_open",
        "tags": {"ä": "b"},
        "concurrency": {"on_full": "cancel_oldest"},
    }
    assert (json.loads(value.body), value.has_key) == ({"value": None, "key": "once"}, True)


def test_an_explicit_null_is_sent_where_it_clears_a_value() -> None:
    text = """mutation($unset: Long, $none: Float) {
        setQuota(tenant: "shop", share: $none, millicpuMax: null, memoryBytesMax: $unset) { tenant }
        putBudget(id: "shop:day", amount: null, then: null, warn: null, exceptPriority: 9) { id } }"""
    quota, budget = [json.loads(ask.requests[0].body) for ask in run(text, variables={"none": None}).asks]
    assert quota == {"share": None, "millicpu_max": None}
    assert budget == {"warn": None, "except_priority": 9}


def test_a_duplicate_tag_is_rejected_without_shifting_the_keys_of_other_mutations() -> None:
    twice = '[{name: "a", value: "1"}, {name: "a", value: "2"}]'
    ran = run(
        f'mutation {{ a: startExecution(tags: {twice}) {{ id }} b: startExecution(workflowId: "w") {{ id }} }}'
    )
    assert [each.mutation for ask in ran.asks for each in ask.requests] == [1]
    assert ran.errors[0]["extensions"]["code"] == "invalid_value"


def test_a_requested_wait_extends_the_query_timeout() -> None:
    [ask] = run('{ execution(id: "x", waitS: 30) { id } }').asks
    assert (ask.timeout_s, ask.requests[0].query) == (40.0, "wait_s=30")


def test_a_lone_surrogate_in_a_stored_workflow_does_not_break_the_response() -> None:
    body = json.dumps(
        {**sample_response(OperationRequest("getWorkflow")), "workflow": {"name": "\ud83d!"}}
    ).encode()
    ran = run('{ workflow(id: "w") { definition } }', lambda _: OperationReply(200, body))
    assert ran.data == {"workflow": {"definition": {"name": "?!"}}}


def test_an_unknown_execution_id_gives_no_error_even_if_workflows_are_forbidden() -> None:
    def node(request: OperationRequest):
        return problem(404, "not_found") if request.operation == "getExecution" else problem(403, "forbidden")

    assert run(f'{{ node(id: "{"0" * 26}") {{ id }} }}', node).errors == []
    assert run('{ node(id: "order") { id } }', node).errors[0]["extensions"]["code"] == "forbidden"


# ---- lists ------------------------------------------------------------------------------------------------------


def sparse(request: OperationRequest):
    """Serve 1,000 executions, of which every hundredth matches. Each page scans 70."""
    parameters = query_of(request)
    begin, line = (
        int(parameters.get("cursor", 0)),
        sample_response(OperationRequest("listExecutions"))["executions"][0],
    )
    found = [at for at in range(begin + 1, min(begin + 70, 1000) + 1) if at % 100 == 0][
        : int(parameters["limit"])
    ]
    lines = [{**line, "id": f"x{at}", "cursor": str(at)} for at in found]
    return {"executions": lines, "cursor": str(begin + 70) if begin + 70 < 1000 else None}


LIST = "query($n: Int, $after: String) { executions(first: $n, after: $after) { %s } }"


def test_a_list_reads_on_over_short_and_empty_pages_until_it_is_full() -> None:
    found = run(LIST % "nodes { id } pageInfo { hasNextPage }", sparse, {"n": 4}).data["executions"]
    assert found == {"nodes": [{"id": f"x{at}00"} for at in range(1, 5)], "pageInfo": {"hasNextPage": True}}


def test_a_list_returns_a_cursor_after_half_of_its_time_limit() -> None:
    ids, after = [], None
    for _ in range(100):
        clock = partial(next, iter(range(0, 1000, 2)))
        text = LIST % "nodes { id } pageInfo { hasNextPage endCursor }"
        page = run(text, sparse, {"n": 10, "after": after}, clock).data["executions"]
        assert len(page["nodes"]) <= 2
        ids, after = ids + [each["id"] for each in page["nodes"]], page["pageInfo"]["endCursor"]
        if not page["pageInfo"]["hasNextPage"]:
            break
    assert ids == [f"x{at}00" for at in range(1, 11)]


def test_an_invalid_cursor_is_rejected() -> None:
    ran = run(LIST % "nodes { id }", sparse, {"after": "ö"})
    assert (ran.asks, ran.errors[0]["extensions"]["code"]) == ([], "invalid_value")


# ---- messages of `changes` --------------------------------------------------------------------------------------


def test_subscriptions_that_differ_in_their_cursor_or_their_spelling_alone_are_equal() -> None:
    def key(text: str, **variables: str) -> bytes:
        return run(text, variables=variables).ending.key

    usual = key('subscription { changes(after: "a") { executions { id } } }')
    assert usual == key(
        "subscription S($c: String) { changes(after: $c) { ...F } } fragment F on Changes { executions { id } }",
        c="b",
    )
    others = [
        key('subscription { changes(workflow: "w") { executions { id } } }'),
        key("subscription { changes { executions { x: id } } }"),
        key("subscription { c: changes { executions { id } } }"),
        key("subscription { changes { executions { steps(first: 1) { id } } } }"),
        key("subscription { changes { executions { steps(first: 2) { id } } } }"),
    ]
    assert len({usual, *others}) == 6


def test_an_unreadable_item_sets_missed_and_a_deleted_one_does_not() -> None:
    def node(request: OperationRequest):
        return {"a": problem(404, "not_found"), "b": problem(503, "key_missing")}.get(
            request.path[0]
        ) or sample_response(request)

    text = "subscription { changes { missed executions { id } } }"
    gone = run(text, node, news=ChangeBatch("c", executions=["a", "x"]))
    assert (gone.data["changes"], gone.errors) == ({"missed": False, "executions": [{"id": "x"}]}, [])
    unread = run(text, node, news=ChangeBatch("c", executions=["b", "x"]))
    assert unread.data["changes"] == {"missed": True, "executions": [{"id": "x"}]}
    assert [each["extensions"]["code"] for each in unread.errors] == ["key_missing"]


def test_missed_changes_are_an_error_if_missed_is_not_selected() -> None:
    ran = run("subscription { changes { cursor } }", news=ChangeBatch("c", missed=True))
    assert [each["extensions"]["code"] for each in ran.errors] == ["missed"]


def test_queues_are_sent_only_when_their_selected_fields_change() -> None:
    def run_with_queue(waiting: int, slots: int, seen: dict):
        answer = {"queues": [{"name": "q", "waiting": waiting, "slots": slots}]}
        text = "subscription { changes { queues { waiting } } }"
        return run(text, lambda _: answer, news=ChangeBatch("c", looks=["queues"], seen=seen))

    first = run_with_queue(1, 1, {})
    same, other = run_with_queue(1, 2, first.ending.seen), run_with_queue(2, 1, first.ending.seen)
    assert (same.ending.has_news, same.data["changes"]) == (False, {"queues": None})
    assert (other.ending.has_news, other.data["changes"]) == (True, {"queues": [{"waiting": 2}]})


# ---- against graphql-core ---------------------------------------------------------------------------------------


@cache
def selectable_fields(kind: GraphQLObjectType) -> list[str]:
    """Return the fields whose required arguments are all strings or IDs."""
    return [
        name
        for name, each in kind.fields.items()
        if all(str(arg.type) in ("ID!", "String!") for arg in each.args.values() if is_required_argument(arg))
    ]


def selection(kind, rng: random.Random, depth: int, fragments: list[str]) -> str:
    """Return a random selection with aliases, directives, inline and named fragments, and duplicate fields."""
    if is_abstract_type(kind):
        members = schema().get_possible_types(kind)
        return (
            "{ __typename "
            + " ".join(f"... on {each.name} {{ {each.name}: __typename }}" for each in members)
            + " }"
        )
    parts = ["__typename"]
    known = selectable_fields(kind)
    objects = [name for name in known if is_composite_type(get_named_type(kind.fields[name].type))]
    chosen = rng.choices(known, k=3) + (rng.choices(objects, k=1) if objects else [])
    if kind is schema().query_type:
        chosen += rng.choices(["execution", "executions", "workflows", "deadLetters", "node"], k=2)
    for name in chosen:
        field = kind.fields[name]
        named = get_named_type(field.type)
        if is_composite_type(named) and depth >= 4:
            continue
        arguments = [f'{arg}: "a"' for arg, each in field.args.items() if is_required_argument(each)]
        arguments += [
            f"{arg}: 3"
            for arg in ("first", "last")
            if arg in field.args and field.args[arg].type is GraphQLInt
        ]
        text = (
            (f"{name}2: " if rng.random() < 0.05 else "")
            + name
            + (f"({', '.join(arguments)})" if arguments else "")
        )
        text += rng.choice(["", "", "", "", " @skip(if: $yes)", " @include(if: $yes)"])
        text += f" {selection(named, rng, depth + 1, fragments)}" if is_composite_type(named) else ""
        if rng.random() < 0.15:
            fragments.append(f"fragment F{len(fragments)} on {kind.name} {{ {text} }}")
            text = f"...F{len(fragments) - 1}"
        parts.append(f"... {{ {text} }}" if rng.random() < 0.1 else text)
    rng.shuffle(parts)
    return "{ " + " ".join(parts) + " }"


def by_graphql_core(text: str, variables: dict, node):
    """Execute the query with graphql-core, resolving one field at a time through the same `How` objects."""
    document = documents().read(text)
    root = document.plan(document.operation(None), variables).root

    def answer(request: OperationRequest):
        return execution._decode_reply(reply_of(node(request)))

    def resolve(parent, info, **arguments):
        found, chosen = parent
        [selected] = [each for each in chosen.fields if each.key == info.path.key]
        how = selected.resolver
        has_failed = isinstance(found, dict) and isinstance(found.get("failed"), GraphqlFailure)
        if has_failed and how.prop in chosen.detail_loader.props and how.prop not in found:
            raise found["failed"]
        if how.read is None:
            return paired(
                how.get(found, arguments) if how.get else found.get(how.prop), selected, info.return_type
            )
        reading, answers = (
            how.read(found, ResolverContext(selected, arguments, lambda: True, [], set())),
            None,
        )
        try:
            while True:
                answers = list(map(answer, reading.send(answers)))
        except StopIteration as end:
            return paired(end.value, selected, info.return_type)

    def paired(value, selected, kind):
        kind = get_nullable_type(kind)
        if value is None or not selected.selections:
            return value
        if hasattr(kind, "of_type"):
            return [paired(each, selected, kind.of_type) for each in value]
        chosen = selected.selections[value[TYPE] if is_abstract_type(kind) else kind.name]
        if chosen.detail_loader is not None and chosen.detail_loader.lacks(value, chosen):
            whole = answer(chosen.detail_loader.request(value, chosen))
            value = {**value, **({"failed": whole} if isinstance(whole, GraphqlFailure) else whole)}
        return value, chosen

    return execute_sync(
        schema(),
        parse(text),
        (None, root),
        variable_values=variables,
        field_resolver=resolve,
        type_resolver=lambda parent, *_: parent[1].type.name,
    )


@pytest.mark.slow
def test_results_and_nulls_match_graphql_core() -> None:
    compared = with_errors = 0
    for seed in range(SEEDS):
        rng, fragments = random.Random(seed), []
        body = selection(schema().query_type, rng, 1, fragments)
        text = f"query($yes: Boolean!) {{ __typename @skip(if: $yes) ... {body} }} {' '.join(fragments)}"
        variables, node = {"yes": seed % 2 == 0}, partial(sample_response, faults=0.04)
        ours = run(text, node, variables)
        if not ours.ending.results[0].data:
            assert ours.errors[0]["extensions"]["code"] == "too_large", seed
            continue
        theirs = by_graphql_core(text, variables, node)
        assert json.dumps(ours.data) == json.dumps(theirs.data), seed  # in the same order, too
        # graphql-core stops at the first error that makes an object null. The specification allows both behaviours.
        paths, their_paths = (
            [each["path"] for each in ours.errors],
            [each.path for each in theirs.errors or ()],
        )
        assert len(paths) > 100 or all(path in paths for path in their_paths), seed
        assert bool(paths) == bool(their_paths), seed
        compared, with_errors = compared + 1, with_errors + bool(paths)
    assert compared > SEEDS * 0.9
    assert with_errors > SEEDS * 0.2
