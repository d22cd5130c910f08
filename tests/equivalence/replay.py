"""Applies recorded logs with the code of one checkout, and reports the results of each batch.

This file runs as a script with that checkout on `PYTHONPATH`. It therefore imports nothing from `tests`, and as little
as possible from `node`. It identifies tables by name and values by their encoding, so both can move between modules.
"""

from __future__ import annotations

import gc
import hashlib
import inspect
import sqlite3
import sys
import tempfile
import zlib
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any, Final

from msgspec import Struct, msgpack
from msgspec.structs import asdict

from node.coordinator.run.apply import apply
from node.features import schema

Changes = dict[str, tuple[list[Any], list[Any]]]
"""The rows to write and the keys to delete, by table name."""


class Entry(Struct, array_like=True):
    """One batch, with the changes that the test made to the state outside `apply` since the previous batch."""

    batch: bytes
    attributes: dict[str, bytes]  # encoded attributes of `State`, such as `level`
    rows: Changes
    checksum: int = 0  # of the effects that the test saw


class Log(Struct):
    """The batches that a test applied to one state."""

    test: str
    entries: list[Entry]


def read_log(path: str | Path) -> Log:
    return msgpack.decode(zlib.decompress(Path(path).read_bytes()), type=Log)


def _encode_program(program: Any) -> bytes:
    """Represent a `Program`, the only part of the effects that msgpack cannot encode, by the hash of its plan."""
    return program.plan.hash


encode: Final = msgpack.Encoder(enc_hook=_encode_program).encode


def checksum_of(effects: Any) -> int:
    """Return a checksum that shows whether a replay follows the same path as the recorded test."""
    return zlib.crc32(encode([effects.answers, effects.touched]))


def changes_between(old: dict[Any, Any], new: dict[Any, Any]) -> tuple[list[Any], list[Any]]:
    """Return the rows to write and the keys to delete. Both arguments map key columns to the other columns."""
    written = [(*key, *row) for key, row in new.items() if old.get(key) != row]
    return written, [key for key in old if key not in new]


def execution_rows(state: Any) -> dict[Any, Any]:
    return {(x.number,): (encode(x),) for x in state.executions.values()}


class Database:
    """A `live.db` from which states are loaded. Only the store knows how to build a state from rows."""

    def __init__(self, path: Path) -> None:
        from node.coordinator.state.store.live import LiveStore  # most logs need no store

        takes_schema = "schema" in inspect.signature(LiveStore).parameters  # depends on the checkout
        options: dict[str, Any] = {"schema": schema()} if takes_schema else {"tables": schema().tables}
        self._store = LiveStore(path, **options)
        self._connection = sqlite3.connect(path)
        self._connection.execute("PRAGMA synchronous = OFF")
        self._statements = {table.name: (table.put, table.delete) for table in schema().tables}
        self._statements["executions"] = (
            "REPLACE INTO executions VALUES (?, ?)",
            "DELETE FROM executions WHERE number = ?",
        )
        self._used: set[str] = set()

    def write(self, changes: list[Changes]) -> None:
        with self._connection:
            for each in changes:
                for name, (rows, keys) in each.items():
                    put, delete = self._statements[name]
                    self._connection.executemany(delete, keys)
                    self._connection.executemany(put, rows)
                    self._used.add(name)

    def load(self, previous: Any) -> Any:
        """Return a state with the stored rows, and with the attributes of `previous`."""
        meta = previous.now, previous.accepted, encode(previous.limits)
        with self._connection:
            self._connection.execute("REPLACE INTO meta VALUES (1, 1, 1, ?, ?, ?)", meta)
        state = self._store.load()[0]
        state.level = previous.level
        return state

    def clear(self) -> None:
        with self._connection:
            while self._used:
                self._connection.execute(f"DELETE FROM {self._used.pop()}")

    def close(self) -> None:
        self._connection.close()
        self._store.close()


class Replayer:
    """Applies logs one after another. With `restart_every`, it reloads the state after that many batches."""

    def __init__(self, folder: Path, restart_every: int = 0) -> None:
        self._folder = folder
        self._restart_every = restart_every
        self._database: Database | None = None
        self.as_recorded = 0  # batches of the current log that had the effects that the test saw

    def results(self, log: Log) -> Iterator[dict[str, Any]]:
        """Yield the non-empty results of each batch by name. An exception is a result too, and ends the log."""
        self.as_recorded = 0
        if self._database is not None:
            self._database.clear()
        try:
            yield from self._apply(log)
        except Exception as error:
            yield {"exception": repr(error)}

    def _apply(self, log: Log) -> Iterator[dict[str, Any]]:
        state, tables = schema().state(), schema().tables
        executions: dict[Any, Any] = {}
        unwritten: list[Changes] = []
        is_loaded = False
        for number, entry in enumerate(log.entries, start=1):
            for name, value in entry.attributes.items():
                kind = type(state.limits) if name == "limits" else Any
                setattr(state, name, msgpack.decode(value, type=kind))
            must_load = entry.rows or (self._restart_every and number % self._restart_every == 0)
            if must_load or is_loaded:  # a loaded state reads some tables from disk
                self._database = self._database or Database(self._folder / "live.db")
                self._database.write([*unwritten, entry.rows])
                unwritten = []
                if must_load:
                    state, is_loaded = self._database.load(state), True
                    executions = execution_rows(state)

            batch: Any = schema().decode(entry.batch)
            effects = apply(state, batch)
            self.as_recorded += checksum_of(effects) == entry.checksum

            changes = {table.name: taken for table in tables if (taken := table.take(state)) != ([], [])}
            before, executions = executions, execution_rows(state)
            changes["executions"] = changes_between(before, executions)
            unwritten.append(changes)
            yield {
                **{f"effects.{name}": value for name, value in asdict(effects).items() if value},
                **{
                    f"state.{name}": getattr(state, name) for name in ("now", "accepted", "limits", "changed")
                },
                **{f"tables.{name}": {"put": put, "deleted": keys} for name, (put, keys) in changes.items()},
            }
            state.changed.clear()

    def close(self) -> None:
        if self._database is not None:
            self._database.close()


def summarize(replayer: Replayer, log: Log) -> dict[str, Any]:
    """Return a digest of the results of each batch, and statistics about the log."""
    digests, results = [], {}
    for results in replayer.results(log):
        digests.append(hashlib.sha1(encode(sorted(results.items())), usedforsecurity=False).digest()[:8])
    return {
        "test": log.test,
        "digests": digests,
        "as_recorded": replayer.as_recorded,
        "exception": results.get("exception"),
        "tags": [tags_of(entry) for entry in log.entries[: len(digests)]],
    }


def tags_of(entry: Entry) -> list[int]:
    """Return the tags of the commands in an entry."""
    _tag, _now, _chance, _token, commands, *_ = msgpack.decode(entry.batch)
    return [command[0] for command in commands]


def describe(replayer: Replayer, log: Log, index: int) -> dict[str, Any]:
    """Return each result of one batch, both encoded and with the names of its fields."""
    results = next(each for at, each in enumerate(replayer.results(log)) if at == index)
    return {name: (encode(value), _with_names(value)) for name, value in results.items()}


def _with_names(value: Any) -> Any:
    if isinstance(value, Struct):
        value = asdict(value)
    if isinstance(value, dict):
        return {str(key): _with_names(each) for key, each in value.items()}
    return [_with_names(each) for each in value] if isinstance(value, list | tuple) else value


def main() -> None:
    """Read (path, batch index) pairs from stdin. Describe that batch, or summarize the log if the index is None."""
    restart_every, requests = msgpack.decode(sys.stdin.buffer.read())
    schema()
    gc.freeze()
    with tempfile.TemporaryDirectory() as folder, closing(Replayer(Path(folder), restart_every)) as replayer:
        responses = [
            summarize(replayer, read_log(path))
            if index is None
            else describe(replayer, read_log(path), index)
            for path, index in requests
        ]
    sys.stdout.buffer.write(encode(responses))


if __name__ == "__main__":
    main()
