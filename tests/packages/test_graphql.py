"""Tests thaiyyal-graphql against PostGraphile."""

from datetime import UTC, datetime

import pytest

from tests.packages.failures import connection_test_error, failing, is_in_doubt
from tests.packages.servers.graphql import POSTGRAPHILE, postgraphile
from tests.packages.servers.scripted import scripted
from tests.support.servers.postgres import POSTGRES
from tests.transcripts import transcribed
from thaiyyal.testing import Context, opened, run_step
from thaiyyal_graphql import GraphQL, mutate, query

CREATE = """mutation Make($name: String!, $due: Datetime, $key: String) {
    createOrder(input: {order: {name: $name, due: $due, key: $key}}) { order { id } } }"""
FIND = "query($name: String!) { orderByName(name: $name) { ...all } } fragment all on Order { due key }"


@pytest.fixture(scope="module")
def fields():
    if POSTGRES is None or not POSTGRAPHILE.exists():
        pytest.skip("needs PostgreSQL and PostGraphile")
    with postgraphile() as found:
        yield found


@pytest.fixture
async def api(fields):
    async with opened(GraphQL(**fields)) as connection:
        yield connection


async def test_what_a_mutation_writes_a_query_reads(api):
    given = {"name": '"}) { தையல்', "due": datetime(2030, 1, 2, tzinfo=UTC)}
    await run_step(
        mutate,
        mutation=CREATE,
        variables=given,
        key_variable="key",
        connection=api,
        ctx=Context(idempotency_key="e/ä"),
    )
    found = (await run_step(query, query=FIND, variables={"name": given["name"]}, connection=api))["data"][
        "orderByName"
    ]
    assert (datetime.fromisoformat(found["due"]), found["key"]) == (given["due"], "e/%C3%A4")
    with failing("refused", r"duplicate key.*\(at createOrder\)"):
        await run_step(mutate, mutation=CREATE, variables=given, connection=api)


async def test_errors_with_partial_data_fail_the_step_unless_partial_is_set(api):
    with failing("refused", "out of order"):
        await run_step(query, query="{ __typename broken }", connection=api)
    got = await run_step(query, query="{ __typename broken }", partial=True, connection=api)
    assert (got["data"], got["errors"][0]["path"]) == ({"__typename": "Query", "broken": None}, ["broken"])
    with failing("refused", "Did you mean"):
        await run_step(query, query="{ brokn }", partial=True, connection=api)


@pytest.mark.parametrize(
    ("document", "variables", "said"),
    [
        (CREATE, {"name": "a"}, transcribed()),
        ("{ a } " + CREATE, {}, transcribed()),
        ("{ a", {}, transcribed("1:4")),
        (FIND, {"nme": "a"}, transcribed("name")),
        (FIND, {}, transcribed("$name")),
        (FIND, {"name": b"a"}, transcribed()),
    ],
)
async def test_a_wrong_query_is_not_sent(api, document, variables, said):
    with failing("invalid_data", check=said):
        await run_step(query, query=document, variables=variables, connection=api)


async def test_an_oversized_response_is_rejected_and_the_connection_stays_usable(api):
    with failing("result_too_large"):
        await run_step(query, query="{ letters(count: 9000000) }", connection=api)
    assert await api.test() == transcribed("127.0.0.1")


async def test_connection_errors_name_their_field(fields):
    for name, value in (
        ("token", "wrong"),
        ("token", "a\nb: c"),
        ("url", fields["url"] + "x"),
        ("headers", {"Host": "a"}),
    ):
        assert (await connection_test_error(GraphQL(**fields | {name: value}))).field == name


async def test_numbers_stay_exact_and_only_a_mutation_is_left_in_doubt():
    body = '{"data": {"a": 9007199254740993, "b": 0.12345678901234567890}}'
    async with (
        scripted(200, body) as server,
        opened(GraphQL(url=server.url, token="t", header="X-Key")) as api,
    ):
        got = await run_step(query, query="{ a b }", connection=api)
        assert got["data"] == {"a": 9007199254740993, "b": "0.12345678901234567890"}
        server.body = {"errors": [{"message": "slow", "extensions": {"code": "THROTTLED"}}]}
        with failing("rate_limited"):
            await run_step(query, query="{ a }", connection=api)
        server.body = {"data": None, "errors": [{"path": ["b"], "extensions": {"code": "UNAUTHENTICATED"}}]}
        with failing("refused", check=transcribed()) as caught:
            await run_step(mutate, mutation="mutation { a b }", connection=api)
        assert is_in_doubt("graphql.mutate", caught.value)
        server.status = 409
        with failing("refused") as caught:
            await run_step(mutate, mutation="mutation { a b }", connection=api)
        assert not is_in_doubt("graphql.mutate", caught.value)
        server.status = None
        with failing("unavailable"):
            await run_step(query, query="{ a }", connection=api)
        with failing("outcome_unknown"):
            await run_step(
                mutate, mutation="mutation { a }", connection=api, ctx=Context(idempotency_key="k")
            )
    assert [server.requests[-1].headers[name] for name in ("x-key", "idempotency-key")] == ["t", "k"]


async def test_a_mutation_with_an_oversized_response_has_an_unknown_outcome():
    async with scripted(200, "x" * (9 << 20)) as server, opened(GraphQL(url=server.url)) as api:
        with failing("outcome_unknown", "8 MiB") as caught:
            await run_step(mutate, mutation="mutation { a }", connection=api)
    assert not caught.value.retryable
