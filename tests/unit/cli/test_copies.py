"""`backup`, `restore`, `recover --single`: what reaches the disk when, and what is refused."""

from __future__ import annotations

import json
import sys
from io import StringIO
from pathlib import Path

import pytest

import node.features.backup.format
import node.features.backup.recovery
import node.features.backup.restore  # before any test puts something else in place of what it imports
from node.errors import Unavailable
from node.features.backup.recovery import RecoverRefused, Report
from tests.api_server import Served
from tests.unit.cli.conftest import Command


async def test_a_backup_that_is_not_sound_leaves_no_file_behind(
    served: Served, command: Command, tmp_path: Path
) -> None:
    target = tmp_path / "copy"
    status, _, err = await command("backup", str(target), "--node", served.address)
    assert status == 5
    assert err.startswith("Error: ")
    assert [path.name for path in tmp_path.iterdir() if "copy" in path.name] == []


async def test_a_backup_that_breaks_off_leaves_the_old_file_as_it_was(
    served: Served, command: Command, tmp_path: Path
) -> None:
    target = tmp_path / "copy"
    target.write_bytes(b"old")
    served.cluster.backup_parts = [b"head", Unavailable("gone")]
    status, _, err = await command("backup", str(target), "--force", "--node", served.address)
    assert (status, "broke off its answer" in err) == (3, True)
    assert target.read_bytes() == b"old"
    assert not (tmp_path / "copy.part").exists()


async def test_a_file_is_replaced_by_force_only(served: Served, command: Command, tmp_path: Path) -> None:
    target = tmp_path / "copy"
    target.write_bytes(b"old")
    status, _, err = await command("backup", str(target), "--node", served.address)
    assert (status, "--force" in err) == (2, True)
    assert served.cluster.calls == []


async def test_a_directory_that_is_not_there_is_one_line(
    served: Served, command: Command, tmp_path: Path
) -> None:
    status, _, err = await command("backup", str(tmp_path / "no" / "copy"), "--node", served.address)
    assert (status, "No such file or directory" in err) == (1, True)


async def test_a_sound_backup_appears_whole_and_is_described(
    served: Served, command: Command, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    verified: list[tuple[str, bytes]] = []

    def verify(file: Path) -> node.features.backup.format.Summary:
        verified.append((file.name, file.read_bytes()))
        header = node.features.backup.format.Header(
            created_at=1_800_000_000.0, cluster_time=1.0, applied_index=77, applied_term=2, software="0.1.0",
            live_format=1, history_format=1,
        )  # fmt: skip
        rows = {"live.executions": 3, "history.executions": 40, "live.workflows": 2}
        return node.features.backup.format.Summary(header=header, rows=rows, size=4008, digest="d" * 64)

    monkeypatch.setattr(node.features.backup.format, "verify_backup", verify)
    monkeypatch.setattr(node.features.backup.restore, "check_backup", lambda file, keys: verify(file))
    target = tmp_path / "copy"
    status, out, err = await command("backup", str(target), "--node", served.address)
    assert status == 0, err
    whole = b"head" + b"body" * 1000 + b"tail"
    assert verified == [("copy.part", whole)]
    assert target.read_bytes() == whole
    assert target.stat().st_mode & 0o777 == 0o600
    assert (
        "3.9 KiB, of 2027-01-15 08:00:00 UTC at entry 77: 3 live and 40 ended executions, 2 workflows" in out
    )
    assert f"thaiyyal-node restore {target}" in err
    _, out, _ = await command("restore", str(target), "--check", "--json")
    assert json.loads(out)["executions_ended"] == 40


async def test_restore_refuses_what_is_no_backup_and_writes_nothing(command: Command, tmp_path: Path) -> None:
    (tmp_path / "copy").write_bytes(b"nothing of the kind")
    status, _, err = await command("restore", str(tmp_path / "copy"), "--data-dir", str(tmp_path / "new"))
    assert status == 5
    assert err.startswith("Error: ")
    assert not (tmp_path / "new").exists()
    status, _, err = await command("restore", str(tmp_path / "copy"))
    assert (status, "--data-dir" in err) == (2, True)


@pytest.fixture
def recovered(monkeypatch: pytest.MonkeyPatch) -> list[Path]:
    """Directories that were recovered; the log itself is tested where it is."""
    done: list[Path] = []
    report = Report(
        node_id="n1", term=4, last_index=90, last_term=4, last_applied_at=0.0, other_voters=("n2", "n3"),
        learners=(), executions_live=5, writes_in_doubt=1,
    )  # fmt: skip

    def recover(data_dir: Path) -> Report:
        done.append(data_dir)
        return report

    monkeypatch.setattr(node.features.backup.recovery, "inspect_voter", lambda data_dir: report)
    monkeypatch.setattr(node.features.backup.recovery, "recover_single", recover)
    return done


async def test_recover_shows_what_may_be_lost_and_goes_on_after_the_typed_word_only(
    command: Command, tmp_path: Path, recovered: list[Path], monkeypatch: pytest.MonkeyPatch
) -> None:
    arguments = ("recover", "--single", "--data-dir", str(tmp_path))
    monkeypatch.setattr("os.isatty", lambda descriptor: True)
    for word in ("y", "", "RECOVER"):
        monkeypatch.setattr(sys, "stdin", StringIO(f"{word}\n"))
        status, out, err = await command(*arguments)
        assert (status, "nothing was changed" in err) == (1, True)
        assert "may be lost: what the voters n2, n3 acknowledged" in out
    assert recovered == []
    monkeypatch.setattr(sys, "stdin", StringIO("recover\n"))
    status, _, err = await command(*arguments)
    assert (status, recovered) == (0, [tmp_path])
    assert f"thaiyyal-node start --data-dir {tmp_path}" in err


async def test_recover_without_a_terminal_needs_yes(
    command: Command, tmp_path: Path, recovered: list[Path], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("os.isatty", lambda descriptor: False)
    status, _, err = await command("recover", "--single", "--data-dir", str(tmp_path))
    assert (status, "add --yes" in err, recovered) == (2, True, [])
    assert (await command("recover", "--single", "--data-dir", str(tmp_path), "--yes")).status == 0
    assert recovered == [tmp_path]
    assert (await command("recover", "--data-dir", str(tmp_path), "--yes")).status == 2


async def test_what_recovery_refuses_is_one_line(
    command: Command, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(data_dir: Path) -> Report:
        raise RecoverRefused(f"{data_dir} is no voter's")

    monkeypatch.setattr(node.features.backup.recovery, "inspect_voter", refuse)
    status, _, err = await command("recover", "--single", "--data-dir", str(tmp_path), "--yes")
    assert (status, err) == (5, f"Error: {tmp_path} is no voter's\n")
