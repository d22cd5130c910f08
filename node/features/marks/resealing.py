"""Sealing older executions, on the node that was asked. Each is one command, after those above it: a child
needs the row of its parent. Nothing is kept between pages, so a run may end anywhere and be repeated."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from dataclasses import dataclass
from hashlib import sha256
from typing import Final

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from node.api.server import Call
from node.coordinator.run.marking import sent_hosts_max
from node.coordinator.state.key_rows import KeyRow
from node.coordinator.state.state import Execution, decode_execution, encode_execution, values_of
from node.coordinator.state.tables import encode
from node.errors import Conflict, NotFound, RequestInvalid, TooLarge
from node.features.marks import state
from node.features.marks.older import Older, lacks_steps, named_max, record_bytes_max, row_id_of
from node.features.marks.questions import DropReplaced, GetOlder, GetRecipe, ListOlder, Reseal
from node.features.marks.recipes import Recipe
from node.features.marks.records import Record
from node.features.marks.subjects import Subjects
from node.features.marks.values import BigValues, Resealer
from node.values.class_keys import ClassKeys, new_seed
from node.values.marked import Classes, classes_text, joined
from node.values.references import MARK, ReferenceInvalid, find
from node.values.sealing import SealBroken
from node.values.subjects import together
from workflow.codec import CodecError

_AT_ONCE: Final = 25  # their commands share an entry of the log
_REQUEST_S: Final = 5.0  # then it answers with what it has done
_decode_rows: Final = msgspec.msgpack.Decoder(dict[bytes, KeyRow]).decode


class Tally(Struct):
    """What one request has done; it is the answer's JSON. Lists name the first ones."""

    sealed: int = 0
    unchanged: int = 0
    past_time: int = 0
    without_subject: int = 0
    without_subject_ids: list[str] = []
    later: int = 0
    later_ids: list[str] = []
    failed: int = 0
    failures: dict[str, str] = {}
    payloads_staying: int = 0
    cursor: str | None = None


@dataclass(frozen=True, slots=True)
class _Sealed:
    """An execution that has today's marks, as those below it need it."""

    id: bytes
    row: KeyRow
    recipe: Recipe
    given: dict[str, Classes]
    subjects: Subjects


class Resealing:
    """For one request."""

    def __init__(self, call: Call, workflow: str, class_key: bytes, *, is_dry: bool) -> None:
        self._call = call
        self._tenant = call.caller.tenant
        self._workflow = workflow
        self._class_key = class_key
        self._is_dry = is_dry
        self._big = BigValues(call.node.payloads, self._tenant, is_dry=is_dry)
        self._page: dict[str, Older] = {}
        self._now = 0.0
        self._done: dict[str, _Sealed | None] = {}
        self._recipes: dict[bytes, Recipe] = {}
        self._turns: defaultdict[str | bytes, asyncio.Lock] = defaultdict(asyncio.Lock)
        self._tally = Tally()
        self._deadline = asyncio.get_running_loop().time() + _REQUEST_S

    async def run(self, cursor: str | None) -> Tally:
        """A cursor is a place in the history; once old payloads are searched for, with the microsecond since when."""
        await self._call.node.vault.catch_up(self._tenant)
        cursor = await self._next(cursor or "0")
        while cursor is not None and self._has_time():
            cursor = await self._next(cursor)
        return replace(self._tally, cursor=cursor)

    def _has_time(self) -> bool:
        return asyncio.get_running_loop().time() < self._deadline

    async def _next(self, cursor: str) -> str | None:
        place, _, began = cursor.partition("-")
        if not began:
            after = await self._seal_page(int(place))
            return "0-0" if after is None else str(after)
        if self._is_dry:
            return None
        searched = await self._call.ask(DropReplaced(self._tenant, int(began) / 1e6, int(place)))
        self._tally.payloads_staying += searched.staying
        return None if searched.after is None else f"{searched.after}-{searched.began * 1e6:.0f}"

    async def _seal_page(self, after: int) -> int | None:
        """Where the next one begins; None: nothing follows."""
        page = await self._call.ask(ListOlder(self._tenant, self._workflow, after))
        self._page, self._now, self._done = {each.id: each for each in page.found.values()}, page.now, {}
        self._tally.later += page.live
        self._tally.later_ids += page.live_ids
        some: list[str] = []
        for place, (number, each) in enumerate(page.found.items(), 1):
            some.append(each.id)
            if len(some) < _AT_ONCE and place < len(page.found) and MARK not in each.record:
                continue  # payloads are in memory for one at a time
            for outcome in await asyncio.gather(*map(self._sealed, some), return_exceptions=True):
                if isinstance(outcome, BaseException):
                    raise outcome
            some = []
            if not self._has_time():
                return number
        return page.after

    async def _sealed(self, id: str) -> _Sealed | None:
        """None: it cannot be now. One of another page counts here only if it is changed here."""
        tally = self._tally if id in self._page else Tally()
        async with self._turns[id]:
            if id in self._done:
                return self._done[id]
            self._done[id] = None
            older = self._page.get(id) or await self._call.ask(GetOlder(self._tenant, self._workflow, id))
            try:
                self._done[id] = None if older is None else await self._seal_below(older, tally)
            except Conflict:
                tally.later += 1
                tally.later_ids = [*tally.later_ids, id][:named_max]
            except (NotFound, RequestInvalid, TooLarge, SealBroken, ReferenceInvalid, CodecError) as error:
                tally.failed += 1
                if len(tally.failures) < named_max:
                    tally.failures[id] = str(error)
            return self._done[id]

    async def _seal_below(self, older: Older, tally: Tally) -> _Sealed | None:
        """Raises Conflict for one that has to wait."""
        if not older.record:
            raise TooLarge(f"its record is too big (limit: record_bytes_max={record_bytes_max})")
        x = decode_execution(older.record)
        above = await self._sealed(older.above) if older.above and x.status else None
        if not x.status or (older.above and above is None):
            if x.key_rows or x.id in tally.later_ids:
                return None  # if it lacks marks, it or the one above it is counted among the live ones
            raise Conflict("it has not ended, or the one above it is not sealed")
        given = {} if above is None else above.given
        if above is not None and x.parent is not None:
            given = above.recipe.steps[above.recipe.first_steps[x.parent.segment]].handed
        question = GetRecipe(self._tenant, older.workflow, x.plan, given)
        async with self._turns[asked := encode(question)]:
            if asked not in self._recipes:
                self._recipes[asked] = await self._call.ask(question)
        return await self._seal(older, x, (self._recipes[asked], given), above, tally)

    async def _seal(
        self,
        older: Older,
        x: Execution,
        how: tuple[Recipe, dict[str, Classes]],
        above: _Sealed | None,
        tally: Tally,
    ) -> _Sealed:
        (recipe, given), rows, id = how, _decode_rows(older.rows), row_id_of(x)
        before = rows.get(id)
        if before is None and x.key_rows:
            raise NotFound("its keys are gone")
        row = rows[id] = _with_keys(
            before, id, x, joined(recipe.classes, *[each.classes for each in rows.values()])
        )
        sealer = Resealer(self._keys(rows), id, self._call.node.vault.sealer(self._tenant), self._big)
        record, subjects = Record(x, recipe, sealer), Subjects(x, recipe, sealer, id)
        await subjects.compute()
        had, cached = [*(x.payloads or ()), *_payloads_in(x)], list[str]()
        if not x.key_rows or recipe.takes_back or lacks_steps(recipe, row) or not await record.has_sources():
            cached = await record.cached()
            await record.seal()
            row = _with_marks(row, recipe, joined(recipe.classes, sealer.used), record.hosts())
        elif before is not None:
            row = before
        if row.seed or row.parts:
            row = _related(
                replace(row, subjects=together(row.subjects, subjects.own)), x, above, subjects.own
            )
        known = set(older.items)
        items = list({item.id: item for item in subjects.items.values() if item.id not in known}.values())
        if row == before and not items and encode_execution(x) == older.record:
            tally.unchanged += 1
            return _Sealed(id, row, recipe, given, subjects)
        if not self._is_dry:
            x.key_rows, x.payloads = x.key_rows or [id], dict.fromkeys(_payloads_in(x))
            command = state.Reseal(
                encode_execution(x), row, state.digest_of(before), items, sorted(set(had)), cached
            )
            await self._call.ask(Reseal(self._tenant, sha256(older.record).digest(), encode(command)))
            tally = self._tally
        tally.sealed += 1
        tally.past_time += sealer.has_erased or (
            recipe.keep_s is not None and x.finished_at + recipe.keep_s <= self._now
        )
        if not subjects.is_whole:
            tally.without_subject += 1
            tally.without_subject_ids = [*tally.without_subject_ids, x.id][:named_max]
        return _Sealed(id, row, recipe, given, subjects)

    def _keys(self, rows: dict[bytes, KeyRow]) -> ClassKeys:
        seeds = {id: row.seed for id, row in rows.items() if row.seed}
        return ClassKeys(self._class_key, seeds=seeds, parts={id: row.parts for id, row in rows.items()})


def _payloads_in(x: Execution) -> list[bytes]:
    return [reference.hash for value in values_of(x) for reference in find(value)]


def _with_keys(row: KeyRow | None, id: bytes, x: Execution, classes: Classes) -> KeyRow:
    """A new row, or one that has lost its seed with parts for the classes that it never had."""
    if row is None:
        execution = "" if id.hex() == x.id else x.id
        return KeyRow(
            x.tenant, seed=new_seed(), workflow=x.workflow_id, ended=int(x.finished_at), execution=execution
        )
    if row.seed:
        return row
    return replace(row, parts={name: new_seed() for name in classes if name not in row.erased} | row.parts)


def _with_marks(row: KeyRow, recipe: Recipe, classes: Classes, hosts: list[str]) -> KeyRow:
    return replace(
        row,
        names=classes_text(joined(row.classes, set(classes) - row.erased.keys())),
        hosts=tuple(dict.fromkeys([*row.hosts, *hosts]))[: max(sent_hosts_max, len(row.hosts))],
        steps=row.steps | {id: joined(more, row.steps.get(id, ())) for id, more in recipe.beside.items()},
    )


def _related(row: KeyRow, x: Execution, above: _Sealed | None, own: bytes) -> KeyRow:
    """Tied to the row of its parent or origin, as it would have been at its start. `own`: whom it names itself."""
    if above is None:
        return row
    subjects = together(row.subjects, above.row.subjects)
    if x.parent is None:
        has_taken = not own or any(entry.at < x.created_at for entry in x.journal)
        return replace(row, subjects=subjects, follows=row.follows or above.id) if has_taken else row
    at = above.recipe.first_steps[x.parent.segment]
    step, item = above.recipe.steps[at], above.subjects.around(at, x.parent.path)
    around = above.id if item is None else item.id
    follows = row.follows
    if step.handed and not own and not follows:
        loop = above.recipe.loops.get(step.loop)
        follows = around if loop is not None and loop.is_closed else above.id
    feeds = row.feeds if item is None and row.feeds else (around,)
    return replace(
        row, subjects=together(subjects, item.subjects if item else b""), feeds=feeds, follows=follows
    )
