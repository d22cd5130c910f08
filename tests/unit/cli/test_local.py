"""Tests the commands that need no node: `validate` and `run --local`."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path

import pytest

from tests.transcripts import Transcribed, transcribed
from tests.unit.cli.conftest import Command

EXAMPLES = Path(__file__).parents[3] / "examples"

BROKEN = """{
  "nodes": [
    {"id": "a", "type": "number", "data": {"value": 1}},
    {"id": "b", "type": "nummber", "data": {}}
  ],
  "edges": [
    {"source": "a", "target": "b"},
    {"source": "a", "target": "nowhere"}
  ]
}
"""


async def test_every_problem_has_its_line_and_column(command: Command, tmp_path: Path) -> None:
    path = tmp_path / "broken.json"
    path.write_text(BROKEN)
    status, out, err = await command("validate", str(path))
    assert status == 1
    assert out == transcribed(path, ":4:25", "nodes[1].type", "nummber", "number")
    assert f"{path}:8:" in out
    assert "nowhere" in out
    assert "2 problems in 1 of 1 files" in err


async def test_validate_has_json_output(command: Command, tmp_path: Path) -> None:
    path = tmp_path / "broken.json"
    path.write_text(BROKEN)
    status, out, _ = await command("validate", str(path), "--json")
    report = json.loads(out)
    assert (status, report["valid"]) == (1, False)
    assert {problem["line"] for problem in report["problems"]} == {4, 8}


@pytest.mark.parametrize(
    ("content", "words"),
    [
        (
            '{"nodes": [{"id": "a", "type": "number", "data": {"value": "x"}}]}',
            transcribed("failed to unmarshal data for node a"),
        ),
        ('{"nodes": [{"id": 3}]}', transcribed("nodes[0].id: failed to unmarshal node")),
        (
            '{"nodes": [{"id": "a", "type": "number", "data": {"value": 1}}],'
            ' "edges": [{"source": "a", "target": "a"}]}',
            transcribed(),
        ),
    ],
)
async def test_a_workflow_that_a_start_would_reject_is_invalid(
    command: Command, tmp_path: Path, content: str, words: Transcribed
) -> None:
    path = tmp_path / "w.json"
    path.write_text(content)
    status, out, _ = await command("validate", str(path))
    assert status == 1
    assert out == words


async def test_the_examples_are_valid(command: Command) -> None:
    files = sorted(str(path) for path in EXAMPLES.glob("*.json") if path.name != "clients.json")
    status, out, _ = await command(
        "validate", *files, "--load", "examples.thumbnails", "--load", "examples.digest"
    )
    assert status == 0, out
    assert out.count(": valid, ") == len(files) > 1


async def test_a_local_run_prints_the_result_of_the_example(command: Command) -> None:
    status, out, _ = await command("run", "--local", str(EXAMPLES / "order.json"), "--json")
    execution = json.loads(out)
    assert (status, execution["status"]) == (0, "completed")
    assert execution["final_output"]["values"][0] == 566.1


async def test_a_local_run_takes_inputs(command: Command) -> None:
    arguments = ("-i", "discount_from=1000", "--json")
    _, out, _ = await command("run", "--local", str(EXAMPLES / "order.json"), *arguments)
    assert json.loads(out)["node_results"]["full_price"] == 629


async def test_missing_inputs_are_reported_in_command_line_syntax(command: Command, tmp_path: Path) -> None:
    path = tmp_path / "w.json"
    inputs = {name: {"type": "number", "required": True} for name in ("quantity", "two words")}
    path.write_text(json.dumps({"language": 2, "inputs": inputs, "nodes": []}))
    status, _, err = await command("run", "--local", str(path))
    assert status == 1
    assert err == transcribed("quantity")
    assert err.splitlines()[-1] == "Add --input quantity=VALUE --input 'two words'=VALUE"


async def test_a_local_run_that_fails_is_exit_status_1(command: Command, tmp_path: Path) -> None:
    path = tmp_path / "w.json"
    path.write_text('{"nodes": [{"id": "a", "type": "zz", "data": {}}]}')
    status, out, err = await command("run", "--local", str(path))
    assert status == 1
    assert "error executing node a: no executor registered for type: zz" in out
    assert "--load MODULE" in err


async def test_a_local_loop_ends_when_one_concurrent_item_fails(command: Command, tmp_path: Path) -> None:
    path = tmp_path / "w.json"
    nodes = [
        {"id": "each", "type": "for_each", "data": {"items": "{{ range(1, 20) }}"}},
        {"id": "share", "type": "expression", "data": {"expression": "100 / (item - 12)"}},
    ]
    edges = [{"source": "each", "sourceHandle": "item", "target": "share"}]
    path.write_text(json.dumps({"language": 2, "nodes": nodes, "edges": edges}))
    async with asyncio.timeout(30):
        status, out, _ = await command("run", "--local", str(path))
    assert status == 1
    assert "share[11]: 12" in out


async def test_a_local_run_of_an_unparsable_workflow_prints_a_one_line_error(
    command: Command, tmp_path: Path
) -> None:
    path = tmp_path / "w.json"
    path.write_text('{"nodes": [{"id": "a", "type": "number", "data": {"value": "x"}}]}')
    status, _, err = await command("run", "--local", str(path))
    assert status == 1
    assert err.startswith(f"Error: {path}:1:60: nodes[0].data.value: failed to unmarshal data for node a")


async def test_a_custom_step_type_runs_locally(command: Command, tmp_path: Path) -> None:
    picture = json.loads((EXAMPLES / "inputs" / "thumbnails.json").read_text())["picture"]
    path = tmp_path / "w.json"
    step = {"id": "a", "type": "resize_picture", "data": {"picture": picture, "width": 32}}
    path.write_text(json.dumps({"nodes": [step]}))
    status, out, err = await command("run", "--local", str(path), "--load", "examples.thumbnails", "--json")
    assert status == 0, err
    assert json.loads(out)["final_output"]["height"] == 24


async def test_individual_inputs_override_an_inputs_file(command: Command, tmp_path: Path) -> None:
    path = tmp_path / "inputs.json"
    path.write_text('{"discount_from": 1000, "discount": 0.5}')
    order = ("run", "--local", str(EXAMPLES / "order.json"), "--json")
    _, out, _ = await command(*order, "-i", f"@{path}")
    assert json.loads(out)["node_results"]["full_price"] == 629
    _, out, _ = await command(*order, "-i", "discount_from=1", "-i", f"@{path}")
    assert json.loads(out)["node_results"]["discounted"] == 314.5
    path.write_text("[1]")
    status, _, err = await command(*order, "-i", f"@{path}")
    assert status == 1
    assert err == transcribed(path, ":1:1")


async def test_a_string_input_may_look_like_a_number(command: Command, tmp_path: Path) -> None:
    path = tmp_path / "w.json"
    step = {"id": "a", "type": "set", "data": {"values": {"ids": "{{ [inputs.order, inputs.more] }}"}}}
    inputs = {"order": {"type": "string"}, "more": {"type": "string"}, "note": {}}
    path.write_text(json.dumps({"language": 2, "inputs": inputs, "nodes": [step]}))
    status, out, err = await command(
        "run", "--local", str(path), "-i", "order=4711", "-i", 'more="1"', "--json"
    )
    assert status == 0, err
    assert json.loads(out)["final_output"] == {"ids": ["4711", "1"]}


async def test_an_unimportable_module_prints_a_one_line_error(command: Command) -> None:
    status, _, err = await command("run", "--local", str(EXAMPLES / "order.json"), "--load", "no.such.module")
    assert status == 2
    assert err == transcribed("no.such.module")
