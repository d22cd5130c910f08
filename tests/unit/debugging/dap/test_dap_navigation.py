"""Tests navigation through an execution in an editor. Redacted bundles are not replayed, so no process starts."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from cli.debugging.dap import launch_mode
from cli.debugging.dap.framing import encode_message
from node.coordinator.state.state import State
from node.features import schema
from node.features.debugging.bundles.format.file import pack_bundle
from node.features.debugging.recordings.timeline import Timeline
from tests.support.rigs import bundles_rig
from tests.support.rigs.bundles_rig import bundle_of, step_types_of
from tests.support.rigs.dap_rig import (
    ORDER,
    Editor,
    Failed,
    computing,
    editor,
    flow,
    line_of,
    order_bundle,
    saved,
    step,
)
from tests.transcripts import transcribed


@contextmanager
def stepping(folder: Path, bundle: Any, *filters: str, **said: Any) -> Iterator[Editor]:
    """Launch a debug session on the bundle, stopped before the first step."""
    (folder / "a.tnx").write_bytes(pack_bundle(replace(bundle, values=())))
    with editor() as e:
        e.begin("launch", {"bundle": str(folder / "a.tnx"), "stopOnEntry": True}, **said)
        e.ask("setExceptionBreakpoints", filters=filters)
        e.ask("configurationDone")
        e.stop()
        yield e


def walked(e: Editor, command: str, count: int) -> str:
    return ", ".join(e.go(command) for _ in range(count))


def test_next_steps_over_loops_and_children_and_step_back_retraces_it(tmp_path: Path) -> None:
    with stepping(tmp_path, order_bundle()) as e:
        assert (e.frames[0]["name"], e.stopped["reason"]) == ("each", "entry")
        assert walked(e, "next", 5) == "total, book, deliver, receipt, the end"
        assert (e.variables("Step"), e.value("node.receipt")) == ({"status": '"completed"'}, '{"paid": 90}')
        assert walked(e, "stepBack", 6) == "receipt, deliver, book, total, each, each"
        assert e.go("continue") == "terminated"
        assert e.said == transcribed()


def test_iterations_and_children_are_frames_for_step_in_and_step_out(tmp_path: Path) -> None:
    with stepping(tmp_path, order_bundle()) as e:
        assert e.go("stepIn") == "price[0]"
        assert walked(e, "next", 3) == "discount[0], price[1], discount[1]"
        assert [each["name"] for each in e.frames] == ["discount[1]", transcribed("each", "1")]
        assert e.variables("Step") == {"input": "30", "item": '{"price": 30, "count": 1}', "index": "1"}
        assert e.variables("node") == {"price": "30"}
        assert e.variables("inputs", "lines", frame=1, start=2, count=5) == {
            "[2]": '{"price": 5, "count": 10}'
        }
        assert [e.go("stepOut"), e.go("next"), e.go("next"), e.go("stepIn")] == [
            "total",
            "book",
            "deliver",
            "pack",
        ]
        assert e.frames[1]["name"].startswith("deliver: ship ")
        assert (e.value("inputs.total"), e.value("node.book.booked", frame=1)) == ("90", "90")
        served = e.ask("source", sourceReference=e.frames[0]["source"]["sourceReference"])["content"]
        assert served.splitlines()[e.frames[0]["line"] - 1].strip() == '"id": "pack",'
        assert [e.go("stepBack"), e.go("stepIn"), e.go("stepOut")] == ["deliver", "pack", "receipt"]
        for wrong, values in [("node.receipt", ["receipt"]), ("1 +", []), ("secrets.KEY", ["secrets"])]:
            with pytest.raises(Failed, check=transcribed(*values)):
                e.value(wrong)
        with pytest.raises(Failed, check=transcribed()):
            e.set("node", "total", value="1")


def test_conditional_breakpoints_work_forwards_and_backwards(tmp_path: Path) -> None:
    file = saved(tmp_path / "order.json", ORDER)
    with stepping(tmp_path, order_bundle()) as e:
        [mark] = e.mark(file, "discount", condition="input != 30")
        assert (mark["verified"], mark["line"]) == (True, line_of(file, "discount"))
        assert walked(e, "continue", 2) == "discount[0], discount[2]"
        assert (e.frames[0]["source"]["path"], e.stopped["hitBreakpointIds"]) == (str(file), [mark["id"]])
        assert walked(e, "reverseContinue", 2) == "discount[0], each"
        assert e.go("next") == "discount[0]", "a step over a loop stops in it"
        e.mark(file, "discount", condition="input.nothing.there")
        assert e.go("continue") == "terminated"
        assert [line for line in e.said.splitlines() if "discount" in line] == [transcribed()]


def test_an_unverified_breakpoint_has_a_reason(tmp_path: Path) -> None:
    file = saved(tmp_path / "order.json", ORDER | {"nodes": [*ORDER["nodes"], computing("new", "1")]})
    other = saved(tmp_path / "other.json", flow("other", [computing("total", "1")]))
    with stepping(tmp_path, order_bundle()) as e:

        def why(path: Path, line: int) -> str:
            [mark] = e.ask("setBreakpoints", source={"path": str(path)}, lines=[line])["breakpoints"]
            assert not mark["verified"]
            return mark["message"]

        assert why(file, 1) == transcribed()
        assert why(file, line_of(file, "new")) == transcribed("new")
        assert why(other, line_of(other, "total")) == transcribed()
        assert why(tmp_path / "steps.py", 1) == transcribed()
        assert e.mark(file, "total", condition="1 +")[0]["message"] == transcribed()
        e.mark(file, "book")
        assert e.go("continue") == "book"
        assert "path" not in e.frames[0]["source"], "the file is not what has run"
        file.write_text("{")
        assert why(file, 1) == transcribed("order.json:1:2")


def test_zero_based_positions_and_uri_paths_are_supported(tmp_path: Path) -> None:
    file = saved(tmp_path / "an order.json", ORDER)
    said = {"linesStartAt1": False, "columnsStartAt1": False, "pathFormat": "uri"}
    with stepping(tmp_path, order_bundle(), **said) as e:
        line = line_of(file, "book") - 1
        marks = e.ask("setBreakpoints", source={"path": file.as_uri()}, breakpoints=[{"line": line - 1}])
        assert marks["breakpoints"][0]["line"] == line
        assert e.go("continue") == "book"
        assert [e.frames[0][name] for name in ("line", "column")] == [line, 6]
        assert e.frames[0]["source"]["path"] == file.as_uri()


def test_parallel_branches_are_threads(tmp_path: Path) -> None:
    steps = [computing("a", "1"), computing("join", "node.left + node.right")]
    for side, duration in (("left", "1s"), ("right", "2s")):
        steps += [step(f"{side}_nap", "delay", duration=duration), computing(side, "2")]
    edges = "a left_nap", "a right_nap", "left_nap left", "right_nap right", "left join", "right join"
    with stepping(tmp_path, bundle_of(flow("sides", steps, *edges))) as e:
        assert list(e.threads()) == ["sides"]
        assert e.go("next") == "left_nap"
        threads = e.threads()
        assert list(threads) == ["sides", "branch right_nap"]
        assert e.go("next", threads["branch right_nap"]) == "right"
        e.frames = e.ask("stackTrace", threadId=threads["sides"])["stackFrames"]
        assert (e.frames[0]["name"], "right" in e.variables("node")) == ("join", False)
        assert e.go("next") == "join"
        assert (e.thread, list(e.threads())) == (threads["sides"], ["sides"])
        assert e.value("node.right") == "2"


@pytest.mark.parametrize(
    ("filters", "stops"),
    [((), ""), (("failed",), "flaky (attempt 2)"), (("tries", "end"), "flaky, flaky (attempt 2), the end")],
)
def test_filters_stop_at_failures_and_at_the_end(
    tmp_path: Path, filters: tuple[str, ...], stops: str
) -> None:
    def flaky() -> None:
        raise ValueError("no \x1b[2Jluck")

    retried = step("flaky", "flaky") | {"policy": {"retry": {"max_attempts": 2}}}
    workflow = flow("fails", [computing("a", "1"), retried], "a flaky")
    bundle = bundle_of(workflow, step_types=step_types_of(flaky=("read", flaky)))
    with stepping(tmp_path, bundle, *filters) as e:
        for name in filter(None, stops.split(", ")):
            assert e.go("continue") == name
            if name != "the end":
                assert e.ask("exceptionInfo", threadId=1)["description"] == "ValueError: no \\u001b[2Jluck"
        assert e.go("continue") == "terminated"


def test_a_summarized_loop_can_be_stepped_through_and_paused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def with_short_history() -> State:
        state = schema().state()
        state.limits = replace(state.limits, journal_max=200)
        return state

    monkeypatch.setattr(bundles_rig, "schema", lambda: SimpleNamespace(state=with_short_history))
    steps = [
        step("each", "for_each", items="{{ range(300) }}"),
        computing("a", "item * 2"),
        computing("b", "-input"),
    ]
    workflow = flow("long", [*steps, computing("c", "input")], "each:item a", "a b", "b c")
    file, bundle = saved(tmp_path / "long.json", workflow), bundle_of(workflow)
    assert len(Timeline(bundle.sources[bundle.id]).events) < 100
    with stepping(tmp_path, bundle) as e:
        e.mark(file, "b", condition="index == 290")
        assert e.go("continue") == "b[290]"
        assert e.variables("node") == {"a": "580"}
        assert (e.go("next"), e.value("input")) == ("c[290]", "-580")
        e.mark(file)
        orders = [
            {"seq": 0, "command": name, "arguments": {"threadId": 1}} for name in ("reverseContinue", "pause")
        ]
        monkeypatch.setattr(launch_mode, "_STOPS_PER_BATCH", 1)
        e.line.sendall(b"".join(map(encode_message, orders)))
        assert (e.stop() != "each", e.stopped["reason"]) == (True, "pause")


def test_language_version_1_and_unfinished_executions_have_stops(tmp_path: Path) -> None:
    nodes = [
        {"id": "a", "data": {"value": 2}},
        {"id": "b", "data": {"value": 3}},
        {"id": "c", "data": {"op": "add"}},
    ]
    edges = [{"source": "a", "target": "c"}, {"source": "b", "target": "c"}]
    with stepping(tmp_path, bundle_of(json.dumps({"nodes": nodes, "edges": edges}).encode())) as e:
        assert (walked(e, "next", 2), e.variables("node")) == ("b, c", {"a": "2", "b": "3"})
    waits = flow("waits", [computing("a", "1"), step("paid", "wait_signal", name="paid")], "a paid")
    with stepping(tmp_path, bundle_of(waits, until_s=5)) as e:
        assert (walked(e, "next", 2), e.variables("Step")) == ("paid, the end", {"status": transcribed()})
