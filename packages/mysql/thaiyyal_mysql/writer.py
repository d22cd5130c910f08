"""Handles the writes that MySQL accepts although it should not, or that it cannot roll back."""

from __future__ import annotations

import hashlib
import re
import time
from contextlib import suppress
from typing import Final

from thaiyyal import StepFailed
from thaiyyal_kit.sql.sessions import Lost, Refused, Session
from thaiyyal_kit.sql.writing import Plan, Writer, Written

engines_age_s_max: Final = 60.0

_INCOMPLETE_ROLLBACK: Final = 1196
_NON_TRANSACTIONAL: Final = """
select lower(table_name) as name, if(table_schema = database(), '', lower(table_schema)) as other_schema
from information_schema.tables
where table_schema not in ('information_schema', 'mysql', 'performance_schema', 'sys')
    and engine in (select engine from information_schema.engines where transactions = 'NO') limit 10000
"""


class MysqlWriter(Writer):
    """Reports a failed write as `outcome_unknown` if a part of it may remain, as in a MyISAM table.

    A write that may use such a table first commits a start marker to the table of keys. A later attempt that finds
    the marker but no result does not run again, even if the first attempt was lost with its worker.
    """

    # Each pair is a table and its schema. The schema is empty for the connection's own database.
    _non_transactional: frozenset[tuple[str, str]] = frozenset()
    _refresh_at = 0.0

    async def _claim(self, session: Session, plan: Plan, key: str) -> bool:
        # An administrator's account may write to a demoted server, where the write would be lost.
        check = self._pool.call("select @@global.read_only as read_only")
        await session.run([check])
        if check.answer.rows[0]["read_only"] not in (0, "OFF"):
            raise Refused("the server is read-only: connect to the primary", "read_only")
        if time.monotonic() >= self._refresh_at:
            tables = self._pool.call(_NON_TRANSACTIONAL)
            await session.run([tables])
            self._non_transactional = frozenset(
                (row["name"], row["other_schema"]) for row in tables.answer.rows
            )
            self._refresh_at = time.monotonic() + engines_age_s_max
        was_started = False
        if self._may_use_non_transactional(plan):
            was_started = not await super()._claim(session, plan, _start_marker(key))
            await session.run([self._pool.call("commit")])
        is_first = await super()._claim(session, plan, key)
        if is_first and was_started:
            raise _in_doubt("an earlier attempt started this write and did not finish it")
        return is_first

    async def _commit(self, session: Session, plan: Plan, key: str) -> Written:
        try:
            return await super()._commit(session, plan, key)
        except StepFailed as error:
            if await self._may_remain(session, plan, key, error):
                raise _in_doubt(error.message) from error
            if self._may_use_non_transactional(plan):  # Nothing remains, so another attempt may run.
                forget = self._pool.call(
                    f"delete from {self._table} where id = %(id)s", id=_start_marker(key)
                )
                with suppress(Refused, Lost):
                    await session.run([forget])
            raise

    async def _may_remain(self, session: Session, plan: Plan, key: str, error: StepFailed) -> bool:
        """Ask the server whether the rollback is complete, or judge by the SQL if the session is unusable."""
        if isinstance(error, Refused):
            # After a deadlock, the server has already rolled back, and the warning belongs to the failed statement.
            before, after = self._pool.call("show warnings"), self._pool.call("show warnings")
            committed = self._pool.call(
                f"select 1 from {self._table} where id = %(id)s and result is null", id=key
            )
            try:
                await session.run([before, self._pool.call("rollback"), after, committed])
            except Refused, Lost:
                session.is_spent = True
            else:
                codes = {row["Code"] for row in before.answer.rows + after.answer.rows}
                return _INCOMPLETE_ROLLBACK in codes or bool(committed.answer.rows)
        return self._may_use_non_transactional(plan)

    def _may_use_non_transactional(self, plan: Plan) -> bool:
        """Return whether the SQL names a table without transactions, or calls a procedure while one exists."""
        if any(statement.words[0] == "call" for statement, _ in plan):
            return bool(self._non_transactional)
        sql = " ".join(text for statement, _ in plan for text in statement.texts).lower()

        def is_named(name: str) -> bool:
            return name in sql and bool(re.search(rf"(?<![\w$]){re.escape(name)}(?![\w$])", sql))

        return any(
            is_named(table) and (not schema or is_named(schema)) for table, schema in self._non_transactional
        )


def _start_marker(key: str) -> str:
    return hashlib.sha256(f"started {key}".encode()).hexdigest()


def _in_doubt(reason: str) -> StepFailed:
    return StepFailed(
        f"{reason}. A part of the write may remain, because it uses a table without transactions, such as MyISAM, "
        "or a procedure that commits. A retry does not run it again. Check the database, and then resolve the step "
        "or start a new execution",
        code="outcome_unknown",
        retryable=False,
    )
