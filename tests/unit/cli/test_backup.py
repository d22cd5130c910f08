"""Tests the file handling and safety checks of `backup`, `restore` and `cluster recover --single`."""

from __future__ import annotations

import json
import sys
from io import StringIO
from pathlib import Path

import pytest

import node.features.backup.recovery
from node.errors import Unavailable
from node.features.backup.recovery import RecoverRefused, RecoveryReport
from tests.support.nodes.api_server import FAIL, HOLD, Served
from tests.support.nodes.embedded_node import embedded_node
from tests.transcripts import transcribed
from tests.unit.cli.conftest import Command


async def test_a_corrupt_backup_leaves_no_file(served: Served, command: Command, tmp_path: Path) -> None:
    served.admin.backup_parts = [b"not a backup"]
    target = tmp_path / "copy"
    status, _, err = await command("cluster", "backup", str(target), "--node", served.address)
    assert status == 5
    assert err.startswith("Error: ")
    assert [path.name for path in tmp_path.iterdir() if "copy" in path.name] == []


async def test_an_interrupted_backup_leaves_the_old_file_unchanged(
    served: Served, command: Command, tmp_path: Path
) -> None:
    target = tmp_path / "copy"
    target.write_bytes(b"old")
    served.admin.backup_parts = [b"head", Unavailable("gone")]
    status, _, err = await command("cluster", "backup", str(target), "--force", "--node", served.address)
    assert (status, served.address in err) == (3, True)
    assert target.read_bytes() == b"old"
    assert not (tmp_path / "copy.part").exists()


async def test_overwriting_a_file_requires_force(served: Served, command: Command, tmp_path: Path) -> None:
    target = tmp_path / "copy"
    target.write_bytes(b"old")
    status, _, err = await command("cluster", "backup", str(target), "--node", served.address)
    assert (status, "--force" in err) == (2, True)
    assert served.admin.calls == []


async def test_a_missing_directory_prints_a_one_line_error(
    served: Served, command: Command, tmp_path: Path
) -> None:
    status, _, err = await command(
        "cluster", "backup", str(tmp_path / "no" / "copy"), "--node", served.address
    )
    assert (status, "No such file or directory" in err) == (1, True)


async def test_a_valid_backup_is_written_completely_and_described(command: Command, tmp_path: Path) -> None:
    target = tmp_path / "copy"
    with embedded_node(tmp_path / "data") as private:
        private.request("POST", "/v1/workflows", {"id": "w", "workflow": FAIL})
        for start in [{"workflow": HOLD}] * 3 + [{"workflow_id": "w", "wait_s": 60}] * 2:
            private.request("POST", "/v1/executions", start)
        status, out, err = await command("cluster", "backup", str(target), "--node", private.address)
    assert status == 0, err
    assert target.stat().st_mode & 0o777 == 0o600
    assert out.rpartition(": ")[2] == transcribed(3, 2, 1)
    assert f"thaiyyal-node cluster restore {target}" in err
    status, out, _ = await command("cluster", "restore", str(target), "--dry-run", "--json")
    assert (status, json.loads(out)["executions_ended"]) == (0, 2)


async def test_restore_rejects_an_invalid_backup_and_writes_nothing(command: Command, tmp_path: Path) -> None:
    (tmp_path / "copy").write_bytes(b"nothing of the kind")
    status, _, err = await command(
        "cluster", "restore", str(tmp_path / "copy"), "--data-dir", str(tmp_path / "new")
    )
    assert status == 5
    assert err.startswith("Error: ")
    assert not (tmp_path / "new").exists()
    status, _, err = await command("cluster", "restore", str(tmp_path / "copy"))
    assert (status, "--data-dir" in err) == (2, True)


@pytest.fixture
def recovered(monkeypatch: pytest.MonkeyPatch) -> list[Path]:
    """Mock the recovery, which has its own tests, and collect the directories that it is called with."""
    done: list[Path] = []
    report = RecoveryReport(
        node_id="n1", term=4, last_index=90, last_term=4, last_applied_at=0.0, other_voters=("n2", "n3"),
        learners=(), executions_live=5, writes_in_doubt=1,
    )  # fmt: skip

    def recover(data_dir: Path, keep_tokens: bool) -> RecoveryReport:
        assert not keep_tokens
        done.append(data_dir)
        return report

    monkeypatch.setattr(node.features.backup.recovery, "inspect_voter", lambda data_dir, keep_tokens: report)
    monkeypatch.setattr(node.features.backup.recovery, "recover_single", recover)
    return done


async def test_recover_shows_the_possible_data_loss_and_requires_typed_confirmation(
    command: Command, tmp_path: Path, recovered: list[Path], monkeypatch: pytest.MonkeyPatch
) -> None:
    arguments = ("cluster", "recover", "--single", "--data-dir", str(tmp_path))
    monkeypatch.setattr("os.isatty", lambda descriptor: True)
    for word in ("y", "", "RECOVER"):
        monkeypatch.setattr(sys, "stdin", StringIO(f"{word}\n"))
        status, out, err = await command(*arguments)
        assert (status, err) == (1, transcribed())
        assert out == transcribed("n2", "n3")
    assert recovered == []
    monkeypatch.setattr(sys, "stdin", StringIO("recover\n"))
    status, _, err = await command(*arguments)
    assert (status, recovered) == (0, [tmp_path])
    assert f"thaiyyal-node start --data-dir {tmp_path}" in err


async def test_recover_without_a_terminal_needs_yes(
    command: Command, tmp_path: Path, recovered: list[Path], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("os.isatty", lambda descriptor: False)
    status, _, err = await command("cluster", "recover", "--single", "--data-dir", str(tmp_path))
    assert (status, "--yes" in err, recovered) == (2, True, [])
    status, out, _ = await command(
        "cluster", "recover", "--single", "--data-dir", str(tmp_path), "--yes", "--json"
    )
    assert (status, json.loads(out)) == (0, {"recovered": str(tmp_path), "old_keys": None})
    assert recovered == [tmp_path]
    assert (await command("cluster", "recover", "--data-dir", str(tmp_path), "--yes")).status == 2


async def test_a_refused_recovery_prints_a_one_line_error(
    command: Command, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(data_dir: Path, keep_tokens: bool) -> RecoveryReport:
        raise RecoverRefused(f"{data_dir} is no voter's")

    monkeypatch.setattr(node.features.backup.recovery, "inspect_voter", refuse)
    status, _, err = await command("cluster", "recover", "--single", "--data-dir", str(tmp_path), "--yes")
    assert (status, err) == (5, f"Error: {tmp_path} is no voter's\n")
