"""Tests that breakpoints work on encrypted, classified and secret values without revealing them."""

from __future__ import annotations

import json

import pytest

from tests.support.nodes.node_process import node as running
from tests.support.rigs.classification_rig import options, person, register, run, step
from tests.support.servers.ledger import ledger
from tests.transcripts import transcribed
from tests.waiting import eventually

pytestmark = pytest.mark.smoke

IBAN = "DE02120300000000202051"


@pytest.fixture(scope="module")
def sink():
    with ledger() as opened:
        yield opened


@pytest.fixture(scope="module")
def node(tmp_path_factory, sink):
    folder = tmp_path_factory.mktemp("breakpoints")
    more = "--allow-http", "--allow-localhost", "--load", "tests.process.sandbox_steps"
    with running(folder / "node", *options(folder), *more) as started:
        yield started


def payment(node, sink, id):
    """Register a workflow in which `order` is unclassified, and `account` passes a classified value to `send`."""
    register(
        node,
        id,
        step("order", "expression", expression="inputs.total"),
        step("account", "expression", expression="{iban: inputs.iban}"),
        step("send", "http", method="POST", url=sink.url(id), body="{{ input }}"),
        edges="order>account account>send",
        inputs={"total": {"type": "number"}, "iban": {"type": "string", "class": "payment"}},
    )


def add(ask, workflow, step, when=None):
    body = {"workflow_id": workflow, "step": step} | ({"when": when} if when else {})
    return "/v1/breakpoints/" + ask("POST", "/v1/breakpoints", body)["id"]


def wait_until_paused(node, breakpoint, count=1):
    def look():
        found = node.request("GET", breakpoint)["held"]
        return found if len(found) >= count else None

    return eventually(look, what="it is held")[-1]["execution_id"]


def stored(node) -> bytes:
    return b"".join(path.read_bytes() for path in node.data_dir.glob("raft/journal/*"))


def test_a_condition_sees_only_what_its_author_may_read_and_its_error_reveals_no_value(node, sink):
    payment(node, sink, "probed")
    operator = person(node, "operator")
    probes = [
        add(operator, "probed", "send", f"{value} == '{IBAN[:4]}'")
        for value in ("input.iban", "iban", "item.iban", "node.account.iban", "inputs.iban", "context.iban")
    ]
    whole = add(operator, "probed", "send", "toJson(inputs).includes('DE')")
    quoting = add(node.request, "probed", "send", "number(input.iban) > 0")
    assert run(node, "probed", total=1, iban=IBAN)["status"] == "completed"
    problems = [node.request("GET", each)["problem"] for each in probes]
    assert problems == [transcribed()] * len(probes)
    assert node.request("GET", quoting)["problem"] == transcribed()
    assert node.request("GET", whole)["problem"] is None
    for _ in range(3):
        run(node, "probed", total=1, iban=IBAN)
    assert (IBAN.encode() in stored(node), stored(node).count(b"the values are encrypted")) == (False, 1)

    plain = add(operator, "probed", "send", "inputs.total > 1000 && node.order > 1000")
    run(node, "probed", 0, total=1200, iban=IBAN)
    wait_until_paused(node, plain)


def test_an_authorized_user_can_break_on_a_classified_value_and_edits_stay_classified(node, sink):
    payment(node, sink, "mended")
    breakpoint, other = add(node.request, "mended", "send", "input.iban.startsWith('DE')"), "FR7630006000011"
    run(node, "mended", 0, total=1, iban=IBAN)
    id = wait_until_paused(node, breakpoint)
    node.request("POST", f"/v1/executions/{id}/continue", {"input": {"iban": other}})
    assert node.request("GET", f"/v1/executions/{id}?wait_s=20")["status"] == "completed"
    assert [each.body for each in sink.of("mended")] == [{"iban": other}]

    first = add(node.request, "mended", "order")
    run(node, "mended", 0, total=1, iban="none")
    id = wait_until_paused(node, first)
    node.request("POST", f"/v1/executions/{id}/steps/order/skip", {"value": other})
    assert node.request("GET", f"/v1/executions/{id}?wait_s=20")["node_results"]["order"] == other
    assert other not in json.dumps(person(node, "viewer")("GET", f"/v1/executions/{id}"))
    assert other.encode() not in stored(node)


def test_a_condition_cannot_read_a_secret_in_an_upstream_result(node, sink):
    node.request("PUT", "/v1/secrets/rate", {"value": "open sesame 4711"})
    token = step("token", "secret_or_none")
    send = step("send", "http", method="POST", url=sink.url("secret"), body={"token": "{{ input }}"})
    register(node, "secret", token, send, edges="token>send")
    probe = add(node.request, "secret", "send", "input.startsWith('open')")
    assert run(node, "secret")["status"] == "completed"
    assert node.request("GET", probe)["problem"] is None
    assert [each.body for each in sink.of("secret")] == [{"token": "open sesame 4711"}]


def test_a_large_input_and_a_paused_step_survive_a_restart_and_a_fork_also_pauses(node, sink):
    size = step("size", "expression", expression="length(input)")
    register(node, "big", step("text", "expression", expression="'small'"), size, edges="text>size")
    breakpoint = add(node.request, "big", "size")
    run(node, "big", 0)
    id = wait_until_paused(node, breakpoint)
    node.stop()
    node.start()
    assert wait_until_paused(node, breakpoint) == id
    with node.client() as client:
        fork = client.fork(id, "size").id
        assert wait_until_paused(node, breakpoint, 2) == fork
        client.breakpoints.resume(id, input="x" * 100_000)
        client.breakpoints.resume(fork)
        assert [client.wait(each, timeout_s=20).final_output for each in (id, fork)] == [100_000, 5]
