"""Tests for trace IDs, and for exporting spans to a real OTLP receiver."""

from __future__ import annotations

import asyncio
import time
from pathlib import Path

import pytest

from node.coordinator.operations import ForkOperation
from node.features.executions.control.queries import operate
from node.system import clocks
from node.telemetry.trace_ids import (
    TraceParent,
    format_trace,
    parse,
    parse_state,
    traceparent,
    tracestate,
    with_parent_span,
)
from node.telemetry.tracing import Tracer, TraceSettings
from tests.support.servers.otlp import black_hole, receiver
from tests.unit.coordinator.plans import chain
from tests.unit.coordinator.rig import running

CALLER = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"
SHORT = ",".join(f"k{number}={'y' * 95}" for number in range(2))
ABOUT = {"service.name": "thaiyyal-node", "service.instance.id": "n1"}


@pytest.mark.parametrize(
    ("text", "found"),
    [
        (CALLER, TraceParent(CALLER[3:35], CALLER[36:52], True)),
        (CALLER[:-2] + "00", TraceParent(CALLER[3:35], CALLER[36:52], False)),
        ("cc" + CALLER[2:] + "-what-will-be", TraceParent(CALLER[3:35], CALLER[36:52], True)),
        (CALLER + "-more", None),  # version 00 has nothing after the flags
        ("ff" + CALLER[2:], None),
        ("00-" + "0" * 32 + CALLER[35:], None),
        (CALLER[:36] + "0" * 16 + "-01", None),
        (CALLER.upper(), None),
        ("", None),
    ],
)
def test_a_traceparent_is_read_as_the_standard_says(text: str, found: TraceParent | None) -> None:
    assert parse(text) == found


@pytest.mark.parametrize(
    ("text", "taken"),
    [
        (CALLER, CALLER),
        ("cc" + CALLER[2:] + "-what-will-be", CALLER),
        ("fe" + CALLER[2:] + "-shop=1", "fe" + CALLER[2:] + "-shop=1"),
        ("x" * 53 + "01", ""),
        ("", ""),
    ],
)
async def test_only_a_valid_trace_enters_an_execution(tmp_path: Path, text: str, taken: str) -> None:
    async with running(tmp_path, {"plan": chain(1)}, behave=lambda task: None) as rig:
        (view,) = await rig.engine.starts.start([rig.request(trace=text)])
        await operate(rig.engine, view.id, ForkOperation("f", "s0", trace=text))
        assert [x.trace for x in rig.engine.replica.state.executions.values()] == [taken, taken]


async def test_the_state_of_a_trace_enters_an_execution(tmp_path: Path) -> None:
    trace = format_trace(CALLER[3:35], CALLER[36:52], sampled=True, state="shop=1,other=x y")
    async with running(tmp_path, {"plan": chain(1)}, behave=lambda task: None) as rig:
        (view,) = await rig.engine.starts.start([rig.request(trace=trace)])
        await operate(rig.engine, view.id, ForkOperation("f", "s0", trace=trace))
        assert [x.trace for x in rig.engine.replica.state.executions.values()] == [trace, trace]
        [task] = rig.workers.seen[:1]
    assert (traceparent(task.trace)[:36], tracestate(task.trace)) == (CALLER[:36], "shop=1,other=x y")


@pytest.mark.parametrize(
    ("lines", "state"),
    [
        (["rojo=00f067aa0ba902b7,congo=t61rcWkgMzE"], "rojo=00f067aa0ba902b7,congo=t61rcWkgMzE"),
        (["a=1 ,\t, b=2 x", "", "c@d=3"], "a=1,b=2 x,c@d=3"),
        (["a=1,B=2"], ""),
        (["a=1,b"], ""),
        (["a=1=2"], ""),
        (["a=ü"], ""),
        (["a="], ""),
        ([f"k{number}=1" for number in range(32)], ",".join(f"k{number}=1" for number in range(32))),
        ([f"k{number}=1" for number in range(33)], ""),
        (["long=" + "x" * 200, SHORT, SHORT], f"{SHORT},{SHORT}"),
        ([f"k{at}=" + "y" * 96 for at in range(6)], ",".join(f"k{at}=" + "y" * 96 for at in range(5))),
        ([], ""),
    ],
)  # fmt: skip
def test_a_tracestate_is_read_and_cut_as_the_standard_says(lines: list[str], state: str) -> None:
    assert parse_state(lines) == state
    assert len(state) <= 512


def test_the_caller_decides_on_sampling_or_else_the_sample_rate_does() -> None:
    with black_hole() as address:
        never, always = (Tracer(TraceSettings(endpoint=address, sample=share), ABOUT) for share in (0.0, 1.0))
        assert never.start_request(None) is None
        assert never.start_request("nonsense") is None
        taken = never.start_request(CALLER)
        assert taken is not None
        assert taken.child_trace == with_parent_span(CALLER, taken.span_id)
        assert taken.caller_span_id == CALLER[36:52]
        with_state = never.start_request(CALLER, ["a=1", "b=2"])
        assert with_state is not None
        assert (traceparent(with_state.child_trace), tracestate(with_state.child_trace)) == (
            with_parent_span(CALLER, with_state.span_id),
            "a=1,b=2",
        )
        passed_on = always.start_request(CALLER[:-2] + "00")
        assert passed_on is not None
        assert passed_on.child_trace.endswith("-00")
        always.span("x", passed_on.child_trace, "1" * 16, start=0.0, end=1.0, attributes={})
        assert always.spans_total == 0
        begun = always.start_request(None)
        assert begun is not None
        assert begun.caller_span_id is None


async def test_spans_reach_a_collector_unchanged() -> None:
    with receiver() as collector:
        tracer = Tracer(TraceSettings(endpoint=collector.address + "/"), ABOUT)
        tracer.span(
            "pay",
            CALLER,
            "a" * 16,
            start=1.0,
            end=2.5,
            kind="client",
            attributes={"n": 7},
            links=["b" * 16],
            error="late",
        )
        tracer.span(
            "top", "fe" + CALLER[2:] + "-shop=1", "c" * 16, parent_id=None, start=1.0, end=2.0, attributes={}
        )
        await tracer.close(20.0)
    pay, top = sorted(collector.spans, key=lambda span: span.name)
    assert (pay.trace_id, pay.span_id, pay.parent_id) == (CALLER[3:35], "a" * 16, CALLER[36:52])
    assert (pay.start, pay.end, pay.links, pay.failed) == (1_000_000_000, 2_500_000_000, ("b" * 16,), True)
    assert pay.attributes == {"n": "7", "error.type": "late"}
    assert (pay.node_id, top.parent_id, top.failed) == ("n1", "", False)
    assert (pay.trace_state, top.trace_state) == ("", "shop=1")


async def test_export_is_retried_for_a_busy_collector_but_not_after_a_rejection(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("node.telemetry.otlp._PAUSE_S", 0.01)
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_HEADERS", "x-team=pay%20ments,x-other=1")
    with receiver() as collector:
        collector.answers = [503, 429, 200, 400]
        tracer = Tracer(TraceSettings(endpoint=collector.address), ABOUT)
        tracer.span("taken", CALLER, "a" * 16, start=1.0, end=2.0, attributes={})
        await tracer._send()
        assert (collector.requests, tracer.figures()["failed_total"]) == (3, 0)
        tracer.span("refused", CALLER, "b" * 16, start=1.0, end=2.0, attributes={})
        await tracer.close(20.0)
    assert (collector.requests, tracer.figures()["failed_total"]) == (4, 1)
    assert [span.name for span in collector.spans] == ["taken"]
    assert collector.headers["x-team"] == "pay ments"


async def test_partially_rejected_spans_are_counted_and_logged(
    caplog: pytest.LogCaptureFixture,
) -> None:
    with receiver() as collector:
        collector.refuses = 2
        tracer = Tracer(TraceSettings(endpoint=collector.address), ABOUT)
        for _ in range(5):
            tracer.span("x", CALLER, "a" * 16, start=1.0, end=2.0, attributes={})
        await tracer.close(20.0)
    assert (collector.requests, tracer.figures()) == (1, {"spans_total": 5, "failed_total": 2})
    [line] = [record.__dict__ for record in caplog.records]
    assert (line["event"], line["refused"], line["error"]) == ("tracing.partly_refused", 2, "too old")


async def test_a_long_retry_after_postpones_the_export(
    caplog: pytest.LogCaptureFixture,
) -> None:
    with receiver() as collector:
        collector.answers, collector.retry_after = [503], "120"
        tracer = Tracer(TraceSettings(endpoint=collector.address, export_timeout_s=5.0), ABOUT)
        tracer.span("x", CALLER, "a" * 16, start=1.0, end=2.0, attributes={})
        await tracer._send()
        await tracer._send()
        assert (collector.requests, tracer.figures()["failed_total"]) == (1, 0)
        assert 100 < tracer._paused_until - clocks.elapsed() <= 120
        tracer._paused_until = 0.0  # two minutes later
        await tracer.close(20.0)
    assert [span.name for span in collector.spans] == ["x"]
    assert [record.__dict__["event"] for record in caplog.records] == ["tracing.wait"]


async def test_a_short_retry_after_is_honored_between_tries(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("node.telemetry.otlp._PAUSE_S", 0.0)
    pauses: list[float] = []

    async def pause(delay_s: float) -> None:
        pauses.append(delay_s)

    with receiver() as collector:
        collector.answers, collector.retry_after = [429], "3"
        tracer = Tracer(TraceSettings(endpoint=collector.address), ABOUT)
        tracer.span("x", CALLER, "a" * 16, start=1.0, end=2.0, attributes={})
        monkeypatch.setattr("node.telemetry.otlp.asyncio.sleep", pause)
        await tracer._send()
        monkeypatch.undo()
        await tracer.close(20.0)
    assert (pauses, len(collector.spans)) == ([0, 3], 1)


async def test_an_unresponsive_collector_drops_spans_without_blocking() -> None:
    with black_hole() as address:
        tracer = Tracer(TraceSettings(endpoint=address, queue_max=512, export_timeout_s=0.5), ABOUT)
        began = time.process_time()
        for _ in range(5000):
            tracer.span("x", CALLER, "a" * 16, start=0.0, end=1.0, attributes={})
        assert time.process_time() - began < 10.0  # CPU time only, since nothing blocks
        assert tracer.figures() == {"spans_total": 5000, "failed_total": 5000 - 512}
        async with asyncio.timeout(10.0):
            await tracer.close(0.05)
