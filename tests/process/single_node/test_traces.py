"""One trace for an execution, from its caller through two nodes to the request that a step makes."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any
from urllib.request import Request, urlopen

import pytest

from tests.support.nodes.cluster_process import running_cluster
from tests.support.nodes.node_process import node
from tests.support.servers.ledger import ledger
from tests.support.servers.otlp import Receiver, Span, black_hole, receiver
from tests.waiting import eventually

pytestmark = [pytest.mark.smoke, pytest.mark.timeout(240)]

CALLER = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"
STATE = "shop=t61rcWkgMzE,other=1"


def payload(url: str) -> dict[str, Any]:
    """Return a workflow with an HTTP request, a loop of two iterations, and a step that fails twice."""
    retry = {"retry": {"max_attempts": 2, "initial_interval_s": 0.01}}
    return {
        "language": 2,
        "workflow_id": "traced",
        "nodes": [
            {"id": "ask", "type": "http", "data": {"url": url, "method": "POST", "body": {"n": 1}}},
            {"id": "each", "type": "for_each", "data": {"items": "{{ [1, 2] }}"}},
            {"id": "round", "type": "who", "data": {}},
            {"id": "fail", "type": "lasts", "data": {"seconds": -1}, "policy": retry},
        ],
        "edges": [
            {"source": "ask", "target": "each"},
            {"source": "each", "target": "round", "sourceHandle": "item"},
            {"source": "each", "target": "fail", "sourceHandle": "done"},
        ],
    }


def post(url: str, body: dict[str, Any], traceparent: str = CALLER) -> dict[str, Any]:
    """Send a POST request with trace headers."""
    headers = {"Content-Type": "application/json", "traceparent": traceparent, "tracestate": STATE}
    with urlopen(Request(url, data=json.dumps(body).encode(), headers=headers), timeout=60) as answer:
        found: dict[str, Any] = json.loads(answer.read())
    return found


def start(address: str, workflow: dict[str, Any]) -> dict[str, Any]:
    """Run a workflow with trace headers, and return the finished execution."""
    return post(f"{address}/v1/executions", {"workflow": workflow, "wait_s": 30})


def only(collector: Receiver, name: str) -> Span:
    [span] = collector.named(name)
    return span


def test_one_trace_goes_from_the_caller_to_the_request_of_a_step(tmp_path: Path) -> None:
    with ledger() as sink, receiver() as collector:
        options = (
            "--slots",
            "1",
            "--load",
            "tests.process.cluster_steps",
            "--allow-http",
            "--allow-localhost",
        )
        options += ("--otlp", collector.address, "--trace-sample", "0")
        with running_cluster(tmp_path, voters=1, workers=1, options=options) as cluster:
            worker = cluster.nodes["w0"]
            eventually(
                lambda: worker.request("GET", "/v1/cluster")["feature_level"] >= 2,
                what="the feature level at which a tracestate is kept",
            )
            execution = start(worker.address, payload(sink.url("ask")))
            assert execution["status"] == "failed"
            assert execution["error"]["node"] == "fail"
            eventually(lambda: collector.named("execution traced"), what="the execution")
            eventually(lambda: len(collector.named("task lasts")) == 2, what="the attempts")
            eventually(lambda: len(collector.named("step who")) == 2, what="the rounds")
            eventually(lambda: collector.named("POST /v1/executions"), what="the request")
            worker.request("GET", f"/v1/executions/{execution['id']}")  # A request without trace headers.
            told = list(collector.spans)
            fork = f"{worker.address}/v1/executions/{execution['id']}/fork"
            post(fork, {"from_step": "fail", "repeat_writes": True}, CALLER.replace("4bf92f", "f04ced"))
            eventually(lambda: len(collector.named("task lasts")) == 4, what="the fork")
            assert {span.trace_id[:6] for span in collector.spans if span not in told} == {"f04ced"}
        collector.spans = told  # Restored after the nodes have sent their last spans.
        [asked] = sink.of("ask")
    assert {span.trace_id for span in collector.spans} == {CALLER[3:35]}
    assert len({span.span_id for span in collector.spans}) == len(collector.spans)

    api = only(collector, "POST /v1/executions")
    whole = only(collector, "execution traced")
    assert (api.parent_id, whole.parent_id) == (CALLER[36:52], api.span_id)
    assert (api.node_id, whole.node_id) == (cluster.ids["w0"], cluster.ids["v0"])
    assert whole.failed
    tasks = [span for span in collector.spans if span.name.startswith("task ")]
    waits = [span for span in collector.spans if span.name.startswith("wait in ")]
    assert {span.parent_id for span in tasks + waits} == {whole.span_id}

    request = only(collector, "step http")
    told = {name: value for name, value in request.attributes.items() if not name.startswith("thaiyyal.")}
    assert told == {
        "http.request.method": "POST",
        "url.full": f"{sink.address}/ask",
        "server.address": "127.0.0.1",
        "server.port": sink.address.rpartition(":")[2],
        "http.response.status_code": "200",
        "network.protocol.version": "1.1",
    }
    assert api.attributes["url.path"] == "/v1/executions"
    assert request.parent_id == only(collector, "task http").span_id
    assert (asked.traceparent, asked.tracestate) == (f"{CALLER[:36]}{request.span_id}-01", STATE)
    assert {span.trace_state for span in collector.spans} == {STATE}
    first, second = sorted(collector.named("task lasts"), key=lambda span: span.start)
    assert (first.links, second.links) == ((), (first.span_id,))
    assert first.failed
    begun = min(collector.named("task for_each"), key=lambda span: span.start)
    assert {span.links for span in collector.named("task who")} == {(begun.span_id,)}


def test_an_unresponsive_collector_affects_neither_executions_nor_shutdown(tmp_path: Path) -> None:
    workflow = {"nodes": [{"id": "a", "type": "number", "data": {"value": 1}}], "edges": []}
    with black_hole() as address, node(tmp_path / "n", "--slots", "1", "--otlp", address) as running:
        for _ in range(50):
            assert start(running.address, workflow)["status"] == "completed"
        assert running.stop() == 0
        events = [line["event"] for line in running.events()]
    assert "node.stop_cut_short" not in events
    assert events[-1] == "node.stopped"
