"""Tests `thaiyyal-node dead-letters` with real dead letters."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest

from node.coordinator.state.executions.deadletters import number_of
from node.features.dead_letters.queries import ChangeDeadLetter, ChangeDeadLetterChunk, ListDeadLetters
from node.features.dead_letters.views import DeadLetterFilter
from node.language.codec import decode
from tests.support.nodes.api_server import Served
from tests.support.samples.dead_letters import ERROR_CODE, add_dead_letters, dead_letter_ids, shop, shop_loop
from tests.transcripts import transcribed
from tests.unit.cli.conftest import Command
from tests.waiting import until


async def test_list_prints_one_line_each_and_the_command_for_the_next_page(
    served: Served, command: Command
) -> None:
    ids = add_dead_letters(served.tenant, 3, shop_loop())
    status, out, err = await command("dead-letters", "list", "--limit", "2", "--node", served.address)
    assert status == 0
    lines = [line.split("\t") for line in out.splitlines()]
    assert [line[0] for line in lines] == [ids[2], ids[1]]
    assert lines[0][2:6] == ["default", "shop", "pay[2]", "1"]
    assert lines[0][-2:] == [ERROR_CODE, transcribed()]
    assert f"dead-letters list --limit 2 --node {served.address} --cursor {ids[1]}\n" in err


async def test_filters_go_to_the_node(served: Served, command: Command) -> None:
    await command(
        "dead-letters", "list", "--queue", "q", "--group", "f", "--older-than", "2h", "--kind", "pause",
        "--node", served.address,
    )  # fmt: skip
    [found] = [each.filter for each in served.engine.received(ListDeadLetters)]
    assert (found.queue, found.fingerprint, found.kind) == ("q", "f", "pause")
    assert found.before is not None


async def test_an_empty_dead_letter_queue_is_reported(served: Served, command: Command) -> None:
    for name in ("list", "groups"):
        status, out, err = await command("dead-letters", name, "--node", served.address)
        assert (status, out) == (0, "")
        assert err == transcribed()


async def test_groups_and_show(served: Served, command: Command) -> None:
    branching = shop(type="condition", data={"condition": "6 / (input.n - 3) > 1"})
    branching["nodes"].append({"id": "ship", "type": "number", "data": {"value": 1}})
    branching["edges"].append({"source": "pay", "sourceHandle": "true", "target": "ship"})
    ids = add_dead_letters(served.tenant, 1, branching)
    letter = served.tenant.request("GET", f"/v1/dead-letters/{ids[0]}")
    _, out, _ = await command("dead-letters", "groups", "--node", served.address)
    assert out.split("\t")[:2] == ["1", letter["fingerprint"]]
    status, out, err = await command("dead-letters", "show", ids[0], "--node", served.address)
    assert status == 0
    assert "{code}: {message}".format(**letter["error"]) in out
    assert re.search(r'order +{"n": 3}', out)
    assert letter["value_refused_because"] in out
    assert f"redrive {ids[0]}" in err
    _, out, _ = await command("dead-letters", "show", ids[0], "--json", "--node", served.address)
    assert json.loads(out)["id"] == ids[0]


async def test_redrive_accepts_several_ids_or_an_edited_input(
    served: Served, command: Command, tmp_path: Path
) -> None:
    ids = add_dead_letters(served.tenant, 4)
    status, out, _ = await command("dead-letters", "redrive", ids[0], ids[1], "--node", served.address)
    assert status == 0
    assert [line.split()[0] for line in out.splitlines()] == [ids[0], ids[1]]
    await command("dead-letters", "redrive", ids[2], "--input", '{"n": 4}', "--node", served.address)
    file = tmp_path / "input.json"
    file.write_text("[5]")
    await command("dead-letters", "redrive", ids[3], "--input", f"@{file}", "--node", served.address)
    values = [each.value and decode(each.value) for each in served.engine.received(ChangeDeadLetter)]
    assert values == [None, None, {"n": 4}, [5]]


async def test_each_rejected_id_is_reported(served: Served, command: Command) -> None:
    ids = add_dead_letters(served.tenant, 1)
    status, out, err = await command("dead-letters", "delete", ids[0], "dl-999999", "--node", served.address)
    assert status == 4
    assert out.startswith(ids[0])
    assert "dl-999999: " in err
    assert err == transcribed("1", "2")


@pytest.mark.parametrize(
    "arguments",
    [
        ("redrive",),
        ("delete", "dl-1", "--queue", "q"),
        ("delete", "dl-1", "--all"),
        ("redrive", "--input", "1"),
        ("redrive", "dl-1", "dl-2", "--input", "1"),
        ("redrive", "dl-1", "--input", "{"),
        ("delete", "--up-to", "dl-3"),
        ("list", "--older-than", "soon"),
        ("delete", "--queue", "default"),  # no terminal for the confirmation
    ],
)
async def test_invalid_or_ambiguous_arguments_are_rejected(
    served: Served, command: Command, arguments: tuple[str, ...], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("os.isatty", lambda descriptor: False)
    add_dead_letters(served.tenant, 2)
    status, _, _ = await command("dead-letters", *arguments, "--node", served.address)
    assert status == 2
    assert len(dead_letter_ids(served.tenant)) == 2


async def test_bulk_actions_support_a_dry_run(served: Served, command: Command) -> None:
    ids = add_dead_letters(served.tenant, 2)
    where = ("--node", served.address)
    _, out, _ = await command("dead-letters", "delete", "--queue", "default", "--dry-run", *where)
    assert out.splitlines()[0].replace(ids[1], "NEWEST") == transcribed(2, "NEWEST")
    assert len(dead_letter_ids(served.tenant)) == 2
    status, out, _ = await command("dead-letters", "redrive", "--queue", "default", "--yes", *where)
    assert (status, out) == (0, transcribed("2"))
    [change] = served.engine.received(ChangeDeadLetterChunk)
    assert (change.action, change.filter) == (
        "redrive",
        DeadLetterFilter(queue="default", up_to=number_of(ids[-1])),
    )
    await until(lambda: len(dead_letter_ids(served.tenant)) == 2, what="both steps to fail again")
    newest = dead_letter_ids(served.tenant)[-1]
    for count, up_to in ((2, newest), (0, "dl-0")):
        _, out, _ = await command("dead-letters", "delete", "--all", "--yes", "--json", *where)
        assert json.loads(out) == {"matched": count, "done": count, "up_to": up_to}


async def test_resolve_and_export(served: Served, command: Command) -> None:
    ids = add_dead_letters(served.tenant, 2)
    status, out, err = await command("dead-letters", "export", "--inputs", "--json", "--node", served.address)
    assert status == 0
    assert [json.loads(line)["inputs"] for line in out.splitlines()] == [{"order": {"n": 3}}] * 2
    assert err == transcribed("2")
    status, out, _ = await command(
        "dead-letters", "resolve", ids[0], "--value", "7", "--node", served.address
    )
    assert status == 0
    assert out.startswith(ids[0])
