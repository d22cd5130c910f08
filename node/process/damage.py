"""Recognizes errors that mean damaged files, and describes the commands that repair the node."""

from __future__ import annotations

import sqlite3
from pathlib import Path
from typing import Final

from node.coordinator.state.store.sqlite import StoreCorrupt, is_corruption, replacement_advice
from node.identity.identity import IdentityDamaged
from node.process.advice import rejoin_commands
from node.process.bootstrap import LogLost
from node.process.settings import NodeSettings
from raft.errors import JournalDamaged, LogWentBack, NodeIdDamaged, SnapshotDamaged

_DAMAGE: Final = (
    IdentityDamaged,
    JournalDamaged,
    LogLost,
    LogWentBack,
    NodeIdDamaged,
    SnapshotDamaged,
    StoreCorrupt,
)


def repair_advice(error: BaseException, settings: NodeSettings, directory: Path | None = None) -> str:
    """Return the steps that repair the node, or "" if damaged files have not caused the error.

    `settings` are those of the node, and `directory` is the folder of the failed partition.
    """
    damage, data_dir = _find_damage(error), settings.data_dir.absolute()
    if damage is None or isinstance(damage.__cause__, PermissionError):
        return ""
    if isinstance(damage, StoreCorrupt) and damage.path.name != "live.db":
        return replacement_advice(damage.path.absolute())
    if isinstance(damage, IdentityDamaged) and damage.replaceable is not None:
        return replacement_advice(damage.replaceable.absolute())
    return _name_files(damage, (directory or data_dir).absolute()) + _replace_node(data_dir, settings)


def _find_damage(error: BaseException | None) -> BaseException | None:
    """Return the outermost error about damaged files among this error and its causes."""
    if error is None or isinstance(error, _DAMAGE) or is_corruption(error):
        return error
    causes = error.exceptions if isinstance(error, BaseExceptionGroup) else (error.__cause__,)
    return next(filter(None, map(_find_damage, causes)), None)


def _name_files(damage: BaseException, directory: Path) -> str:
    """Name the damaged files for errors from code that does not know their paths."""
    if isinstance(damage, LogWentBack):
        journal = directory / "raft" / "journal"
        return f"The log ends too early in {max(journal.glob('*.seg'), default=journal)}.\n"
    if isinstance(damage, SnapshotDamaged):
        return f"The snapshots are in {directory / 'raft' / 'snapshots'}.\n"
    if isinstance(damage, sqlite3.Error):
        return f"One of these files is damaged: {', '.join(sorted(map(str, directory.glob('*.db'))))}.\n"
    return ""


def _replace_node(data_dir: Path, settings: NodeSettings) -> str:
    command, node_id = settings.command, _node_id(data_dir)
    # The old node is removed last, so that the new one takes over its vote and the set of voters does not shrink.
    rejoin = _steps(
        "To repair this node, stop it, and let it join as a new node, which copies the data from the others. "
        "Run the first and the last command on a healthy node:",
        *rejoin_commands(command, data_dir, node_id),
        command.subcommand("cluster", "remove", node_id),
    )
    if settings.cluster.role != "voter":
        return rejoin
    return f"{rejoin}\n" + _steps(
        "If there is no other voter, restore a backup instead, and start the node on the new directory:",
        command.subcommand("cluster", "restore", "BACKUP", "--data-dir", f"{data_dir}.restored"),
    )


def _node_id(data_dir: Path) -> str:
    """Return the node's ID, or a placeholder if its files are damaged too."""
    for path in (data_dir / "node_id", data_dir / "raft" / "node_id"):
        try:
            text = path.read_text().strip()
        except OSError, ValueError:
            continue
        if 0 < len(text) <= 64 and text.isprintable():
            return text
    return "OLD_NODE_ID"


def _steps(text: str, *commands: str) -> str:
    return "\n    ".join((text, *commands))
