"""Tests reading JSON and YAML workflows, inputs, signal payloads and other values from files."""

from __future__ import annotations

import io
import json
import re
from pathlib import Path
from typing import Any

import pytest

from node.api.shared.queries import SendSignal
from node.features.executions.control.queries import OperateOnExecution
from node.language.codec import decode
from tests.features.executions.control.test_signals import started, then_signal
from tests.support.nodes.api_server import DEAD, Served
from tests.support.rigs.releases_rig import workflow_returning
from tests.support.samples.dead_letters import shop
from tests.transcripts import transcribed
from tests.unit.cli.conftest import Command

YAML = """language: 1  # one step
workflow_id: w
inputs:
  order: {type: string}
nodes:
  - {id: a, type: number, data: {value: 5}}
"""
CSV = "name,amount\nÄnne,3\n"


@pytest.fixture
def command(command: Command, monkeypatch: pytest.MonkeyPatch) -> Command:
    """Prevent commands without `--node` from reaching a developer's node on the default port."""
    monkeypatch.setenv("THAIYYAL_NODE", DEAD)
    return command


@pytest.fixture
def workflow(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> str:
    monkeypatch.chdir(tmp_path)
    Path("w.yaml").write_text(YAML)
    return "w.yaml"


def inputs_of(served: Served) -> Any:
    return decode(served.engine.requests[-1].inputs or b"")


async def test_a_workflow_in_yaml_is_run_registered_and_validated(
    served: Served, command: Command, workflow: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = ("--node", served.address)
    status, out, _ = await command("run", workflow, *node)
    assert (status, "result    5" in out) == (0, True)
    assert json.loads(served.engine.requests[-1].workflow or b"")["nodes"][0]["data"] == {"value": 5}
    assert (await command("workflows", "register", workflow, *node)).out == transcribed("1")
    assert (await command("validate", workflow)).out == transcribed("w.yaml", "1")
    assert "result    5" in (await command("run", workflow, "--local")).out
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(YAML.encode())))
    assert (await command("run", "-", *node)).status == 0


async def test_without_a_usable_file_name_register_uses_the_workflow_id_or_requires_one(
    served: Served, command: Command, workflow: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = ("--node", served.address)
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(YAML.encode())))
    assert (await command("workflows", "register", "-", *node)).out == transcribed("1")
    assert (await command("workflows", "list", *node)).out.split("\t")[-1] == "\n"  # no name
    Path("請求書.json").write_text('{"nodes": []}')
    status, _, err = await command("workflows", "register", "請求書.json", *node)
    assert (status, "Add --id ID" in err) == (4, True)


async def test_register_uses_the_file_name_and_refuses_a_file_with_another_id(
    served: Served, command: Command, workflow: str
) -> None:
    for name in ("order.json", "order-v2.json"):
        Path(name).write_text(json.dumps(workflow_returning(1, workflow_id="order")))
    for arguments, id in [
        (["order-v2.json"], None),
        (["order.json", "--name", "Big Order"], None),
        (["order.json"], "order"),
        (["order-v2.json", "--id", "other"], "other"),
    ]:
        status, out, err = await command("workflows", "register", *arguments, "--node", served.address)
        assert (status, out.split()[:1], "--id order " in err) == ((0, [id], False) if id else (4, [], True))


async def test_a_problem_in_a_yaml_workflow_has_its_line_number(command: Command, workflow: str) -> None:
    Path(workflow).write_text(
        YAML + "  - id: b\n    type: nmuber\n    data: {zip: 10115}\nedges: [{source: a, target: x}]\n"
    )
    status, out, _ = await command("validate", workflow)
    assert status == 1
    assert "w.yaml:8:11: nodes[1].type: " in out
    assert "w.yaml:10:29: edges[0].target: " in out
    Path(workflow).write_text(Path(workflow).read_text().replace("10115", "01067"))
    for name in ("validate", "run"):
        status, out, err = await command(name, workflow)
        assert (status, bool(re.search(r"w.yaml:9:17: 01067 .* add quotes", out + err))) == (1, True)


async def test_invalid_yaml_prints_a_one_line_error_with_the_location(
    command: Command, workflow: str
) -> None:
    Path(workflow).write_text("nodes:\n\t- id: a\n")
    status, _, err = await command("run", workflow)
    assert (status, err.splitlines()) == (
        1,
        [transcribed("w.yaml:2:1")],
    )


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
async def test_an_input_file_is_parsed_as_json_or_else_read_as_text(
    served: Served, command: Command, workflow: str, encoding: str
) -> None:
    Path("sales.csv").write_bytes(CSV.replace("\n", "\r\n").encode(encoding))
    Path("limit").write_bytes("3\n".encode(encoding))
    Path("rates.json").write_bytes('{"a": 1}'.encode(encoding))
    Path("rates.yaml").write_bytes("a: 1\n".encode(encoding))
    arguments = [
        "csv=@sales.csv",
        "limit=@limit",
        "json=@rates.json",
        "yaml=@rates.yaml",
        "at=@@x",
        "order=@limit",
    ]
    status, _, _ = await command(
        "run", workflow, *(part for pair in arguments for part in ("-i", pair)), "--node", served.address
    )
    assert status == 0
    assert inputs_of(served) == {
        "csv": CSV, "limit": 3.0, "json": {"a": 1.0}, "yaml": {"a": 1.0}, "at": "@x", "order": "3\n",
    }  # fmt: skip


async def test_a_file_that_is_not_unicode_is_refused(served: Served, command: Command, workflow: str) -> None:
    Path("sales.csv").write_bytes("name\nข้าว".encode("cp874"))
    status, _, err = await command("run", workflow, "-i", "csv=@sales.csv", "--node", served.address)
    assert (status, err) == (1, transcribed("sales.csv", "line 2", "UTF-8"))


async def test_an_input_comes_from_standard_input(
    served: Served, command: Command, workflow: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(CSV.encode())))
    assert (await command("run", workflow, "-i", "csv=@-", "--node", served.address)).status == 0
    assert inputs_of(served) == {"csv": CSV}


async def test_standard_input_can_be_used_only_once(
    command: Command, workflow: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    for arguments in (["run", workflow, "-i", "a=@-", "-i", "b=@-"], ["run", "-", "-i", "a=@-"]):
        monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(CSV.encode())))
        status, _, err = await command(*arguments)
        assert (status, err) == (2, transcribed())


@pytest.mark.parametrize(
    ("argument", "content", "values"),
    [
        ("x=@missing.csv", None, ['missing.csv']),
        ("x=@", None, []),
        ("x=@f.csv", b"\xc4nne\0", ['f.csv', '1', 'UTF-8', '0xc4']),
        ("x=@f.csv", b"\xc4\x81\xff", ['f.csv', '1', 'UTF-8', '0xff']),
        ("x=@f.json", b'{"a": }', ['f.json:1:7']),
        ("x=@f.csv", b"x" * (10 * 1024 * 1024 + 1), ['f.csv', '10485760']),
        ("@f.json", b"[1]", ['f.json:1:1']),
    ],
)  # fmt: skip
async def test_a_file_that_cannot_be_an_input_is_named_with_the_reason(
    command: Command, workflow: str, argument: str, content: bytes | None, values: list[str]
) -> None:
    if content is not None:
        Path(argument.partition("@")[2]).write_bytes(content)
    status, _, err = await command("run", workflow, "-i", argument)
    assert status in (1, 2)
    assert err == transcribed(*values)


async def test_a_string_input_of_a_registered_workflow_stays_a_string(
    served: Served, command: Command, workflow: str
) -> None:
    node = ("--node", served.address)
    await command("workflows", "register", workflow, *node)
    for typed in ("order=4711", 'order="4711"'):
        assert (await command("run", "--id", "w", "-i", typed, "-i", "n=4711", *node)).status == 0
        assert inputs_of(served) == {"order": "4711", "n": 4711.0}


async def test_values_of_signals_skips_and_forks_come_from_files_too(
    served: Served, command: Command, workflow: str
) -> None:
    node = ("--node", served.address)
    Path("order.json").write_text('{"n": 1}')
    Path("sales.csv").write_text(CSV)
    execution_id = await started(
        served, then_signal(shop(type="wait_signal", data={"name": "paid"}, policy={}), "go")
    )
    for payload in ("@order.json", "@sales.csv", '{"n": 2}'):
        assert (
            await command("executions", "signal", execution_id, "go", "--payload", payload, *node)
        ).status == 0
    assert [decode(each.payload) for each in served.engine.received(SendSignal)] == [
        {"n": 1.0},
        CSV,
        {"n": 2.0},
    ]
    assert (
        await command("executions", "signal", execution_id, "go", "--payload", "no json", *node)
    ).status == 2
    assert (
        await command("executions", "skip", execution_id, "pay", "--value", "@order.json", *node)
    ).status == 0
    await command(
        "executions",
        "fork",
        execution_id,
        "pay",
        "--inputs",
        "@order.json",
        "--result",
        "order=@sales.csv",
        *node,
    )
    skip, fork = [each.operation for each in served.engine.received(OperateOnExecution)]
    assert decode(skip.value) == decode(fork.inputs) == {"n": 1.0}
    assert decode(fork.results["order"]) == CSV


@pytest.mark.parametrize("text", ["@sales.csv", "NaN", "12e4567", pytest.param("[" * 20_000, id="deep")])
async def test_a_value_that_is_neither_json_nor_a_file_is_a_string(
    served: Served, command: Command, workflow: str, text: str
) -> None:
    node = ("--node", served.address)
    assert (await command("kv", "set", "sales", text, *node)).status == 0
    assert json.loads((await command("kv", "show", "sales", *node)).out) == text
    if not text.startswith("@"):
        assert (await command("run", workflow, "-i", f"x={text}", *node)).status == 0
        assert inputs_of(served) == {"x": text}


async def test_an_out_of_range_number_prints_a_one_line_error(command: Command, workflow: str) -> None:
    Path("big.json").write_text('{"nodes": [{"id": "a", "type": "number", "data": {"value": 1e999}}]}')
    status, _, err = await command("run", "big.json")
    assert (status, "maximum of 1.8e308" in err) == (1, True)
    status, _, err = await command("executions", "signal", "e", "go", "--payload", "1e999")
    assert (status, err) == (2, transcribed("1e999"))
