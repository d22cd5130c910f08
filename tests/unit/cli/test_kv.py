"""Tests `thaiyyal-node kv` against the real key-value store."""

from __future__ import annotations

import json
import re

from tests.support.nodes.api_server import Served
from tests.transcripts import transcribed
from tests.unit.cli.conftest import Command


async def test_values_are_set_shown_listed_and_deleted(served: Served, command: Command) -> None:
    status, _, err = await command("kv", "set", "flags/a", '{"new": true}', "--node", served.address)
    revision = served.tenant.request("GET", "/v1/kv/flags%2Fa")["revision"]
    assert (status, err.replace(str(revision), "REVISION")) == (0, transcribed("flags/a", "REVISION"))
    await command("kv", "set", "flags/b", "no json", "--node", served.address)
    _, out, _ = await command("kv", "show", "flags/a", "--node", served.address)
    assert json.loads(out) == {"new": True}
    _, out, err = await command("kv", "list", "flags/", "--limit", "1", "--node", served.address)
    assert out.split("\t")[0] == "flags/a"
    assert f"kv list flags/ --limit 1 --node {served.address} --cursor flags/a\n" in err
    await command("kv", "set", "--node", served.address, "--", "-a", "1")
    await command("kv", "set", "--node", served.address, "--", "-b", "1")
    _, _, err = await command("kv", "list", "--limit", "1", "--node", served.address, "--", "-")
    assert f"kv list --limit 1 --node {served.address} --cursor -a -- -\n" in err
    status, _, err = await command(
        "kv", "set", "flags/a", "1", "--if-revision", str(revision + 1), "--node", served.address
    )
    assert status != 0
    assert {str(revision), "conflict"} <= set(re.findall(r"\w+", err))
    assert (await command("kv", "delete", "flags/a", "--node", served.address))[0] == 0
    status, _, err = await command("kv", "show", "flags/a", "--node", served.address)
    assert status != 0
    assert "not_found" in err


async def test_delete_prints_the_key_as_json(served: Served, command: Command) -> None:
    await command("kv", "set", "flag", "1", "--node", served.address)
    _, out, _ = await command("kv", "delete", "flag", "--json", "--node", served.address)
    assert json.loads(out) == {"deleted": "flag"}
