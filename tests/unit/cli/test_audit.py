"""Tests `thaiyyal-node audit` with a real audit log."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

import pytest

from node.api.auth.local_access import local_subject
from tests.support.nodes.api_server import Served
from tests.support.nodes.embedded_node import Tenant, embedded_node
from tests.transcripts import normalize, transcribed
from tests.unit.cli.conftest import Command


@pytest.fixture(scope="module")
def tenant(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Tenant]:
    """A private node with a short audit log, in which two tenants have set the key `x`."""
    with embedded_node(tmp_path_factory.mktemp("node") / "data") as node:
        for name in ("default", "acme"):
            assert node.cli("kv", "set", "x", "1", env={"THAIYYAL_TENANT": name}).returncode == 0
        yield node.new_tenant()


@pytest.fixture
def ca(tenant: Tenant) -> str:
    return str(tenant.node.data_dir / "security" / "ca.crt")


async def test_list_prints_one_line_per_record(served: Served, command: Command) -> None:
    listing = ("audit", "list", "--target", "x", "--node", served.address)
    [record] = json.loads((await command(*listing, "--json", "--tenant", "acme")).out)["records"]
    assert record["tenant"] == "acme"
    status, out, err = await command(*listing, "--limit", "1")
    assert status == 0
    time = datetime.fromtimestamp(record["at"] // 1000, UTC).strftime("%F %T")
    assert out.split("\t")[:6] == [
        str(record["number"]),
        time,
        local_subject(),
        "127.0.0.1",
        record["action"],
        "x",
    ]
    assert f"--cursor {record['number']}" in err


@pytest.mark.parametrize(
    ("moment", "count"),
    [
        ("19700101", 2),
        ("1970-01-01t00:00:01z", 2),
        ("2h", 2),
        ("2016-12-31T23:59:60Z", 2),
        ("29990101", 0),
        ("0s", 0),
    ],
)
async def test_since_accepts_every_time_format(
    served: Served, command: Command, moment: str, count: int
) -> None:
    _, out, err = await command(
        "audit", "list", "--json", "--target", "x", "--since", moment, "--node", served.address
    )
    assert err == ""
    assert len(json.loads(out)["records"]) == count


async def test_an_export_is_atomic_and_verifies(
    tenant: Tenant, served: Served, command: Command, tmp_path: Path, ca: str
) -> None:
    file = tmp_path / "audit.jsonl"
    status, out, _ = await command("audit", "export", str(file), "--node", served.address)
    count = file.read_text().count('"action":')
    assert (status, str(file) in out, str(count) in out.split()) == (0, True, True)
    status, out, _ = await command("audit", "verify", str(file), "--ca", ca)
    assert status == 0
    assert {str(file), "1", str(count), tenant.node.parts.links.cluster_id} <= set(re.split(r"[\s,;]", out))
    status, _, err = await command("audit", "export", str(file), "--node", served.address)
    assert (status, err) == (2, transcribed())
    status, _, err = await command("audit", "export", "x", "--execution", "none", "--node", served.address)
    assert (status, Path("x").exists()) == (4, False)


async def test_verify_names_the_first_record_that_is_wrong(
    served: Served, command: Command, tmp_path: Path, ca: str
) -> None:
    file = tmp_path / "audit.jsonl"
    await command("audit", "export", str(file), "--node", served.address)
    line = next(n for n, text in enumerate(file.read_text().splitlines(), 1) if '"tenant":"acme"' in text)
    file.write_bytes(file.read_bytes().replace(b'"tenant":"acme"', b'"tenant":"else"'))
    status, _, err = await command("audit", "verify", str(file), "--ca", ca)
    assert status == 1
    assert {str(line - 1), str(line)} <= set(re.findall(r"\d+", err.replace(str(file), "")))
    status, out, _ = await command("audit", "verify", str(file), "--ca", ca, "--json")
    assert status == 1
    assert {"sound": False, "line": line, "record": line - 1}.items() <= json.loads(out).items()


async def test_verify_needs_a_certificate_or_reports_the_skipped_checks(
    served: Served, command: Command, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    file = tmp_path / "audit.jsonl"
    await command("audit", "export", str(file), "--node", served.address)
    status, _, err = await command("audit", "verify", str(file))
    assert (status, "--ca" in err) == (2, True)
    status, _, err = await command("audit", "verify", str(file), "--ca", str(file))
    assert (status, err) == (2, transcribed())
    status, out, _ = await command("audit", "verify", str(file), "--chain-only")
    assert (status, re.sub(r"\d+", "N", normalize(out))) == (0, transcribed())


@pytest.mark.parametrize("moment", ["yesterday", "2026-13-01", "-5"])
async def test_an_invalid_time_is_rejected_with_examples(command: Command, moment: str) -> None:
    status, _, err = await command("audit", "list", f"--since={moment}")
    assert (status, "2026-12-17" in err) == (2, True)
