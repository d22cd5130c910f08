"""The connection to an SQLite file on the node's machine."""

from __future__ import annotations

import os
import sqlite3
from typing import Final, Literal

from thaiyyal import Connection, ConnectionFailed
from thaiyyal_kit.sql.sessions import Pool
from thaiyyal_kit.sql.writing import Writer
from thaiyyal_sqlite.dialect import SQLITE
from thaiyyal_sqlite.session import Session

sessions_max: Final = 4  # The number of read-only sessions.

_MODES: Final = {"read": "ro", "write": "rw", "create": "rwc"}


class Sqlite(Connection):
    """An SQLite database file on the machine that runs the step.

    Attributes:
        path: The absolute path of the file. An admin must allow its folder.
        mode: `read` is read-only, `write` also writes, and `create` also creates the file if it is missing.
        timeout_s: How many seconds to wait while another program has locked the file.
        keys_table: The table that stores idempotency keys. It is created on the first write.
        keys_days: How many days idempotency keys are retained to detect a repeated write.
    """

    path: str
    mode: Literal["read", "write", "create"] = "write"
    timeout_s: float = 10
    keys_table: str = "thaiyyal_keys"
    keys_days: int = 30

    async def open(self) -> None:
        if not os.path.isabs(self.path):
            text = f"{self.path!r} is not an absolute path, such as /srv/shop/shop.db"
            raise ConnectionFailed(text, field="path", retryable=False)
        self.pool = Pool(SQLITE, lambda: self._connect(only_reads=True), sessions_max)
        # SQLite allows one writer, so a second session would only poll for the lock.
        self._writing = Pool(SQLITE, lambda: self._connect(only_reads=False), 1)
        self.writer = Writer(self._writing, self.keys_table, self.keys_days)
        await self.pool.open()

    async def close(self) -> None:
        await self.pool.close()
        await self._writing.close()

    async def test(self) -> str:
        (row,) = await self.pool.ask("select count(*) as n from sqlite_master where type = 'table'")
        return f"SQLite {sqlite3.sqlite_version}, {row['n']} table{'s' * (row['n'] != 1)}"

    async def _connect(self, *, only_reads: bool) -> Session:
        session = Session(await self.reach_path(self.path), only_reads=only_reads)
        try:
            await session.open(_MODES[self.mode], self.timeout_s)
        except sqlite3.Error as error:
            kind, text = error.sqlite_errorcode & 0xFF, f"{self.path}: {error}"
            if kind == sqlite3.SQLITE_CANTOPEN:
                text += "; it must be on this machine, and accessible to steps (in the sandbox, with --sandbox-write "
                text += 'and a policy). The mode "create" creates it'
            raise ConnectionFailed(text, field="path", retryable=kind == sqlite3.SQLITE_BUSY) from error
        return session
