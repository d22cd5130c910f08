"""Tests the text output, JSON output and exit status of commands against the API of a real engine."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import click
import pytest
from msgspec.structs import replace

from cli.command_registry import commands_by_section
from cli.main import commands
from node.errors import Overloaded, RequestInvalid, StorageFull
from node.errors import Problem as NodeProblem
from node.features.executions.control.queries import CancelExecution, OperateOnExecution
from node.features.queues.queries import ForceBreakerState, ListBreakers
from node.language.codec import decode
from node.process.network import VERSION
from tests.features.executions.control.test_signals import started, then_signal
from tests.support.nodes.api_server import DEAD, FAIL, HOLD, Served
from tests.support.samples.dead_letters import shop_loop
from tests.transcripts import transcribed
from tests.unit.api.test_openapi import BREAKER
from tests.unit.cli.conftest import Command
from tests.waiting import until

NUMBER = {"workflow_id": "w", "nodes": [{"id": "a", "type": "number", "data": {"value": 5}}], "edges": []}


@pytest.fixture
def command(command: Command, monkeypatch: pytest.MonkeyPatch) -> Command:
    """Prevent commands without `--node` from reaching a developer's node on the default port."""
    monkeypatch.setenv("THAIYYAL_NODE", DEAD)
    return command


@pytest.fixture
def number(tmp_path: Path) -> str:
    path = tmp_path / "number.json"
    path.write_text(json.dumps(NUMBER))
    return str(path)


@pytest.fixture
def hold(tmp_path: Path) -> str:
    path = tmp_path / "hold.json"
    path.write_text(json.dumps(HOLD))
    return str(path)


async def test_run_prints_the_result(served: Served, command: Command, number: str) -> None:
    status, out, _ = await command("run", number, "--node", served.address)
    assert status == 0
    assert "completed" in out
    assert out.rstrip().endswith("result    5")


async def test_run_with_json_prints_the_execution_object(
    served: Served, command: Command, number: str
) -> None:
    status, out, err = await command("run", number, "--json", "--node", served.address)
    assert (status, err) == (0, "")
    assert json.loads(out)["final_output"] == 5


async def test_inputs_are_parsed_as_json_if_valid(served: Served, command: Command, number: str) -> None:
    arguments = ["-i", "n=3", "-i", "list=[1, true]", "-i", "name=Anna", "-i", "text=a=b", "-i", "nan=NaN"]
    status, _, _ = await command(
        "run", number, *arguments, "--tag", "team=blue", "--priority", "7", "--node", served.address
    )
    assert status == 0
    from node.language.codec import decode

    [request] = served.engine.requests
    assert decode(request.inputs or b"") == {
        "n": 3.0,
        "list": [1.0, True],
        "name": "Anna",
        "text": "a=b",
        "nan": "NaN",
    }
    assert (request.tags, request.priority) == ({"team": "blue"}, 7)
    assert request.idempotency_key


async def test_no_wait_prints_the_id_alone(served: Served, command: Command, hold: str) -> None:
    status, out, _ = await command("run", hold, "--no-wait", "--node", served.address)
    assert (status, out.strip()) == (0, served.execution_ids()[0])


async def test_a_failed_execution_is_exit_status_1(served: Served, command: Command, tmp_path: Path) -> None:
    path = tmp_path / "explode.json"
    path.write_text(json.dumps(FAIL))
    status, out, _ = await command("run", str(path), "--node", served.address)
    assert status == 1
    assert "boom (broken)" in out


async def test_a_registered_workflow_is_registered_listed_shown_and_run(
    served: Served, command: Command, number: str
) -> None:
    status, out, _ = await command(
        "workflows", "register", number, "--id", "orders", "--node", served.address
    )
    assert (status, out.strip()) == (0, transcribed("1"))
    _, out, _ = await command("workflows", "list", "--node", served.address)
    assert out.startswith("orders\t1\t")
    _, out, _ = await command("workflows", "show", "orders", "--node", served.address)
    assert json.loads(out) == NUMBER
    status, out, _ = await command("run", "--id", "orders", "--node", served.address)
    assert (status, "result    5" in out) == (0, True)


async def test_list_prints_lines_for_awk_and_json_for_programs(
    served: Served, command: Command, number: str
) -> None:
    await command("run", number, "--node", served.address)
    _, out, _ = await command("executions", "list", "--node", served.address)
    [line] = out.splitlines()
    assert line.split("\t")[:3] == [served.execution_ids()[0], "completed", "1/1"]
    _, out, _ = await command("executions", "list", "--json", "--node", served.address)
    assert json.loads(out)["executions"][0]["workflow_id"] == "w"


@pytest.mark.parametrize(
    ("arguments", "values"),
    [
        ("executions list", ["thaiyyal-node run"]),
        ("workflows list", ["thaiyyal-node workflows register"]),
        ("kv list", ["thaiyyal-node kv set"]),
        ("kv list flags/", []),
    ],
)
async def test_an_empty_list_says_what_to_do_next(
    served: Served, command: Command, arguments: str, values: list[str]
) -> None:
    status, out, err = await command(*arguments.split(), "--node", served.address)
    assert (status, out) == (0, "")
    assert err == transcribed(*values)


async def test_get_shows_steps_and_results(served: Served, command: Command, number: str) -> None:
    await command("run", number, "--node", served.address)
    execution_id = served.execution_ids()[0]
    status, out, _ = await command("executions", "show", execution_id, "--node", served.address)
    assert status == 0
    assert "number" in out
    assert "result    5" in out
    _, out, _ = await command("executions", "show", execution_id, "--json", "--node", served.address)
    assert json.loads(out)["steps"][0]["id"] == "a"


async def test_get_waits_longer_than_a_node_lets_one_request_wait(
    served: Served, command: Command, monkeypatch: pytest.MonkeyPatch
) -> None:
    execution_id = await started(served, HOLD)
    get, waits = served.engine.get, []

    async def end_of_a_wait(id: str, *, wait_s: float = 0.0, **others: Any) -> Any:
        """Simulate a long poll. The execution ends during the second one."""
        if wait_s:
            waits.append(wait_s)
        if len(waits) == 2 and wait_s:
            await served.engine.call_leader(CancelExecution(id))
        return await get(id, **others)

    monkeypatch.setattr(served.engine, "get", end_of_a_wait)
    _, out, _ = await command("executions", "show", execution_id, "--wait", "3600", "--node", served.address)
    assert ("cancelled" in out, len(waits)) == (True, 2)


async def test_watch_prints_events_until_the_end(served: Served, command: Command) -> None:
    execution_id = await started(served, HOLD)
    watching = asyncio.create_task(command("executions", "watch", execution_id, "--node", served.address))
    await until(lambda: served.api.streams.used)
    served.finish(execution_id)
    status, out, _ = await watching
    assert status == 0
    assert "execution_accepted" in out
    assert "execution_completed" in out


async def test_watch_with_json_prints_one_event_per_line(
    served: Served, command: Command, number: str
) -> None:
    await command("run", number, "--node", served.address)
    execution_id = served.execution_ids()[0]
    _, out, _ = await command("executions", "watch", execution_id, "--json", "--node", served.address)
    assert [json.loads(line)["type"] for line in out.splitlines()] == [
        kind for _, kind in served.history(execution_id)
    ]


async def test_why_prints_what_would_unblock_each_step(served: Served, command: Command) -> None:
    execution_id = await started(served, HOLD)
    status, out, _ = await command("why", execution_id, "--node", served.address)
    assert status == 0
    assert out == transcribed("a: ", "(signal)", f"signal {execution_id} go")
    _, out, _ = await command("why", execution_id, "--json", "--node", served.address)
    assert [reason["code"] for reason in json.loads(out)["reasons"]] == ["signal"]


async def test_a_signal_says_whether_a_step_has_taken_it(served: Served, command: Command) -> None:
    execution_id = await started(served, then_signal(HOLD, "later"))
    buffered = await command("executions", "signal", execution_id, "later", "--node", served.address)
    assert (buffered.status, buffered.err) == (0, transcribed("go"))
    taken = await command("executions", "signal", execution_id, "go", "--node", served.address)
    assert (taken.status, taken.err) == (0, transcribed())


async def test_a_signal_that_decides_a_race_does_not_say_that_the_loser_is_awaited(
    served: Served, command: Command
) -> None:
    names = ("paid", "withdrawn")
    race = {
        "language": 2,
        "nodes": [
            *({"id": name, "type": "wait_signal", "data": {"name": name}} for name in names),
            {"id": "first", "type": "race"},
        ],
        "edges": [{"source": name, "target": "first"} for name in names],
    }
    taken = await command(
        "executions", "signal", await started(served, race), "paid", "--node", served.address
    )
    assert (taken.status, taken.err) == (0, transcribed("withdrawn"))


async def test_operations_record_the_actor_and_reason(served: Served, command: Command) -> None:
    waiting, failed = await started(served, HOLD), await started(served, FAIL)
    for name in ("pause", "resume", "retry", "terminate"):
        execution_id = failed if name == "retry" else waiting
        options = ("--reason", "because", "--by", "ann", "--node", served.address)
        status, out, _ = await command("executions", name, execution_id, *options)
        assert (status, execution_id in out) == (0, True)
    recorded = [
        (type(each.operation).__name__, each.operation.by, each.operation.reason)
        for each in served.engine.received(OperateOnExecution)
    ]
    assert recorded == [
        (f"{name}Operation", "ann", "because") for name in ("Pause", "Resume", "Retry", "Terminate")
    ]
    keys = [each.key for each in served.engine.received(OperateOnExecution)]
    assert len(set(keys)) == 4
    status, _, err = await command("executions", "pause", execution_id, "--node", served.address)
    assert (status, err) == (4, transcribed())


async def test_queues_are_paused_and_resumed(served: Served, command: Command) -> None:
    node = ("--node", served.address)
    status, out, _ = await command(
        "cluster", "queues", "pause", "gpu", "--by", "ann", "--reason", "repair", *node
    )
    rows = {line.split()[0]: line.split() for line in out.splitlines()}
    assert (status, rows["gpu"][-2:], "default" in rows) == (0, ["anonymous", "repair"], True)
    _, out, _ = await command("cluster", "queues", "list", "--json", *node)
    assert [(queue["name"], queue["claimed_by"]) for queue in json.loads(out) if queue["paused"]] == [
        ("gpu", "ann")
    ]
    assert (await command("cluster", "queues", "resume", "gpu", *node))[0] == 0
    status, _, err = await command("cluster", "queues", "resume", "gpu", *node)
    assert (status, err) == (4, transcribed())


async def test_usage_is_shown_per_workflow_and_in_total(served: Served, command: Command) -> None:
    for _ in range(2):
        served.tenant.request("POST", "/v1/executions", {"workflow": NUMBER, "wait_s": 60})
    status, out, _ = await command(
        "cost", "usage", "--since", "2026-01-01", "--tenant", served.tenant.name, "--node", served.address
    )
    line, total = out.splitlines()
    assert (status, line.split()[:4]) == (0, [served.tenant.name, "w", "2", "2"])
    assert total.split()[:3] == ["total", "2", "2"]
    status, _, err = await command("cost", "usage", "--since", "yesterday", "--node", served.address)
    assert (status, err) == (4, transcribed("invalid_query"))


async def test_breakers_are_shown_and_forced(served: Served, command: Command) -> None:
    node = ("--node", served.address)
    served.engine.responses = {
        ListBreakers: lambda _: [BREAKER],
        ForceBreakerState: lambda force: [replace(BREAKER, state=force.state, forced=True, by=force.by)],
    }
    status, out, _ = await command("cluster", "breakers", "list", *node)
    assert (status, out.split()[:5]) == (0, ["ab", "open", "t", "http", "h:443"])
    status, out, _ = await command(
        "cluster", "breakers", "force", "ab", "closed", "--by", "ann", "--json", *node
    )
    assert [(b["state"], b["forced"], b["by"]) for b in json.loads(out)] == [("closed", True, "ann")]
    served.engine.responses.clear()
    status, _, err = await command("cluster", "breakers", "force", "cd", "auto", *node)
    assert (status != 0, err) == (True, transcribed())


async def test_skip_and_fork_carry_values(served: Served, command: Command) -> None:
    execution_id = await started(served, shop_loop(type="wait_signal", data={"name": "paid"}, policy={}))
    node = ("--node", served.address)
    status, _, err = await command(
        "executions", "skip", execution_id, "pay", "--value", "[1]", "--path", "2", *node
    )
    assert status == 0, err
    options = ("--inputs", '{"n": 1}', "--result", "order=3", *node)
    status, _, err = await command("executions", "fork", execution_id, "each", *options)
    assert status == 0, err
    skip, fork = [each.operation for each in served.engine.received(OperateOnExecution)]
    assert (skip.step, skip.path, decode(skip.value)) == ("pay", (2,), [1.0])
    assert (fork.step, decode(fork.inputs)) == ("each", {"n": 1.0})
    assert {name: decode(value) for name, value in fork.results.items()} == {"order": 3.0}
    assert len(fork.id) == 26
    for wrong in (
        ("executions", "skip", execution_id, "pay", "--value", "{"),
        ("executions", "fork", execution_id, "each", "--inputs", "3"),
    ):
        status, _, err = await command(*wrong, *node)
        assert (status, err) == (2, transcribed())


async def test_cancel_and_history(served: Served, command: Command) -> None:
    execution_id = await started(served, HOLD)
    status, out, _ = await command(
        "executions", "cancel", execution_id, "--reason", "enough", "--node", served.address
    )
    assert (status, out.split()) == (0, [execution_id, "cancelled"])
    _, out, _ = await command("executions", "history", execution_id, "--node", served.address)
    assert [line.split("  ")[1] for line in out.splitlines()] == [
        kind for _, kind in served.history(execution_id)
    ]


@pytest.mark.parametrize("operation", ["cancel", "pause", "resume", "terminate", "retry"])
async def test_one_rejected_execution_does_not_block_or_hide_the_others(
    served: Served, command: Command, operation: str
) -> None:
    node = ("--node", served.address)
    first, last = [await started(served, FAIL if operation == "retry" else HOLD) for _ in range(2)]
    if operation == "resume":
        await command("executions", "pause", first, last, *node)
    status, out, err = await command("executions", operation, first, "nope", last, *node)
    assert (status, [line.split()[0] for line in out.splitlines()]) == (4, [first, last])
    assert err == transcribed("nope", 1, 3)


async def test_status_and_version(served: Served, command: Command) -> None:
    _, out, _ = await command("status", "--node", served.address)
    assert f"version\t{VERSION}" in out
    assert "raft.term\t" not in out  # shown only with --all
    _, out, _ = await command("status", "--all", "--node", served.address)
    assert "raft.term\t" in out
    status, out, _ = await command("self", "version")
    assert (status, out.startswith("thaiyyal-node ")) == (0, True)


# --- Errors -------------------------------------------------------------------------------------------------


async def test_an_unreachable_node_prints_a_one_line_error_and_a_hint(
    monkeypatch: pytest.MonkeyPatch, command: Command, number: str
) -> None:
    monkeypatch.setattr("thaiyyal._transport.connection.retry_delay_s", lambda *_: 0.0)
    status, out, err = await command("run", number, "--node", DEAD)
    assert (status, out) == (3, "")
    first, second = err.splitlines()
    assert first == transcribed(DEAD)
    assert "thaiyyal-node start" in second


@pytest.mark.parametrize(("text", "values"), [(None, []), ("nothing", [])])
async def test_an_unreadable_ca_prints_a_one_line_error(
    command: Command, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, text: str | None, values: list[str]
) -> None:
    path = tmp_path / "ca.crt"
    if text is not None:
        path.write_text(text)
    monkeypatch.setenv("THAIYYAL_CA", str(path))
    status, _, err = await command("executions", "list")
    assert status == 2
    [line] = err.splitlines()
    assert str(path) in line
    assert line == transcribed(*values)


@pytest.mark.parametrize(
    ("arguments", "values"),
    [
        (["run"], ["--id"]),
        (["run", "x.json", "--id", "w"], ["--id"]),
        (["run", "missing.json"], ["missing.json"]),
        (["run", "missing"], ["--id missing"]),
        (["run", "missing.json", "--input", "x"], ["NAME=VALUE"]),
        (["run", "missing.json", "-i", "a=1", "-i", "a=2"], []),
        (["run", "missing.json", "--node", "http://h/path"], []),
        (["executions", "list", "--node", "::::"], []),
        (["executions", "list", "--node", ","], []),
        (["kv", "set", "x", "\udcff"], ["UTF-8"]),
        (["run", "missing.json", "--priority", "11"], ["0<=x<=9"]),
        (["executions", "list", "--status", "done"], []),
        (["executions", "list", "--tag", "x"], ["NAME=VALUE"]),
        (["start", "--api", "nope"], []),
        (["start", "--slots", "0"], ["`auto`"]),
        (["executions", "show"], []),
        (["statsu"], ["status"]),
        (["executions", "list", "--lmit", "3"], ["--limit"]),
    ],
)
async def test_bad_arguments_are_exit_status_2_and_a_clear_line(
    command: Command, arguments: list[str], values: list[str]
) -> None:
    status, _, err = await command(*arguments)
    assert status == 2
    assert err == transcribed(*values)


@pytest.mark.parametrize(
    ("content", "values"),
    [
        (b'{\n  "nodes": [,]\n}', ["2:13"]),
        (b"[]", ["1:1"]),
        (b"\xff\xff\0", ["UTF-8"]),
        (b"", []),
    ],
)
async def test_an_invalid_workflow_file_prints_a_one_line_error_with_the_location(
    command: Command, tmp_path: Path, content: bytes, values: list[str]
) -> None:
    path = tmp_path / "w.json"
    path.write_bytes(content)
    status, _, err = await command("run", str(path))
    assert status == 1
    assert err == transcribed(*values)
    assert len(err.splitlines()) == 1


async def test_a_rejected_request_exits_with_4_and_lists_every_problem(
    served: Served, command: Command, number: str
) -> None:
    served.engine.fail_with = RequestInvalid(
        "the graph is wrong",
        code="workflow_invalid",
        problems=[
            NodeProblem("nodes[0]", "it is alone"),
            NodeProblem("edges[0].target", "there is no node x"),
        ],
    )
    status, _, err = await command("run", number, "--node", served.address)
    assert status == 4
    first, second = err.splitlines()[:2]
    assert first.startswith(f"Error: {number}:1:")
    assert first.endswith("nodes[0]: it is alone")
    assert second.startswith(f"  {number}:1:")
    assert second.endswith("edges[0].target: there is no node x (workflow_invalid)")
    served.engine.fail_with = StorageFull("no space left in /data")
    status, _, err = await command("run", number, "--node", served.address)
    assert (status, "no space left in /data (storage_full)" in err) == (4, True)


async def test_rejected_inputs_are_reported_in_command_line_syntax(
    served: Served, command: Command, number: str
) -> None:
    served.engine.fail_with = RequestInvalid(
        "input 'quantity' is required",
        code="inputs_invalid",
        problems=[NodeProblem("inputs.quantity", "input 'quantity' is required")],
    )
    status, _, err = await command("run", number, "--node", served.address)
    assert status == 4
    assert err.splitlines()[-1] == transcribed("--input", "quantity=VALUE")


async def test_a_hint_names_only_the_node_that_responded(served: Served, command: Command) -> None:
    node = served.address.removeprefix("http://")
    _, _, err = await command(
        "executions", "show", "nope", "--node", f"{node},{node.replace('127.0.0.1', 'localhost')}"
    )
    assert f"`THAIYYAL_NODE={node} thaiyyal-node executions list`" in err


async def test_an_unknown_execution_is_exit_status_4(served: Served, command: Command) -> None:
    for name in ("show", "watch", "history", "cancel"):
        status, _, err = await command("executions", name, "nope", "--node", served.address)
        assert (status, "not_found" in err) == (4, True)
        assert (
            f"`THAIYYAL_NODE={served.address.removeprefix('http://')} thaiyyal-node executions list`" in err
        )


async def test_overload_is_waited_out(served: Served, command: Command, number: str) -> None:
    served.engine.fail_with = Overloaded("full", limit="x", retry_after_s=0.01)
    running = asyncio.create_task(command("run", number, "--node", served.address))
    await until(lambda: served.api.counters.by_route.get(("/v1/executions", 429)))
    served.engine.fail_with = None
    assert (await running).status == 0
    assert len(served.execution_ids()) == 1


async def test_help_names_every_command_and_the_exit_statuses(command: Command) -> None:
    status, out, _ = await command("--help")
    assert status == 0
    for title, section in commands_by_section().items():
        assert f"{title}:" in out
        for name in section:
            assert f"\n  {name} " in out
            assert (await command(name, "--help")).status == 0
    assert "130" in out
    assert "_THAIYYAL_NODE_COMPLETE" in out


def test_the_help_of_every_command_fits_80_columns(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COLUMNS", "80")

    def helps(command: click.Command, parent: click.Context | None, name: str) -> Iterator[str]:
        context = click.Context(command, parent=parent, info_name=name)
        yield command.get_help(context)
        if isinstance(command, click.Group):
            for inner in command.list_commands(context):
                found = command.get_command(context, inner)
                assert found is not None
                yield from helps(found, context, inner)

    lines = [line for text in helps(commands, None, "thaiyyal-node") for line in text.splitlines()]
    assert len(lines) > 1000
    assert [line for line in lines if len(line) > 80] == []
