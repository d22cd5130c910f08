"""Tests that a replay computes the same requests for `http` steps as the original engine sent."""

from dataclasses import replace
from datetime import UTC, datetime
from urllib.parse import parse_qs

import pytest

from node.features.debugging.replay.requests import build_step_request
from node.language.definition import LoadError
from node.language.loading.loader import load
from node.language.plan import compile_plan
from node.language.steps import uris
from node.language.steps.base import HttpFailed, HttpResponse, Services, Settings
from node.language.steps.registry import V1_STEP_TYPES
from tests.conformance.cases import FAMILIES, fill_in, load_family, missing_reason
from tests.support.step_driver import run_local_async

SERVER = "http://127.0.0.1:8123"  # Nothing connects to it, because responses come from the route table.
REDIRECTS = (301, 302, 303, 307, 308)


def cases_with_requests(family):
    return [case for case in load_family(family) if case.expect.get("http_requests") is not None]


def redirect_of(case, request):
    route = case.http_server.get(request, {})
    headers = {name.lower(): value for name, value in route.get("headers", {}).items()}
    return headers.get("location") if route.get("status") in REDIRECTS else None


def requests_from_steps(case):
    """Return the requests that the server received, except those caused by its own redirects."""
    seen = case.expected(SERVER)["http_requests"]
    return [each for at, each in enumerate(seen) if not at or not redirect_of(case, seen[at - 1])]


def answer(case, request):
    url = request.url
    for _ in range(request.redirects_max + 1):
        if not url.lower().startswith(SERVER):
            break
        line = f"GET {uris.request_target(url, strict=False)}"
        route = case.http_server.get(line, {"status": 404})
        if route.get("delay_ms", 0) / 1000 > request.timeout_s:
            break
        if (location := redirect_of(case, line)) is None:
            headers = {name.lower(): value for name, value in route.get("headers", {}).items()}
            return HttpResponse(
                route.get("status", 200), headers, fill_in(route.get("body", ""), SERVER).encode()
            )
        url = uris.resolve(url, fill_in(location, SERVER))
    raise HttpFailed("no answer")


async def computed_requests(case):
    questions = []

    async def http(request):
        return answer(case, request)

    async def no_sleep(seconds):
        pass

    async def ask_and_run(step, inputs, state, services):
        [planned] = [each for each in plan.steps if each.step is step]
        questions.append(build_step_request(plan, planned, inputs, state, replace(services, http=None)))
        return await V1_STEP_TYPES["http"].run(step, inputs, state, services)

    try:
        registry = {**V1_STEP_TYPES, "http": replace(V1_STEP_TYPES["http"], run=ask_and_run)}
        plan = compile_plan(load(case.payload(SERVER), registry=registry))
    except LoadError:
        return []
    services = Services(Settings.from_config(case.config), lambda: datetime.now(UTC), http, sleep=no_sleep)
    await run_local_async(plan, None, services)
    return [question.content for question in questions if question.failure is None]


def as_computed(asked):
    parts = uris.split(asked["url"])
    query = {
        name: [each or "" for each in (value if isinstance(value, list) else [value])]
        for name, value in asked["query"].items()
    }
    return asked["method"], parts.path, query


def as_seen(line):
    # The server records raw bytes as Latin-1.
    method, _, target = line.encode("latin-1").decode().partition(" ")
    path, _, query = target.partition("?")
    return method, path, parse_qs(query, keep_blank_values=True, errors="backslashreplace")


@pytest.mark.parametrize("family", FAMILIES)
async def test_the_computed_requests_of_a_case_equal_those_that_its_server_received(family):
    if reason := missing_reason(family):
        pytest.skip(reason)
    wrong = {}
    for case in cases_with_requests(family):
        to_server = [asked for asked in await computed_requests(case) if ":8123/" in asked["url"]]
        computed, seen = [*map(as_computed, to_server)], [*map(as_seen, requests_from_steps(case))]
        if computed != seen:
            wrong[case.id] = computed, seen
    assert not wrong


def test_there_are_recorded_requests_to_compare_with():
    cases = cases_with_requests("http") + cases_with_requests("fresh-http")
    assert sum(len(requests_from_steps(case)) for case in cases) >= 56
