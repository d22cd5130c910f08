"""Runs transactions exactly once. Each one inserts its idempotency key first, and commits it with its result.

A second attempt blocks at that insert until the first ends. It then either finds the result or claims the key.
"""

from __future__ import annotations

import asyncio
import random
import time
from collections import ChainMap
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any, Final, TypedDict, cast

from thaiyyal import StepContext, StepFailed
from thaiyyal_kit.bounds import invalid, too_large
from thaiyyal_kit.effects import no_effect
from thaiyyal_kit.keys import kept_s, key_of, not_begun, unanswered
from thaiyyal_kit.sockets import writing
from thaiyyal_kit.sql.sessions import Answer, Call, Full, Lost, Pool, Refused, Row, Session
from thaiyyal_kit.sql.statements import Dialect, Statement, read
from thaiyyal_kit.values import packed, unpacked

tries_max: Final = 4  # Applies to transactions that the database aborts because of a conflict.
calls_max: Final = 100_000  # The limit for statements multiplied by rows.
sweep_keys_max: Final = 2000
sweep_every_writes: Final = 500  # Lower than `sweep_keys_max`, so that cleanup outpaces writes.
sweep_every_s: Final = 3600.0

Plan = list[tuple[Statement, Sequence[Mapping[str, Any]]]]


class Written(TypedDict):
    """The result of a write.

    Attributes:
        count: The number of rows that were inserted, updated or deleted.
        counts: The number of affected rows for each statement.
        rows: The rows of the last statement that returned any, for example with RETURNING.
        last_id: The ID that the last INSERT generated (MySQL and SQLite only).
    """

    count: int
    counts: list[int]
    rows: list[dict[str, Any]]
    last_id: int | None


class _CommitLost(Lost):
    """The transaction may have been committed."""


class Writer:
    def __init__(self, pool: Pool, keys_table: str, keys_days: int) -> None:
        self._pool, self._dialect = pool, pool.dialect
        self._table = pool.dialect.table(keys_table)
        self._kept_s = kept_s(keys_days)
        self._sweep_at = 0.0
        self._writes = 0

    async def execute(
        self, sql: str, parameters: Row | None, rows: list[Row] | None, ctx: StepContext
    ) -> Written:
        plan, key = _plan(self._dialect, sql, parameters or {}, rows), key_of(ctx)
        try:
            return await self._persist(plan, key)
        except _CommitLost:
            try:
                return await self._persist(plan, key)
            except StepFailed as error:
                raise unanswered(error.message) from error
        except StepFailed as error:
            if error.code != "outcome_unknown":
                no_effect(error)  # The transaction was rolled back.
            raise

    async def _persist(self, plan: Plan, key: str) -> Written:
        tries = 0
        while True:
            is_first = False
            try:
                async with self._pool.session() as session:
                    is_first = await self._claim(session, plan, key)
                    return await (
                        self._commit(session, plan, key) if is_first else self._first_result(session, key)
                    )
            except (Refused, Lost) as error:
                tries += 1
                # The pool has dropped a read-only session, and the next one may reach the new primary.
                may_have_failed_over = error.code == "read_only" and tries == 1
                if (error.code != "conflict" and not may_have_failed_over) or tries == tries_max:
                    if is_first:
                        raise
                    raise not_begun(error) from error
            await asyncio.sleep(random.uniform(0, 0.02 * 2**tries))  # noqa: S311

    async def _commit(self, session: Session, plan: Plan, key: str) -> Written:
        call = self._pool.call
        session.is_spent = any(statement.may_last for statement, _ in plan)
        written = await _run(session, plan, "return less, or write in parts")
        keep = f"update {self._table} set result = %(result)s where id = %(id)s"
        restore = map(call, self._dialect.restore if session.is_spent else ())
        commit, save = call("commit"), self._key_call(keep, id=key, result=packed(written))
        try:
            await session.run([*restore, save, commit, *map(call, self._dialect.tidy)])
        except Refused:
            if not commit.answer.calls:
                raise
            session.is_spent = True  # The write is committed, and only the reset of the session has failed.
        except Lost as error:
            raise _CommitLost("at the commit") from error
        return written

    def _key_call(self, sql: str, /, **values: Any) -> Call:
        """Prepare a statement for the table of keys, which has no JSON column."""
        return replace(self._pool.call(sql, **values), may_take_json=False)

    async def _claim(self, session: Session, plan: Plan, key: str) -> bool:
        """Start the transaction and insert its key. Return False if the key has already been committed."""
        claim = self._key_call(self._dialect.claim_key.format(self._table), id=key, kept=self._kept_s)
        calls = [*map(self._pool.call, self._dialect.begin_writing), claim]
        try:
            try:
                await self._sweep(session)
                await session.run(calls)
            except Refused as error:
                if error.code != "not_found":
                    raise
                await self._create(session)
                await session.run(calls)
        except Refused as error:
            if error.code not in ("not_found", "permission_denied"):
                raise
            create = "; ".join(self._dialect.create_keys).format(self._table)
            raise Refused(
                f"the table {self._table}, which stores idempotency keys, cannot be used: {error.message}. "
                f"Create it, and grant select, insert, update and delete on it: {create}",
                "permission_denied",
            ) from error
        return claim.answer.changed == 1

    async def _create(self, session: Session) -> None:
        await session.roll_back()
        try:
            await session.run([self._pool.call(sql.format(self._table)) for sql in self._dialect.create_keys])
        except Refused as error:
            # These two codes can mean that another session created the table first.
            if error.code not in ("constraint_violated", "sql_failed"):
                raise
            await session.roll_back()

    async def _sweep(self, session: Session) -> None:
        self._writes += 1
        if self._writes < sweep_every_writes and time.monotonic() < self._sweep_at:
            return
        self._writes, self._sweep_at = 0, time.monotonic() + sweep_every_s
        look = self._pool.call(f"select 1 from {self._table} where kept_until < {self._dialect.now} limit 1")
        drop = self._pool.call(self._dialect.drop_keys.format(self._table), count=sweep_keys_max)
        try:
            await session.run([look])  # Check first, because even a DELETE that matches nothing can block.
            if look.answer.rows:
                await session.run([drop])
        except Refused:
            self._sweep_at = 0.0
            raise
        if drop.answer.changed == sweep_keys_max:
            self._sweep_at = 0.0

    async def _first_result(self, session: Session, key: str) -> Written:
        find = self._pool.call(f"select result from {self._table} where id = %(id)s", id=key)
        await session.run([find, self._pool.call("rollback")])
        found = find.answer.rows[0] if find.answer.rows else find.answer.following
        if found is None or found["result"] is None:
            text = (
                "an earlier attempt has committed a part of its work, as a procedure can: check the database"
            )
            raise StepFailed(text, code="outcome_unknown", retryable=False)
        return cast(Written, unpacked(found["result"]))


async def command(pool: Pool, sql: str, parameters: Row | None) -> Written:
    """Run one statement without a transaction or an idempotency key."""
    (statement,) = read(sql, pool.dialect, whole=True)
    statement.check(parameters or {})
    with writing("the statement"):
        async with pool.session() as session:
            session.is_spent = True
            plan: Plan = [(statement, [parameters or {}])]
            before, after = pool.dialect.before_command, pool.dialect.after_command
            try:
                return await _run(
                    session, plan, "return less", [*map(pool.call, before)], [*map(pool.call, after)]
                )
            except StepFailed as error:
                if error.code != "value_refused" or isinstance(error, Refused):
                    raise
                # The database has accepted the statement, and only its result cannot be read.
                text = f"the statement may have taken effect, so check before you repeat it: {error.message}"
                raise StepFailed(text, code="outcome_unknown", retryable=False) from error


def _plan(dialect: Dialect, sql: str, parameters: Row, rows: list[Row] | None) -> Plan:
    plan: Plan = []
    each_row = [ChainMap(row, parameters) for row in rows or ()]
    in_both = parameters.keys() & {name for row in rows or () for name in row}
    for statement in read(sql, dialect):
        if statement.words[0] in ("begin", "start", "commit", "end", "rollback", "abort"):
            raise invalid(
                f"leave out {statement.words[0].upper()}: all statements of the step are one transaction"
            )
        if why := dialect.refusal(statement):
            raise invalid(why)
        if twice := in_both.intersection(statement.names):
            raise invalid(f"{min(twice)} is in parameters and in rows: give the parameter another name")
        is_once = rows is None or parameters.keys() >= set(statement.names)
        plan.append((statement, [parameters] if is_once else each_row))
    if sum(len(values) for _, values in plan) > calls_max:
        raise invalid(f"the number of statements times rows exceeds {calls_max:,}: write in parts")
    if rows and not any(values is each_row for _, values in plan):
        raise invalid("no statement uses rows: write their fields as %(name)s")
    for statement, values in plan:
        for at, each in enumerate(values):
            statement.check(each, f"rows[{at}]" if values is each_row else "parameters")
    return plan


async def _run(
    session: Session, plan: Plan, if_too_large: str, before: Sequence[Call] = (), after: Sequence[Call] = ()
) -> Written:
    written: Written = {"count": 0, "counts": [], "rows": [], "last_id": None}
    for number, (statement, values) in enumerate(plan, 1):
        answer = Answer()
        try:
            with suppress(Full):
                await session.run([*before, *(Call(statement, each, answer) for each in values), *after])
        except Refused as error:
            place = f"statement {number}: " * (len(plan) > 1) + f"rows[{answer.calls}]: " * (len(values) > 1)
            raise Refused(place + error.message, error.code) from error
        if answer.following is not None:
            raise too_large("what the statement returns", if_too_large)
        written["count"] += answer.changed
        written["counts"].append(answer.changed)
        written["last_id"] = answer.last_id or written["last_id"]
        if answer.columns:
            written["rows"] = answer.rows
    return written
