"""Tests that a request over a limit is rejected with the limit's name and the value, before it reaches the node."""

from __future__ import annotations

import pytest
from graphql import get_introspection_query

from node.features.graphql.resolver import limits
from tests.transcripts import Transcribed, transcribed
from tests.unit.graphql.rig import run


def padded(size: int) -> str:
    return "{ whoAmI { role } } #".ljust(size, "x")


def of_tokens(count: int) -> str:
    return "{ validateWorkflow(workflow: [%s]) { valid } }" % " ".join("1" * (count - 12))  # noqa: UP031


def deep(levels: int) -> str:
    return '{ execution(id: "x") { ' + "parent { " * (levels - 2) + "id" + " }" * levels


def deep_by_fragments(levels: int) -> str:
    steps = " ".join(
        f"fragment F{at} on Execution {{ parent {{ ...F{at + 1} }} }}" for at in range(levels - 2)
    )
    return f'{{ execution(id: "x") {{ ...F0 }} }} {steps} fragment F{levels - 2} on Execution {{ id }}'


def aliased(count: int) -> str:
    return "{ whoAmI { " + " ".join(f"a{at}: role" for at in range(count)) + " } }"


def mutations(count: int) -> str:
    return "mutation { " + " ".join(f'm{at}: deleteWorkflow(id: "w")' for at in range(count)) + " }"


def costing(cost: int) -> str:
    return f"{{ executions(first: {cost}) {{ nodes {{ id }} }} }}"


@pytest.mark.parametrize(
    ("limit", "bound", "document"),
    [
        ("document_bytes_max", 64 * 1024, padded),
        ("tokens_max", 2000, of_tokens),
        ("depth_max", 12, deep),
        ("depth_max", 12, deep_by_fragments),
        ("aliases_max", 30, aliased),
        ("mutations_max", 10, mutations),
        ("cost_max", 10_000, costing),
    ],
)
def test_a_document_at_a_limit_runs_and_one_over_it_sends_no_request(limit, bound, document) -> None:
    at, over = run(document(bound)), run(document(bound + 1))
    assert at.asks
    assert not at.errors
    assert not over.asks
    assert not over.ending.results[0].data
    [error] = over.errors
    assert (error["extensions"]["code"], error["extensions"]["limit"]) == ("too_large", limit)
    assert error["extensions"]["found"] == bound + 1
    assert str(bound + 1) in error["message"]
    assert f"{limit}={bound}" in error["message"]
    assert error["extensions"]["what_to_do"]


@pytest.mark.parametrize(
    ("selection", "cost"),
    [
        ("nodes { id error { code } tags { name } }", 20),
        ("edges { node { workflow { id } } }", 20 + 20),
        ("nodes { steps { id } }", 20 + 20 * 10),
        ("nodes { steps(first: 3) { logs(last: 5) { text } } }", 20 + 20 * 3 + 20 * 3 * 5),
        ("nodes { events(first: $few) { nodes { seq } } }", 20 + 20 * 2),
        ("nodes { events(first: null) { nodes { seq } } }", 20 + 20 * 50),
        ("nodes { steps @skip(if: true) { id } }", 20),
    ],
)
def test_the_cost_multiplies_the_page_sizes_of_nested_lists(selection: str, cost: int) -> None:
    head = "query($few: Int)" if "$few" in selection else ""
    ran = run(f"{head} {{ executions(first: 20) {{ {selection} }} }}", variables={"few": 2})
    assert ran.ending.results[0].cost == cost


def test_a_variable_cannot_bring_the_cost_over_its_limit_or_below_zero() -> None:
    text = "query($n: Int) { executions(first: $n) { nodes { id } } values(first: 9000) { nodes { key } } }"
    assert run(text, variables={"n": 1001}).errors[0]["extensions"]["limit"] == "cost_max"
    assert run(text, variables={"n": -5}).errors[0]["message"] == transcribed()


@pytest.mark.parametrize(
    "text",
    [
        "{ executions(first: 10) { nodes { moment { at } } } }",
        "{ decisions { approvals { execution { moment { at } } } } }",
        "subscription { changes { executions { moment { at } } } }",
        *(
            "{ " + " ".join(f'a{at}: {field}(id: "{at}"{more}) {{ at }}' for at in range(11)) + " }"
            for field, more in (
                ("moment", ""),
                ("evaluateAtMoment", ', expression: "1", first: false'),
                ("findOrigin", ', expression: "1"'),
            )
        ),
    ],
)
def test_fields_computed_from_recordings_are_limited_by_cost(text: str) -> None:
    ran = run(text)
    assert (ran.errors[0]["extensions"]["limit"], ran.asks) == ("cost_max", [])


def test_a_page_size_of_zero_does_not_make_nested_fields_free() -> None:
    ran = run("{ executions(first: 0) { nodes { events(first: 20000) { nodes { seq } } } } }")
    assert ran.errors[0]["extensions"]["limit"] == "cost_max"


def test_aliases_count_as_often_as_their_fragment_is_used() -> None:
    fragment = "fragment F on Execution { " + " ".join(f"a{at}: id" for at in range(16)) + " }"
    ran = run(f'{{ execution(id: "x") {{ ...F parent {{ ...F }} }} }} {fragment}')
    assert ran.errors[0]["extensions"]["found"] == 32


def test_exponentially_expanding_fragments_are_rejected_early() -> None:
    uses = "parent {{ ...F{0} }} origin {{ ...F{0} }} children {{ ...F{0} }}"
    fragments = " ".join(f"fragment F{at} on Execution {{ {uses.format(at + 1)} }}" for at in range(40))
    ran = run(f'{{ execution(id: "x") {{ ...F0 }} }} {fragments} fragment F40 on Execution {{ id }}')
    assert (ran.errors[0]["extensions"]["limit"], ran.asks) == ("fields_max", [])


@pytest.mark.parametrize(
    "text",
    [
        "{ validateWorkflow(workflow: " + "[" * 990 + "]" * 990 + ") { valid } }",
        deep(600),
        deep_by_fragments(95),
    ],
    ids=["values", "fields", "fragments"],
)
def test_extreme_nesting_is_rejected_as_too_deep(text: str) -> None:
    assert run(text).errors[0]["extensions"]["limit"] == "depth_max"


@pytest.mark.parametrize(
    ("limit", "text", "size"),
    [
        ("address_bytes_max", "query($v: String) { executions(workflow: $v) { nodes { id } } }", 3000),
        ("address_bytes_max", "query($v: ID!) { execution(id: $v) { id } }", 9_000_000),
        (
            "variables_bytes_max",
            "query($v: Value!) { validateWorkflow(workflow: [" + "$v " * 900 + "]) { valid } }",
            20_000,
        ),
        ("subscription_bytes_max", "subscription { changes { cursor } }", 70_000),
    ],
    ids=["when it is encoded", "an id", "used often", "not used"],
)
def test_a_big_variable_is_not_handed_on_to_the_node(limit: str, text: str, size: int) -> None:
    ran = run(text, variables={"v": "/" * size})
    assert (ran.asks, ran.errors[0]["extensions"]["limit"]) == ([], limit)


def test_a_variable_may_be_as_large_as_a_request_body() -> None:
    assert run(
        "query($v: Value!) { validateWorkflow(workflow: $v) { valid } }", variables={"v": "x" * (10 << 20)}
    ).asks


def test_a_variable_counts_only_where_the_chosen_operation_uses_it() -> None:
    text = " ".join(
        f"query Q{at}($v: Value!) {{ validateWorkflow(workflow: $v) {{ valid }} }}" for at in range(20)
    )
    assert run(text, operation="Q3", variables={"v": "x" * 900_000}).asks


def test_the_introspection_query_is_within_the_limits() -> None:
    ran = run(get_introspection_query(specified_by_url=True, input_value_deprecation=True))
    assert not ran.errors
    assert {"Execution", "Long", "Subscription"} <= {each["name"] for each in ran.data["__schema"]["types"]}


@pytest.mark.parametrize("limit", ["values_max", "reads_max", "asked_bytes_max", "answer_bytes_max"])
def test_a_response_that_exceeds_a_limit_is_aborted(limit: str, monkeypatch) -> None:
    monkeypatch.setattr(limits, limit, 1)
    ran = run("{ executions { nodes { id steps { id } } } }")
    assert ran.data is None
    assert [each["extensions"]["limit"] for each in ran.errors] == [limit]


@pytest.mark.parametrize(
    ("text", "variables", "words"),
    [
        ("", None, transcribed("Syntax Error")),
        ("{ whoAmI { role }", None, transcribed("Syntax Error")),
        ("{ whoAmI { rol } }", None, transcribed("role")),
        ("{ whoAmI {} }", None, transcribed("Syntax Error")),
        (deep_by_fragments(170), None, transcribed()),
        ("type A { b: Int }", None, transcribed("executable")),
        ("query A { __typename } query B { __typename }", None, transcribed()),
        ("query($n: Int!) { executions(first: $n) { nodes { id } } }", {}, transcribed("$n")),
        ("query($n: Int) { executions(first: $n) { nodes { id } } }", {"n": 1 << 31}, transcribed("32-bit")),
        ('mutation { deleteValue(key: "k", ifRevision: 1.5) }', None, transcribed()),
        ('mutation { putValue(key: "k", value: [1e999]) { key } }', None, transcribed()),
        ("{ executions(since: 5) { nodes { id } } }", None, transcribed()),
        ("query($b: Boolean = true) { whoAmI @skip(if: $b) { role } }", {"b": None}, transcribed("null")),
        (
            "subscription { a: changes { cursor } b: changes { cursor } }",
            None,
            transcribed("only one top level field"),
        ),
    ],
)
def test_an_invalid_document_is_explained_and_not_run(text: str, variables, words: Transcribed) -> None:
    ran = run(text, variables=variables)
    assert not ran.asks
    assert ran.errors[0]["message"] == words
    assert ran.errors[0]["extensions"]["code"] == "document_invalid"
    assert ran.errors[0]["extensions"]["request_id"] == "r1"
