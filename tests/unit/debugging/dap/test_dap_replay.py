"""Tests replays in an editor with changed variables, changed files and Python functions. Each starts a process."""

from __future__ import annotations

import copy
import socket
import stat
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from node.features.debugging.bundles.format.file import pack_bundle
from tests.support.rigs.bundles_rig import bundle_of, step_types_of
from tests.support.rigs.dap_rig import (
    ORDER,
    Editor,
    Failed,
    computing,
    editor,
    flow,
    line_of,
    project,
    saved,
    step,
)
from tests.transcripts import transcribed

pytestmark = pytest.mark.shard("debugging")

CONFIG = {"bundle": "incident.tnx", "workflow": "order.json", "load": "mysteps", "stopOnEntry": True}


@pytest.fixture
def e() -> Iterator[Editor]:
    with editor() as made:
        yield made


def launched(e: Editor, folder: Path, config: dict[str, Any] = CONFIG, **said: Any) -> None:
    e.begin("launch", {**config, "cwd": str(folder)}, **said)
    e.ask("configurationDone")
    e.stop()


def lines_about(e: Editor, step: str) -> list[str]:
    """Return the lines of the debug console that name the step."""
    return [line for line in e.said.splitlines() if step in line]


def test_a_changed_variable_persists_and_the_console_shows_where_the_replay_diverges(
    e: Editor, tmp_path: Path
) -> None:
    file = project(tmp_path) / "order.json"
    launched(e, tmp_path, supportsInvalidatedEvent=True)
    assert e.console[-1]["output"] == transcribed()
    e.mark(file, "price", condition="index == 1")
    assert e.go("continue") == "price[1]"
    assert e.set("Step", "item", "count", value="item.count + 1") == "2"
    assert e.event("invalidated") == {"areas": ["variables"]}
    assert (e.value("item.count"), e.variables("Step")["input"]) == ("2", '{"price": 30, "count": 2}')
    assert lines_about(e, "price[1]") == [transcribed("item.count"), transcribed("30 → 60")]
    [asks] = [each for each in e.console if "book" in each["output"]]
    assert asks["output"] == transcribed()
    assert (asks["source"]["path"], asks["line"]) == (str(file), line_of(file, "book"))
    for way, frame in [(("Step", "index"), 0), (("inputs", "percent"), 1)]:
        with pytest.raises(Failed, check=transcribed()):
            e.set(*way, value="0", frame=frame)
    assert (e.go("next"), e.value("[input, item.count]")) == ("discount[1]", "[60, 2]")
    assert (e.go("next"), e.value("item.count")) == ("price[2]", "10")
    assert (e.go("stepOut"), e.go("next"), e.value("input")) == ("total", "book", "117")

    e.set("Step", "input", value="90")
    assert (e.go("next"), e.value("node.total")) == ("deliver", "90"), "it asks what it had asked"
    assert [e.go("stepBack"), e.go("stepBack"), e.go("stepBack")] == ["book", "total", "each"]
    e.set("inputs", "percent", value="50")
    assert (e.go("next"), e.go("next"), e.value("inputs.percent")) == ("price[1]", "discount[1]", "50")
    assert e.go("stepIn") == "price[2]"
    assert e.console[-1]["output"] == transcribed("discount[1]")
    assert (e.go("stepOut"), e.value("input.results")) == ("total", "[10, 30, 25]")


def test_a_changed_file_is_replayed_at_a_restart_and_a_wrong_one_is_refused_with_its_line(
    e: Editor, tmp_path: Path
) -> None:
    changed = copy.deepcopy(ORDER)
    changed["nodes"][3]["data"]["expression"] = "sum(input.results) +"
    file = saved(project(tmp_path) / "order.json", changed)
    with pytest.raises(Failed, match=rf"order.json:{line_of(file, 'total') + 3}:\d+: "):
        e.ask("launch", **CONFIG, cwd=str(tmp_path))
    changed["nodes"][3]["data"]["expression"] += " 1"
    saved(file, changed)
    launched(e, tmp_path)
    e.ask("setExceptionBreakpoints", filters=["differences", "failed"])
    assert (e.go("continue"), e.stopped["description"][-7:]) == ("total", "90 → 91")
    assert (e.go("continue"), e.value("input")) == ("book", "91")
    assert (e.go("continue"), e.stopped["description"]) == ("book", transcribed("book"))
    assert e.go("continue") == "terminated"
    assert e.event("exited") == {"exitCode": 1}
    assert lines_about(e, "book") == [transcribed("90 → 91", "`answers`")]
    e.console.clear()
    e.ask("restart", arguments=CONFIG | {"answers": {"book": {"booked": 0}}})
    assert (e.stop(), lines_about(e, "book")) == ("each", [transcribed("90 → 91")])
    assert not any("`answers`" in line for line in lines_about(e, "book"))
    e.ask("setExceptionBreakpoints", filters=[])
    e.mark(file, "deliver")
    assert (e.go("continue"), e.value("input")) == ("deliver", '{"booked": 0}')


def entered(e: Editor, inner: Editor, **said: Any) -> dict[str, Any]:
    """Step into a function, attach `inner` as its child session, and return its `function` configuration."""
    e.ask("stepIn", threadId=e.thread)
    reverse_request = e.take(command="startDebugging", type="request")
    inner.begin("attach", reverse_request["arguments"]["configuration"], **said)
    e.send(type="response", request_seq=reverse_request["seq"], success=True, command="startDebugging")
    return reverse_request["arguments"]["configuration"]["function"]


AWKWARD = """import asyncio, functools, socket
from thaiyyal import step_type

def wrapped(function):
    @functools.wraps(function)
    async def inner(*given, **named):
        return await function(*given, **named)
    return inner

@step_type("slow", effect="pure")
@wrapped
async def slow(number, *, ctx):
    for _ in range(2):
        await asyncio.sleep(0)
    print("round of", ctx.step_id)
    return number + 1

@step_type("leaks", effect="pure")
def leaks(number):
    return number

@step_type("sends", effect="write")
def sends(number):
    raise AssertionError("it is never called")
"""


@pytest.mark.slow
def test_only_pure_functions_are_stepped_into_and_they_reach_no_network(e: Editor, tmp_path: Path) -> None:
    steps = [
        computing("a", "1"),
        step("b", "task", step="slow"),
        *(step(id, id) for id in ("leaks", "sends", "lost")),
    ]
    types = {"slow": ("pure", lambda n: n + 1), "leaks": ("pure", lambda n: n)}
    types |= {"sends": ("write", lambda n: n), "lost": ("pure", lambda n: n)}
    bundle = bundle_of(
        flow("f", steps, "a b", "b leaks", "leaks sends", "sends lost"), step_types=step_types_of(**types)
    )
    (tmp_path / "a.tnx").write_bytes(pack_bundle(bundle))
    (tmp_path / "awkward.py").write_text(AWKWARD)
    config = {"bundle": "a.tnx", "load": ["awkward"], "stopOnEntry": True}
    launched(e, tmp_path, config, supportsStartDebuggingRequest=True)
    assert e.go("stepIn") == "b"
    with editor() as inner:
        function = entered(e, inner, linesStartAt1=False, pathFormat="uri")
        assert stat.S_IMODE(Path(function["socket"]).parent.stat().st_mode) == 0o700
        source = {"path": (tmp_path / "awkward.py").as_uri()}
        inner.ask("setBreakpoints", source=source, breakpoints=[{"line": 15}])
        inner.ask("configurationDone")
        assert (inner.stop(), inner.frames[0]["line"], inner.value("number")) == ("slow", 12, "1")
        assert inner.frames[0]["source"]["path"] == source["path"]
        assert (inner.go("continue"), inner.frames[0]["line"]) == ("slow", 15), "not at the first line again"
        assert inner.go("continue") == "terminated"
    assert (e.stop(), "round of b\n" in e.said, Path(function["socket"]).parent.exists()) == (
        "leaks",
        True,
        False,
    )

    with editor() as inner, socket.create_server(("127.0.0.1", 0)) as listener:
        entered(e, inner)
        inner.ask("configurationDone")
        inner.stop()
        code = f"socket.create_connection({listener.getsockname()})"
        for typed in (code, f"line = {code}"):
            with pytest.raises(Failed, match=r"connects to 127\.0\.0\.1"):
                inner.ask("evaluate", expression=typed, frameId=inner.frames[0]["id"], context="repl")
        listener.setblocking(False)
        with pytest.raises(BlockingIOError):
            listener.accept()
        assert e.go("pause") == "leaks"
        assert inner.stop() == "terminated"

    with editor() as inner:
        entered(e, inner)
        inner.ask("configurationDone")
        inner.stop()
        inner.ask("disconnect")
    assert e.stop() == "sends"
    assert (e.go("stepIn"), e.console[-1]["output"]) == ("lost", transcribed("`write`"))
    assert (e.go("stepIn"), e.console[-1]["output"]) == ("the end", transcribed("lost"))
    assert [e.go("stepBack") for _ in range(3)] == ["lost", "sends", "leaks"]
    e.ask("stepIn", threadId=1)
    reverse_request = e.take(command="startDebugging", type="request")
    e.send(type="response", request_seq=reverse_request["seq"], success=False, message="not today")
    assert (e.stop(), e.console[-1]["output"]) == ("sends", transcribed("not today"))


def test_without_debugpy_the_extra_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    from cli.debugging.dap import debuggee
    from thaiyyal.step_types import describe

    monkeypatch.setattr(debuggee, "registered", lambda: {"f": describe(lambda n: n, name="f", effect="pure")})
    monkeypatch.setitem(debuggee.sys.modules, "debugpy", None)
    assert b"pip install 'thaiyyal-node[debug]'" in debuggee.find(b"f", {})
