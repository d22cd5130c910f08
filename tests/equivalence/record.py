"""A pytest plugin that records the batches that tests pass to `apply`, with one log file for each state.

    pytest -p tests.equivalence.record --record-logs FOLDER FILES

A log includes the rows that the state was loaded from, and the rows and attributes that the test set directly. It
cannot include mocks, or direct changes to indexes and key rows. Nodes in other processes are not recorded.
"""

from __future__ import annotations

import hashlib
import os
import sys
import threading
import zlib
from pathlib import Path
from typing import Any, Final

import pytest

from node.coordinator.run.apply import apply
from node.coordinator.state.state import State
from node.coordinator.state.store.live import LiveStore
from node.coordinator.state.tables import Table
from node.features import schema
from tests.equivalence.replay import Changes, Entry, Log, changes_between, checksum_of, encode, execution_rows

# The whole state is encoded twice for each batch, so a log ends when it reaches one of these limits.
BATCHES_MAX: Final = 1500
ROWS_MAX: Final = 500

OPEN_LOGS_MAX: Final = 64
"""Beyond this number, the least recently used log is saved. If its state is used again, it starts a new log."""


def _attributes(state: State) -> dict[str, bytes]:
    return {name: encode(getattr(state, name)) for name in ("level", "limits", "now", "accepted")}


def _rows(state: State) -> dict[str, dict[Any, Any]]:
    """Return the rows in memory by table and key, without affecting the next flush."""
    found = {"executions": execution_rows(state)}
    for table in schema().tables:
        if isinstance(table, Table):
            if (table.at or table.name in state.more) and (rows := table.of(state)):
                found[table.name] = {
                    key if table.keys > 1 else (key,): table.pack(row) for key, row in rows.items()
                }
        elif table.name != "level":
            found[table.name] = {row[:1]: row[1:] for row in table.take(state)[0]}
    return found


class OpenLog:
    """The log of one state, with a copy of the state that reveals changes between batches."""

    def __init__(self, state: State, stored: Changes) -> None:
        self.log = Log(os.environ.get("PYTEST_CURRENT_TEST", "").rpartition(" ")[0], [])
        self._state = state
        self._stored = stored
        self._attributes: dict[str, bytes] = {}
        self._rows = _rows(state if stored else schema().state())

    def apply(self, batch: Any, *args: Any, **kwargs: Any) -> Any:
        state = self._state
        is_full = len(self.log.entries) >= BATCHES_MAX or sum(map(len, self._rows.values())) > ROWS_MAX
        # Time travel has commands of its own, which never enter a log.
        if is_full or any(type(command) not in schema().commands for command in batch.commands):
            return apply(state, batch, *args, **kwargs)
        attributes = dict(sorted(_attributes(state).items() - self._attributes.items()))
        entry = Entry(encode(batch), attributes, self._outside_changes())
        effects = apply(state, batch, *args, **kwargs)
        entry.checksum = checksum_of(effects)
        self.log.entries.append(entry)
        self._attributes, self._rows = _attributes(state), _rows(state)
        return effects

    def _outside_changes(self) -> Changes:
        changes, self._stored = self._stored, {}
        rows = _rows(self._state)
        for name in rows | self._rows:
            old, new = self._rows.get(name, {}), rows.get(name, {})
            if old != new:
                changes[name] = changes_between({} if name in changes else old, new)
        return changes

    def save(self, folder: Path) -> None:
        """Name the file after its entries, so that replicas with identical logs share it."""
        if self.log.entries:
            name = hashlib.sha256(encode(self.log.entries)).hexdigest()[:16]
            (folder / f"{name}.log").write_bytes(zlib.compress(encode(self.log)))


class Recorder:
    """Intercepts `apply` and `LiveStore.load` until it is closed."""

    def __init__(self, folder: Path) -> None:
        folder.mkdir(parents=True, exist_ok=True)
        self._folder = folder
        self._logs: dict[State, OpenLog] = {}
        self._lock = threading.Lock()  # embedded nodes have their own threads
        self._patches = pytest.MonkeyPatch()
        load = LiveStore.load

        def recorded_load(store: LiveStore) -> tuple[State, int, int]:
            state, index, term = load(store)
            stored: Changes = {
                table.name: (rows, [])
                for table in store._stored.values()
                if table.name != "meta" and (rows := store._connection.execute(table.select).fetchall())
            }
            self._log_of(state, stored)
            return state, index, term

        def recorded_apply(state: State, *args: Any, **kwargs: Any) -> Any:
            return self._log_of(state, {}).apply(*args, **kwargs)

        self._patches.setattr(LiveStore, "load", recorded_load)
        for name, module in list(sys.modules.items()):
            if name != __name__ and getattr(module, "__dict__", {}).get("apply") is apply:
                self._patches.setattr(module, "apply", recorded_apply)

    def _log_of(self, state: State, stored: Changes) -> OpenLog:
        with self._lock:
            log = self._logs[state] = self._logs.pop(state, None) or OpenLog(state, stored)
            if len(self._logs) > OPEN_LOGS_MAX:
                self._logs.pop(next(iter(self._logs))).save(self._folder)
            return log

    def close(self) -> None:
        self._patches.undo()
        for log in self._logs.values():
            log.save(self._folder)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--record-logs", type=Path, metavar="FOLDER", help="record the batches that tests apply")


def pytest_configure(config: pytest.Config) -> None:
    if folder := config.getoption("--record-logs"):
        config.add_cleanup(Recorder(folder.resolve()).close)
