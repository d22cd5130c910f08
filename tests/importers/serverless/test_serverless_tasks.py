"""Tests Serverless Workflow features beyond the conformance scenarios: jumps, retries, events and authentication."""

from __future__ import annotations

import json
import textwrap

import pytest

from node.features.importers.converters.pipeline import import_source
from node.features.importers.converters.report import NotImportable
from tests.importers.runner import run
from tests.importers.serverless.mock_server import serving
from tests.transcripts import transcribed


@pytest.fixture(scope="module")
def server():
    with serving() as found:
        yield found


def imported(text, server=None):
    text = textwrap.dedent(text).replace("URL", server.url if server else "")
    return import_source(f"document: {{dsl: 1.0.0, name: w}}\n{text}".encode())


def output(text, inputs=None, server=None, **options):
    found = imported(text, server)
    assert found.is_complete, found.constructs
    ran = run(found, inputs, **options)
    assert ran.status == "completed", ran.error
    return ran.output


def verdicts(found):
    return {each.name: each.verdict for each in found.constructs}


def test_a_jump_back_goes_round_and_keeps_the_context():
    text = """
    do:
      - count: {set: {n: '${ .n + 1 }'}, export: {as: '{seen: ($context.seen + [.n])}'}}
      - again: {switch: [{more: {when: .n < 3, then: count}}]}
      - last: {set: '${ $context }'}
    """
    assert output(text, {"n": 0}) == {"seen": [1, 2, 3]}


@pytest.mark.parametrize(("then", "result"), [("end", 3), ("exit", "33 after"), ("continue", "43 after")])
def test_end_leaves_all_loops_and_exit_only_its_list(then, result):
    text = f"""
    do:
      - each:
          for: {{in: '[1, 2, 3]'}}
          do:
            - add: {{set: '${{ (numbers // 0) + $item }}', if: $item < 3}}
            - stop: {{if: $item == 1, set: '${{ . + 2 }}', then: {then}}}
            - more: {{set: '${{ . + ($item == 1 | if . then 10 else 14 end) }}'}}
      - after: {{set: '${{ "\\(.) after" }}'}}
    """
    assert output(text) == result


def test_while_ends_a_loop_early_and_an_empty_one_passes_its_input_on():
    text = """
    do:
      - each: {for: {in: .all, each: x, at: i}, while: $x < 9, do: [{keep: {set: {last: '${ [$x, $i] }'}}}]}
    """
    assert output(text, {"all": [4, 5, 9, 1]}) == {"last": [5, 1]}
    assert output(text, {"all": []}) == {"all": []}


def test_an_error_propagates_through_loops_and_branches_to_the_matching_try():
    text = """
    do:
      - outer:
          try:
            - inner:
                try:
                  - each:
                      for: {in: '[1, 2]'}
                      do:
                        - both:
                            fork:
                              branches:
                                - fine: {set: {a: 1}}
                                - bad: {if: $item == 2, raise: {error: {type: odd, status: 418, detail: '${ $item }'}}}
                catch: {errors: {with: {status: 500}}, do: [{wrong: {set: {wrong: true}}}]}
          catch: {when: $error.status == 418, do: [{tell: {set: '${ [.given, $error.detail, $error.instance] }'}}]}
    """
    assert output(text, {"given": 7}) == [
        7,
        2,
        "/do/0/outer/try/0/inner/try/0/each/do/0/both/fork/branches/1/bad",
    ]


def test_branches_give_their_outputs_in_order_and_export():
    text = """
    do:
      - both: {fork: {branches: [{a: {set: {a: 1}, export: {as: .}}}, {b: {do: [{c: {wait: PT1H}}]}}]}}
      - last: {set: '${ [., $context] }'}
    """
    assert output(text, {"n": 1}) == [[{"a": 1}, {"n": 1}], {"a": 1}]


def test_a_failed_expression_and_a_wrong_input_are_errors_that_a_try_catches():
    text = """
    do:
      - t:
          try: [{a: {input: {schema: {document: {required: [n]}}}, set: {path: error, half: '${ .n / 2 }'}}}]
          catch: {do: [{b: {set: '${ $error.type | split("/") | last }'}}]}
    """
    found = [output(text, inputs) for inputs in ({"n": 4}, {"n": "x"}, {})]
    assert found == [{"path": "error", "half": 2}, "expression", "validation"]


@pytest.mark.parametrize(
    ("backoff", "busy", "waited_s", "status"),
    [
        ("exponential", 3, 70, "completed"),
        ("linear", 3, 60, "completed"),
        ("constant", 4, 30, "failed"),
    ],
)
def test_retries_wait_and_end(server, backoff, busy, waited_s, status):
    text = f"""
    use: {{retries: {{often: {{delay: PT10S, backoff: {{{backoff}: {{}}}}, limit: {{attempt: {{count: 3}}}}}}}}}}
    do:
      - t:
          try: [{{get: {{call: http, with: {{method: get, endpoint: 'URL/busy/{busy}/{backoff}'}}}}}}]
          catch: {{errors: {{with: {{status: 503}}}}, retry: often}}
    """
    ran = run(imported(text, server))
    assert (ran.status, server.asked.count(f"/busy/{busy}/{backoff}")) == (status, 4)
    assert waited_s - 5 < ran.waited_s <= waited_s + 0.1


def test_no_catch_swallows_what_is_not_carried_over():
    found = imported("""
    do:
      - t: {try: [{shell: {run: {shell: {command: ls}}}}, {after: {set: {a: 1}}}], catch: {}}
    """)
    assert verdicts(found) == {"t": "same", "shell": "not_carried_over", "after": "same"}
    assert run(found).error.code == "not_carried_over"


def test_no_catch_swallows_an_unsupported_task_in_a_child_workflow():
    found = imported(
        "do: [{t: {try: [{r: {run: {workflow: {name: child, input: {n: '${ 1 + 1 }'}}}}}], catch: {}}}]"
    )
    for child, result in [
        ("{set: {got: '${ .n }'}}", {"got": 2}),
        ("{raise: {error: {}}}", {}),
        ("{run: {}}", None),
    ]:
        found.workflows["child"] = imported(f"do: [{{only: {child}}}]").workflows["w"] | {
            "workflow_id": "child"
        }
        ran = run(found)
        assert (ran.output, ran.error and ran.error.code) == (
            result,
            "not_carried_over" if result is None else None,
        )


def test_a_task_is_converted_completely_or_not_at_all():
    found = imported(
        "do: [{get: {call: http, with: {method: post, endpoint: 'http://a.example'}, output: {as: $runtime}}}]"
    )
    assert [step["type"] for step in found.workflows["w"]["nodes"]] == ["fail"]


def event(type, **data):
    return ("hear", {"type": type, "data": data})


EVENTS = [event("a", n=1), event("other"), event("a", n=50), event("a", n=60), event("b", n=2), event("stop")]


@pytest.mark.parametrize(
    ("to", "numbers"),
    [
        ("{one: {with: {type: a, data: '${ .n > 10 }'}}}", [50]),
        ("{all: [{with: {type: a}}, {with: {type: b}}]}", [1, 2]),
        ("{any: [{with: {type: b}}, {with: {type: c}}]}", [2]),
        ("{any: [{with: {type: a}}], until: 'length > 1'}", [1, 50]),
        ("{any: [{with: {type: a}}], until: {one: {with: {type: stop}}}}", [1, 50, 60]),
    ],
)
def test_listen_takes_the_signals_that_its_filters_want(to, numbers):
    assert output(f"do: [{{hear: {{listen: {{to: {to}}}}}}}]", signals=EVENTS) == [{"n": n} for n in numbers]


def test_listen_works_through_each_event_and_times_out():
    text = """
    do:
      - t:
          try:
            - hear:
                listen: {to: {any: [{with: {type: a}}], until: 'false'}, read: envelope}
                foreach: {item: e, do: [{add: {set: '${ $e.data.n }'}}], export: {as: '{sum: ($context.sum + .)}'}}
                timeout: {after: {hours: 1}}
          catch: {errors: {with: {status: 408}}, do: [{tell: {set: '${ $context }'}}]}
    """
    assert output(text, signals=EVENTS) == {"sum": 111}


@pytest.mark.parametrize(
    ("login", "header"),
    [
        ("{bearer: {token: written-out}}", "Bearer kept"),
        ("{bearer: {use: shop}}", "Bearer kept"),
        ("{basic: {username: ann, password: written-out}}", "Basic YW5uOmtlcHQ="),
        (
            "{oauth2: {authority: 'URL', grant: client_credentials, client: {id: me, secret: written-out}}}",
            "Bearer tpek-em-rof",
        ),
        (
            "{oidc: {authority: 'URL', grant: client_credentials, client: {id: me, secret: written-out}}}",
            "Bearer tpek-em-rof",
        ),
    ],
)
def test_a_credential_is_not_imported_and_its_secret_is_named(server, login, header):
    text = f"""
    do:
      - get:
          call: http
          with:
            method: get
            endpoint: {{uri: 'URL/echo', authentication: {login}}}
            headers: '${{ {{"X-A": "1"}} }}'
    """
    found = imported(text, server)
    assert "written-out" not in repr(found)
    (secret,) = [each.name for each in found.to_make if each.kind == "secret"]
    headers = run(found, secrets={secret: "kept"}).output["headers"]
    assert (headers["authorization"], headers["x-a"]) == (header, "1")


def test_an_operation_of_openapi_3_is_found_in_its_document(server):
    text = """
    do:
      - put:
          call: openapi
          with:
            document: {endpoint: 'URL/api.yaml'}
            operationId: change
            parameters: {id: a/b, X-Shop: 7, name: '${ .name }'}
    """
    sent = output(text, {"name": "Rex"}, server)
    assert (sent["method"], sent["path"], sent["headers"]["x-shop"]) == ("PUT", "/echo/a%2Fb", "7")
    assert json.loads(sent["body"]) == {"name": "Rex"}


def test_a_function_gets_its_arguments_and_is_reported_once():
    found = imported("""
    use: {functions: {twice: {set: {n: '${ .n * 2 }'}}, never: {set: {}}}}
    do: [{a: {call: twice, with: {n: 3}}}, {b: {call: twice, then: end}}, {c: {set: {}}}]
    """)
    assert run(found).output == {"n": 12}
    assert [(each.name, each.verdict) for each in found.constructs] == [
        ("a", "same"), ("b", "same"), ("c", "different"), ("twice", "same"), ("never", "different"),
    ]  # fmt: skip


def test_what_looks_like_a_template_stays_a_text():
    text = """
    do:
      - a: {set: {plain: '{{ inputs.n }}'}}
      - b: {set: {plain: '${ .plain }', beside: '{{ inputs.n }}', within: '${ "{{ inputs.n }}" # so }'}}
    """
    assert output(text, {"n": 1}) == dict.fromkeys(("plain", "beside", "within"), "{{ inputs.n }}")


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("{id: old, specVersion: '0.8', start: a, states: []}", transcribed()),
        ("{document: {dsl: 1.0.0}, do: [{a: {set: {}, then: b}}]}", transcribed("/do/0/a", "'b'")),
        ("{document: {dsl: 1.0.0}, do: [{a: {set: {}, then: a}}]}", transcribed()),
        ("{document: {dsl: 1.0.0}, do: {a: {set: {}}}}", transcribed("/do")),
        ("{document: {dsl: 1.0.0}, do: [], evaluate: {language: js}}", transcribed()),
    ],
)
def test_a_file_that_is_not_a_version_1_workflow_gets_a_reason(text, said):
    with pytest.raises(NotImportable, check=said):
        import_source(text.encode(), "w.yaml")
