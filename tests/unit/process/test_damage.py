"""Tests that each error about damaged data names the file and the commands that repair the node."""

from __future__ import annotations

import sqlite3
import subprocess
from pathlib import Path

import pytest

from node.coordinator.state.store.sqlite import StoreCorrupt, StoreDamaged, naming_damage
from node.identity.identity import IdentityDamaged
from node.process.bootstrap import LogLost
from node.process.damage import repair_advice
from node.process.failures import PeerFailed
from node.process.settings import NodeSettings
from raft.errors import JournalDamaged, LogWentBack, NodeIdDamaged, SnapshotDamaged, StorageFull


@pytest.fixture
def settings(tmp_path: Path) -> NodeSettings:
    data = tmp_path / "my data"
    (data / "raft" / "journal").mkdir(parents=True)
    for name in ("live.db", "history.db", "history.db-wal", "raft/journal/1.seg", "raft/journal/2.seg"):
        (data / name).touch()
    (data / "node_id").write_text("abc123\n")
    return NodeSettings(data_dir=data)


def advice_for(error: Exception, settings: NodeSettings) -> str:
    """Return the advice for an error that a component raised in a task group."""
    failure = PeerFailed("the node is stopping")
    failure.__cause__ = ExceptionGroup("tasks", [ValueError(), error])
    return repair_advice(failure, settings)


def commands_in(advice: str) -> list[str]:
    return [line.strip() for line in advice.splitlines() if line.startswith("    ")]


@pytest.mark.parametrize(
    "error",
    [JournalDamaged(""), LogWentBack(""), SnapshotDamaged(""), NodeIdDamaged(""), LogLost(""), IdentityDamaged(""),
     StoreCorrupt(Path("live.db"), ""), sqlite3.DatabaseError()],
    ids=lambda error: type(error).__name__,
)  # fmt: skip
def test_a_node_with_damaged_state_joins_again_before_it_is_removed(
    error: Exception, settings: NodeSettings
) -> None:
    data = settings.data_dir
    assert commands_in(advice_for(error, settings)) == [
        "thaiyyal-node cluster tokens create",
        f"mv '{data}' '{data}.abc123'",
        "thaiyyal-node start --join HOST:7411 --token TOKEN",
        "thaiyyal-node cluster remove abc123",
        f"thaiyyal-node cluster restore BACKUP --data-dir '{data}.restored'",
    ]


def test_the_advice_names_the_file_if_the_error_does_not(settings: NodeSettings) -> None:
    assert f"{settings.data_dir}/raft/journal/2.seg" in advice_for(LogWentBack(""), settings)
    assert f"{settings.data_dir}/live.db" in advice_for(sqlite3.DatabaseError(), settings)


def test_a_file_that_other_voters_can_replace_is_only_moved_away(settings: NodeSettings) -> None:
    data = settings.data_dir
    [command] = commands_in(advice_for(StoreCorrupt(data / "history.db", ""), settings))
    subprocess.run(["/bin/sh", "-c", command], check=True)
    assert sorted(each.name for each in Path(f"{data}.damaged").iterdir()) == ["history.db", "history.db-wal"]
    assert (data / "live.db").exists()


@pytest.mark.parametrize(
    "error", [StorageFull(""), sqlite3.OperationalError(), StoreDamaged("a newer format")]
)
def test_intact_data_is_never_discarded(error: Exception, settings: NodeSettings) -> None:
    assert advice_for(error, settings) == ""


def test_sqlite_errors_get_the_name_of_the_file(tmp_path: Path) -> None:
    path = tmp_path / "live.db"
    path.write_bytes(b"\xa5" * 8192)
    connection = sqlite3.connect(path)
    with pytest.raises(StoreCorrupt, match=str(path)), naming_damage(path):
        connection.execute("SELECT * FROM sqlite_master")
    connection.close()
