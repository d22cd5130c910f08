"""Rate limits and transient errors of the packages that use HTTP."""

from contextlib import asynccontextmanager
from functools import partial

import pytest
from botocore.retries.standard import ThrottledRetryableChecker, TransientRetryableChecker

import thaiyyal_graphql
import thaiyyal_llm
import thaiyyal_s3
import thaiyyal_slack
import thaiyyal_teams
from tests.packages.failures import failing, is_in_doubt
from tests.packages.servers.scripted import scripted
from thaiyyal import StepFailed
from thaiyyal.testing import Context, opened, run_step
from thaiyyal_kit.retry_after import requested_delay_s

DATE = {"date": "Fri, 02 Jan 2026 09:00:00 GMT"}
NOW = 1767344400
EXHAUSTED = DATE | {"x-ratelimit-remaining": "0", "x-ratelimit-reset": str(NOW + 1800)}
REMAINING = EXHAUSTED | {"x-ratelimit-remaining": "4000"}
SECONDARY = {"message": "You have exceeded a secondary rate limit."}

STEPS = {
    "graphql.query": (thaiyyal_graphql.GraphQL, thaiyyal_graphql.query, {"query": "{ a }"}),
    "graphql.mutate": (thaiyyal_graphql.GraphQL, thaiyyal_graphql.mutate, {"mutation": "mutation { a }"}),
    "llm.chat": (thaiyyal_llm.Llm, thaiyyal_llm.chat, {"prompt": "a", "model": "m"}),
    "s3.delete": (partial(thaiyyal_s3.S3, bucket="shop"), thaiyyal_s3.delete, {"key": "a"}),
    "slack.post": (thaiyyal_slack.Slack, thaiyyal_slack.post, {"text": "a"}),
    "teams.post": (thaiyyal_teams.Teams, thaiyyal_teams.post, {"text": "a"}),
}


@asynccontextmanager
async def service(step_type):
    """Yield a scripted server, and a function that runs the step against it."""
    connection_type, function, fields = STEPS[step_type]
    async with scripted(body="") as server, opened(connection_type(url=server.url)) as connection:
        yield server, partial(run_step, function, connection=connection, **fields)


@pytest.mark.parametrize(
    ("headers", "seconds"),
    [
        ({}, 0),
        ({"retry-after": "7"}, 7),
        ({"retry-after": "1.2, 9"}, 2),
        ({"retry-after": "soon"}, 0),
        ({"retry-after": "-5"}, 0),
        ({"retry-after": "9" * 5000}, 0),
        (DATE | {"retry-after": "Fri, 02 Jan 2026 09:00:30 GMT"}, 30),
        (DATE | {"retry-after": "Fri Jan  2 09:00:30 2026"}, 30),
        (DATE | {"retry-after": "Fri, 02 Jan 2026 08:00:00 GMT"}, 0),
        ({"retry-after-ms": "2500", "retry-after": "9"}, 3),
        (EXHAUSTED, 1800),
        (EXHAUSTED | {"retry-after": "60"}, 1800),
        (EXHAUSTED | {"x-ratelimit-reset": str((NOW + 20) * 1000)}, 20),
        (EXHAUSTED | {"x-ratelimit-reset": "45"}, 45),
        (EXHAUSTED | {"x-ratelimit-reset": str(NOW - 5)}, 0),
        (REMAINING, 0),
    ],
)
def test_the_requested_delay_is_read_from_the_headers(headers, seconds):
    assert requested_delay_s(headers) == seconds


@pytest.mark.parametrize("step_type", STEPS)
async def test_every_package_passes_on_the_requested_delay(step_type):
    async with service(step_type) as (server, run):
        server.headers = {"retry-after": "7"}
        for server.status in (429, 503):
            for attempt in (1, 2):
                with pytest.raises(StepFailed) as caught:
                    await run(ctx=Context(attempt=attempt))
                assert (caught.value.retryable, caught.value.retry_after_s) == (True, 7)


@pytest.mark.parametrize("step_type", ["graphql.query", "graphql.mutate"])
async def test_graphql_rate_limits_are_retried_after_their_delay(step_type):
    cost = {"requestedQueryCost": 600, "throttleStatus": {"currentlyAvailable": 100, "restoreRate": 50}}
    async with service(step_type) as (server, run):
        for server.status, server.headers, server.body, seconds in (
            (200, EXHAUSTED, {"errors": [{"type": "RATE_LIMITED"}]}, 1800),
            (200, EXHAUSTED, {"errors": [{"type": "RATE_LIMIT", "extensions": {}}]}, 1800),
            (403, EXHAUSTED, {"message": "a"}, 1800),
            (403, REMAINING | {"retry-after": "90"}, {"message": "a"}, 90),
            (403, REMAINING, SECONDARY, 60),
            (200, REMAINING, SECONDARY, 60),
            (200, REMAINING | {"retry-after": "90"}, {"errors": [SECONDARY]}, 90),
            (200, {}, {"errors": [{"extensions": {"code": "THROTTLED"}}], "extensions": {"cost": cost}}, 10),
        ):
            with failing("rate_limited") as caught:
                await run()
            assert (caught.value.retryable, caught.value.retry_after_s) == (True, seconds)
            assert not is_in_doubt(step_type, caught.value)


async def test_other_graphql_errors_are_not_mistaken_for_rate_limits():
    async with service("graphql.query") as (server, run):
        for server.status, server.headers, server.body, code in (
            (403, REMAINING, {"message": "Resource not accessible"}, "connection_failed"),
            (200, EXHAUSTED, {"errors": [{"message": "Something went wrong"}]}, "refused"),
            (200, REMAINING, {"data": {"a": SECONDARY}, "errors": [{"type": "NOT_FOUND"}]}, "refused"),
        ):
            with failing(code) as caught:
                await run()
            assert not caught.value.retryable


@pytest.mark.parametrize(
    ("step_type", "code"), [("graphql.query", "rate_limited"), ("graphql.mutate", "refused")]
)
async def test_a_rate_limit_of_one_field_repeats_a_query_but_not_a_mutation(step_type, code):
    async with service(step_type) as (server, run):
        server.body = {"data": {"a": 1}, "errors": [{"type": "RATE_LIMITED", "path": ["b"]}]}
        with failing(code) as caught:
            await run()
    assert is_in_doubt(step_type, caught.value) == (code == "refused")


async def test_a_mutation_that_is_accepted_without_a_result_is_not_mistaken_for_a_rate_limit():
    async with service("graphql.mutate") as (server, run):
        server.status, server.headers = 202, {"retry-after": "5"}
        with failing("outcome_unknown") as caught:
            await run()
    assert caught.value.retry_after_s == 5


async def test_s3_retries_the_errors_that_botocore_retries():
    expected = dict.fromkeys(ThrottledRetryableChecker._THROTTLED_ERROR_CODES, "rate_limited")
    expected |= dict.fromkeys(TransientRetryableChecker._TRANSIENT_ERROR_CODES, "outcome_unknown")
    expected |= {"BadDigest": "outcome_unknown", "InvalidArgument": "refused"}
    async with service("s3.delete") as (server, run):
        for s3_code, code in expected.items():
            server.status, server.body = 400, f"<Error><Code>{s3_code}</Code></Error>"
            with failing(code) as caught:
                await run()
            assert caught.value.retryable == (code != "refused")
        server.status, server.body = 408, ""
        with failing("outcome_unknown"):
            await run()
