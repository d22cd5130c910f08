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
    """A file of SQLite on the machine that runs the step.

    Attributes:
        path: Of the file, from `/`. An admin has to allow its folder.
        mode: `read` never writes; `create` makes the file if there is none.
        timeout_s: How long to wait while another program has locked the file.
        keys_table: Where writes leave their keys. It is made at the first one.
        keys_days: For how long a repeated write is recognised.
    """

    path: str
    mode: Literal["read", "write", "create"] = "write"
    timeout_s: float = 10
    keys_table: str = "thaiyyal_keys"
    keys_days: int = 30

    async def open(self) -> None:
        if not os.path.isabs(self.path):
            text = f"{self.path!r} is no whole path, such as /srv/shop/shop.db"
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
                text += "; it has to be on this machine, and open to the user of steps (behind walls: by --wall-write "
                text += 'and a rule). The mode "create" makes it'
            raise ConnectionFailed(text, field="path", retryable=kind == sqlite3.SQLITE_BUSY) from error
        return session
