"""Tests that a value inserted into a URL template is encoded as a single component."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, unquote, urlsplit

import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.language.analysis.lint import lint_workflow
from node.language.loading.loader import load
from node.language.plan import compile_plan
from node.language.steps import uris
from node.language.steps.base import NamedClient, RunState, Services, Settings, StepFailed
from node.language.values import from_json
from tests.transcripts import transcribed
from tests.unit.language.v2.step_runs import run_step
from tests.unit.language.v2.test_http import Server, services

ROOT = Path(__file__).parents[4]


def requested_url(url: str, /, client: str | None = None, **inputs: Any) -> str:
    """Return the URL that the step requests with these inputs."""
    server, state = Server(), RunState("execution", "key")
    state.inputs = {name: from_json(value) for name, value in inputs.items()}
    lent = services(server)
    if client is not None:
        lent = Services(Settings(allow_http=True), http=server, http_clients={"shop": NamedClient(client)})
    run_step("http", {"url": url} | ({"client": "shop"} if client else {}), state=state, services=lent)
    return server.asked[0].url


DOCUMENTED = re.findall(
    r"^\| `(\S*{{.*?)` \| `({.*?})` \| `(https?://\S+)`",
    (ROOT / "docs/reference/language/http-requests.md").read_text(),
    re.MULTILINE,
)


@pytest.mark.parametrize(("url", "inputs", "sent"), DOCUMENTED)
def test_documented_url_examples_are_correct(url: str, inputs: str, sent: str) -> None:
    assert requested_url(url, **json.loads(inputs)) == sent


def test_a_value_is_encoded_for_its_position() -> None:
    url = "https://files.example/files/{{ inputs.name }}/rows?owner={{ inputs.owner }}&{{ inputs.name }}=1"
    assert requested_url(url, name="Q1/2 report?.csv", owner="Smith & Co") == (
        "https://files.example/files/Q1%2F2%20report%3F.csv/rows?owner=Smith%20%26%20Co&Q1/2%20report?.csv=1"
    )


@pytest.mark.parametrize(
    ("url", "value", "sent"),
    [
        ("{{ inputs.x }}", "https://h/a?b=c&d", "https://h/a?b=c&d"),
        ("{{ inputs.x }}/a/{{ 'b' }}", "https://h:80/v1", "https://h:80/v1/a/b"),
        ("{{ 'https://h' }}{{ inputs.x }}", "/v1/a?b=c", "https://h/v1/a?b=c"),
        ("https://{{ inputs.x }}/a", "h:8080", "https://h:8080/a"),
        ("https://{{ inputs.x }}", "h/a/b?c", "https://h/a/b?c"),
        ("{{ 'https' }}://{{ inputs.x }}/a", "h/v1", "https://h/v1/a"),
        ("{{ inputs.x }}&page={{ inputs.y }}", "https://h/a?b=c&d=e", "https://h/a?b=c&d=e&page=a%26b"),
        ("https://h/a?{{ inputs.x }}", "a=1&b=2", "https://h/a?a=1&b=2"),
        ("https://h/a?z=1&{{ inputs.x }}&y=2", "a=1&b=2", "https://h/a?z=1&a=1&b=2&y=2"),
        ("https://h/a#{{ inputs.x }}", "b/c&d", "https://h/a#b/c&d"),
    ],
)
def test_a_url_prefix_and_whole_fields_are_inserted_verbatim(url: str, value: str, sent: str) -> None:
    assert requested_url(url, x=value, y="a&b") == sent


@pytest.mark.parametrize(
    ("value", "in_path", "in_query"),
    [
        ("a%2Fb%20c", "a%2Fb%20c", "a%2Fb%20c"),
        ("Smith+%26+Co", "Smith+%26+Co", "Smith+%26+Co"),
        ("Smith %26 Co", "Smith%20%26%20Co", "Smith%20%26%20Co"),
        ("100%", "100%25", "100%25"),
        ("%desc%", "%25desc%25", "%25desc%25"),
        ("%cafe+", "%25cafe+", "%25cafe%2B"),
        ("%20%", "%2520%25", "%2520%25"),
        ("M%C3%BCller", "M%C3%BCller", "M%C3%BCller"),
        ("7\r\n", "7", "7"),
        ("C++", "C++", "C%2B%2B"),
        ("ann@x.org:a,b;c=d", "ann@x.org:a,b;c=d", "ann@x.org:a,b%3Bc%3Dd"),
        ("2026-01-31T12:00:00+07:00", "2026-01-31T12:00:00+07:00", "2026-01-31T12:00:00%2B07:00"),
        ("a\nb ü#", "a%0Ab%20%C3%BC%23", "a%0Ab%20%C3%BC%23"),
        (12.0, "12", "12"),
    ],
)
def test_encoded_values_are_not_encoded_again(value: Any, in_path: str, in_query: str) -> None:
    assert (
        requested_url("https://h/{{ inputs.x }}/b?q={{ inputs.x }}", x=value)
        == f"https://h/{in_path}/b?q={in_query}"
    )


@pytest.mark.parametrize(
    ("expression", "sent"),
    [
        ('inputs.x + "/" + inputs.x', "a%2Fb%23/a%2Fb%23"),
        ('inputs.none ?? "all/of/it"', "all/of/it"),
        ('inputs.x ?? "all/of/it"', "a%2Fb%23"),
        ('inputs.x == "a/b#" ? "?x=" + inputs.x + "&n=" + 2 : ""', "?x=a/b%23&n=2"),
        ('inputs.x != "a/b#" ? "?x=" + inputs.x : ""', ""),
        ('replace(inputs.x, "/", "?")', "a%3Fb%23"),
        ("1 + 2", "3"),
        ('split(inputs.x, "/")', "a/b%23"),
        ('["own er", "a/b"]', "own%20er/a%2Fb"),
    ],
)
def test_literals_in_an_expression_are_part_of_the_url(expression: str, sent: str) -> None:
    assert requested_url(f"https://h/a/{{{{ {expression} }}}}", x="a/b#") == f"https://h/a/{sent}"


def test_a_failing_expression_is_reported_with_its_position() -> None:
    with pytest.raises(StepFailed, check=transcribed("7", '"a" + nothing')):
        requested_url('https://h/{{ "a" + nothing }}')


@pytest.mark.parametrize(
    "value", [".", "..", "../../admin", "%2e%2E", "a/../b", "..\\x", ["..", "x"], ["a", "%2e%2e"]]
)
def test_a_value_cannot_lead_to_another_path(value: Any) -> None:
    with pytest.raises(StepFailed, check=transcribed()):
        requested_url("https://h/users/{{ inputs.x }}/orders", x=value)


@pytest.mark.parametrize("value", ["...", "a..b", "v1.", ".well-known"])
def test_dots_in_a_name_are_letters(value: str) -> None:
    assert (
        requested_url("https://h/users/{{ inputs.x }}/orders", x=value) == f"https://h/users/{value}/orders"
    )


def sent(data: dict[str, Any], value: Any) -> str | None:
    """Return the path and query that are requested if `inputs.x` is `value`, or None if the step fails first."""
    server, state = Server(), RunState("execution", "key")
    state.inputs = {"x": from_json(value), "verb": "delete"}
    lent = Services(Settings(allow_http=True), http=server, http_clients={"shop": NamedClient("https://h")})
    try:
        run_step("http", {"url": "https://h/a"} | data, state=state, services=lent)
    except StepFailed as error:
        failure = error
    else:
        return server.asked[0].url.removeprefix("https://h")
    assert (failure.code, failure.retryable, server.asked) == ("expression", False, [])
    return None


@pytest.mark.parametrize("value", [None, "", "\n", [], [None], ["b", ""], ["b", "."], ".", ".."])
@pytest.mark.parametrize("method", ["GET", "DELETE"])
@pytest.mark.parametrize("end", ["", "/b", "?b=1", "#b"])
def test_a_value_cannot_leave_a_path_segment_empty(value: Any, method: str, end: str) -> None:
    assert sent({"method": method, "url": "https://h/a/{{ inputs.x }}" + end}, value) is None


@pytest.mark.parametrize(
    ("url", "value", "expected"),
    [
        ("https://h/ord-{{ inputs.x }}", None, None),
        ("https://h{{ inputs.x }}", None, None),
        ("https://h/a/{{ inputs.x }}.json", "", None),
        ("https://h/a/{{ inputs.x }}{{ inputs.x }}", "", None),
        ("https://h/a/{{ inputs.x }}.{{ inputs.x }}", "", None),
        ("https://h/a/{{ inputs.x ?? null }}", None, None),
        ("{{ 'https://h/a/' + inputs.x }}", "", None),
        ("{{ 'https://h/a/' + inputs.x }}", "..", None),
        ("/{{ inputs.x }}", None, None),
        ("/{{ inputs.x }}", "a/..", None),
        ("{{ inputs.x }}/b", "", None),
        ("https://h/a{{ inputs.x }}", "", "/a"),
        ("https://h/{{ inputs.x }}a", "", "/a"),
        ("https://h/a/{{ inputs.x }}", 0, "/a/0"),
        ("https://h/a/{{ inputs.x }}", False, "/a/false"),
        ("https://h/a/{{ inputs.x ?? '' }}", None, "/a/"),
        ("https://h/a/{{ inputs.x ?? '' }}", "", "/a/"),
        ("https://h/a{{ inputs.x ? '/b' : null }}", False, "/a"),
        ("/{{ inputs.x }}", "a/", "/a/"),
        ("/{{ inputs.x }}", "?b=1", "/?b=1"),
    ],
)
def test_an_empty_value_in_a_path_fails_unless_it_is_optional(
    url: str, value: Any, expected: str | None
) -> None:
    client = {} if "https:" in url else {"client": "shop"}
    assert sent({"url": url} | client, value) == expected


@pytest.mark.parametrize(
    ("data", "value", "read"),
    [
        ({"query": {"c": "{{ inputs.x }}"}}, None, "/a"),
        ({"query": {"c": "{{ inputs.x }}"}}, [], "/a"),
        ({"query": {"c": "{{ inputs.x }}"}}, [None], "/a"),
        ({"query": {"c": ["{{ inputs.x }}"]}}, None, "/a"),
        ({"query": {"c": "{{ false ? null : inputs.x }}"}}, None, "/a"),
        ({"query": "{{ inputs.x }}"}, {"b": 1, "c": None}, "/a?b=1"),
        ({"query": "{{ {b: inputs.x ?? null, c: inputs.x} }}"}, None, "/a"),
        ({"url": "https://h/a?c={{ inputs.x }}"}, None, "/a?c="),
        ({"url": "https://h/a?b=1&{{ inputs.x }}"}, None, "/a?b=1&"),
    ],
)
def test_null_in_a_query_fails_a_write_but_not_a_read(data: dict[str, Any], value: Any, read: str) -> None:
    for method in ("POST", "PUT", "PATCH", "DELETE", "{{ inputs.verb }}"):
        assert sent(data | {"method": method}, value) is None
    assert sent(data | {"form": {}}, value) is None
    assert sent(data, value) == sent(data | {"method": "{{ 'GET' }}"}, value) == read


@pytest.mark.parametrize(
    ("data", "value", "posted"),
    [
        ({"query": {"c": "{{ inputs.x }}"}}, "", "/a?c="),
        ({"query": {"c": "eq.{{ inputs.x }}"}}, "", "/a?c=eq."),
        ({"query": "{{ inputs.x }}"}, {}, "/a"),
        ({"url": "https://h/a?c={{ inputs.x }}"}, "", "/a?c="),
        ({"url": "{{ 'https://h/a?c=' + inputs.x }}"}, "", "/a?c="),
    ],
)
def test_a_blank_filter_fails_only_a_delete(data: dict[str, Any], value: Any, posted: str) -> None:
    assert sent(data | {"method": "DELETE"}, value) is None
    assert sent(data | {"method": "POST"}, value) == posted


@pytest.mark.parametrize(
    ("data", "value", "expected"),
    [
        ({"query": {"c": "{{ inputs.x ?? null }}", "d": None}}, None, "/a"),
        ({"query": {"c": "{{ inputs.x ?? null }}"}}, [], "/a"),
        ({"query": {"c": "{{ inputs.missing ?? [] }}", "d": ["", "{{ inputs.x }}"]}}, 0, "/a?d=&d=0"),
        ({"query": {"c": "{{ inputs.x ? 1 : null }}"}}, False, "/a"),
        ({"query": {"c": "{{ inputs.x }}"}}, {"d": None}, "/a?c=%7B%22d%22%3Anull%7D"),
        ({"query": "{{ {b: 1, c: inputs.x ?? null} }}"}, None, "/a?b=1"),
        ({"query": "{{ inputs.x ?? {} }}"}, {"b": 1, "c": None}, "/a?b=1"),
        ({"url": "https://h/a?c={{ inputs.x ?? '' }}"}, None, "/a?c="),
    ],
)
def test_a_write_may_have_optional_parameters(data: dict[str, Any], value: Any, expected: str) -> None:
    assert sent(data | {"method": "DELETE"}, value) == expected


def test_query_fields_cannot_vanish_into_the_preceding_value() -> None:
    assert sent({"url": "https://h/a?page=1{{ inputs.x }}"}, "&paid=no") is None
    assert sent({"url": "https://h/a?page=1&{{ inputs.x }}"}, "&paid=no") == "/a?page=1&&paid=no"
    assert sent({"url": "https://h/a?q={{ inputs.x }}"}, "&paid=no") == "/a?q=%26paid%3Dno"


def test_with_a_connection_the_whole_url_is_a_relative_path() -> None:
    base = "https://shop.example.com/v1"
    assert requested_url("{{ inputs.x }}", client=base, x="a/b?c=d") == f"{base}/a/b?c=d"
    assert requested_url("/{{ inputs.x }}", client=base, x="a/b?c=d") == f"{base}/a/b?c=d"
    assert requested_url("/{{ inputs.x }}/c", client=base, x="a/b") == f"{base}/a%2Fb/c"
    assert requested_url("order-{{ inputs.x }}", client=base, x="a/b") == f"{base}/order-a%2Fb"
    assert requested_url("{{ inputs.x }}/{{ inputs.x }}", client=base, x="a/b") == f"{base}/a/b/a%2Fb"
    assert requested_url("?q={{ inputs.x }}", client=base, x="a&b") == f"{base}/?q=a%26b"
    assert requested_url(f"{base}/{{{{ inputs.x }}}}", client=base, x="a/b") == f"{base}/a%2Fb"


@given(st.text(st.characters(exclude_categories=("Cs",), exclude_characters="%")))
def test_parsing_the_url_recovers_the_value(value: str) -> None:
    if value.rstrip("\r\n") in ("", ".") or uris.has_path_traversal(value):
        return
    url = urlsplit(requested_url("https://h/a/{{ inputs.x }}/b?c=1&q={{ inputs.x }}&d=2", x=value))
    *_, segment, end = url.path.split("/")
    assert (unquote(segment), end) == (value.rstrip("\r\n"), "b")
    assert parse_qsl(url.query) == [("c", "1"), ("q", value.rstrip("\r\n")), ("d", "2")]


def warnings(url: str) -> list[str]:
    payload = {"language": 2, "nodes": [{"id": "n", "type": "http", "data": {"url": url}}]}
    return [f"{found.path}: {found.message}" for found in lint_workflow(compile_plan(load(payload)))]


def test_validate_warns_of_values_that_may_be_more_than_one_part() -> None:
    (path,) = warnings("https://h/repos/{{ inputs.repo }}/issues")
    assert path == transcribed("nodes[0].data.url")
    assert '{{ split(inputs.repo, "/") }}' in path
    (query,) = warnings("https://h/x?page=1{{ inputs.filters }}")
    assert query == transcribed()


@pytest.mark.parametrize(
    "url",
    [
        "{{ inputs.url }}",
        "{{ inputs.url }}{{ inputs.path }}",
        'https://h/{{ split(inputs.path, "/") }}?q={{ inputs.query }}',
        "https://h/orders/{{ inputs.id }}?{{ inputs.query }}&{{ inputs.filters }}",
    ],
)
def test_validate_is_silent_where_nothing_else_can_be_meant(url: str) -> None:
    assert warnings(url) == []
