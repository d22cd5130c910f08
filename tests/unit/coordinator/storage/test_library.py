"""Tests the check of the SQLite library, and the code for old versions of it."""

import sqlite3
from contextlib import closing

import pytest

from node.coordinator.state.store.sqlite import SqliteUnsupported, check_library, open_database
from node.coordinator.state.store.vacuum import rebuild
from node.process.failures import FailureRemedy, remedy_for

SCHEMA = """CREATE TABLE notes (id INTEGER PRIMARY KEY, text TEXT UNIQUE);
CREATE TABLE copies (text TEXT PRIMARY KEY) WITHOUT ROWID;
CREATE TRIGGER copy AFTER INSERT ON notes BEGIN INSERT INTO copies VALUES (new.text); END;
CREATE INDEX by_length ON notes (length(text))"""


def test_a_library_older_than_3_26_is_refused_without_a_restart(monkeypatch):
    monkeypatch.setattr(sqlite3, "sqlite_version_info", (3, 26, 0))
    check_library()
    monkeypatch.setattr(sqlite3, "sqlite_version_info", (3, 25, 3))
    with pytest.raises(SqliteUnsupported) as raised:
        check_library()
    assert remedy_for(raised.value) is FailureRemedy.SETTINGS


def test_a_file_is_rebuilt_without_vacuum_into(tmp_path, monkeypatch):
    monkeypatch.setattr(sqlite3, "sqlite_version_info", (3, 26, 0))
    with closing(open_database(path := tmp_path / "a b?.db", SCHEMA, version=3)) as connection:
        connection.execute("PRAGMA secure_delete=OFF")
        connection.execute("INSERT INTO notes VALUES (4, 'erased'), (9, 'retained')")
        connection.executescript("DELETE FROM notes WHERE id = 4; DELETE FROM copies WHERE text = 'erased'")
        before = sorted(connection.iterdump())
        rebuild(connection, path, lambda: False)
        assert sorted(connection.iterdump()) == before
        pragmas = ("integrity_check", "journal_mode", "auto_vacuum", "user_version")
        assert [connection.execute(f"PRAGMA {each}").fetchone()[0] for each in pragmas] == ["ok", "wal", 2, 3]
        assert not [each for each in tmp_path.iterdir() if b"erased" in each.read_bytes()]
