"""Re-encrypts past executions with the current classification, on the node that received the request.

Each execution takes one command. Ancestors go first, because a child needs the key row of its parent. No state is
carried between pages, so a run can stop anywhere and be repeated.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from dataclasses import dataclass
from hashlib import sha256
from typing import Annotated, Final

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from node.api.call import Call
from node.coordinator.state.executions.execution import Execution, decode_execution, encode_execution
from node.coordinator.state.executions.scopes import values_of
from node.coordinator.state.tables import encode
from node.errors import Conflict, ConsentRequired, NotFound, RequestInvalid, TooLarge
from node.features.privacy.classification import state
from node.features.privacy.classification.candidates import (
    ReencryptionCandidate,
    lacks_step_classes,
    listed_ids_max,
    record_bytes_max,
    row_id_of,
)
from node.features.privacy.classification.queries import (
    CleanUpReplacedPayloads,
    GetReencryptionCandidate,
    GetReencryptionRecipe,
    ListReencryptionCandidates,
    ReencryptExecutionMutation,
)
from node.features.privacy.classification.recipes import ReencryptionRecipe
from node.features.privacy.classification.records import RecordReencryptor
from node.features.privacy.classification.subjects import RecomputedSubjects
from node.features.privacy.classification.values import PayloadRewriter, ValueReencryptor
from node.features.privacy.protection.key_lifecycle import sent_hosts_max
from node.language.codec import CodecError
from node.schema.json_fields import Count, Doc, schema_name
from node.values.class_keys import ClassKeys, new_seed
from node.values.classified_format import DataClasses, encode_classes, merge_classes
from node.values.data_subjects import merge_digests
from node.values.encryption import DecryptionFailed
from node.values.key_row_format import KeyRow
from node.values.references import REFERENCE_MARKER, ReferenceInvalid, find_references

_BATCH_SIZE: Final = 25  # their commands share one log entry
_REQUEST_S: Final = 5.0  # after this time, a request returns its partial result
_decode_rows: Final = msgspec.msgpack.Decoder(dict[bytes, KeyRow]).decode


@schema_name("Resealed")
class ReencryptionReport(Struct):
    """The result of one request, which is also its JSON response. The lists hold only the first few ids."""

    sealed: Count = 0
    unchanged: Annotated[
        Count, Doc("The number of executions that already had the current classification.")
    ] = 0
    past_time: Annotated[
        Count, Doc("The number of encrypted executions with a data class that has expired or was erased.")
    ] = 0
    without_subject: Annotated[
        Count, Doc("The number of encrypted executions whose data subject could not be computed.")
    ] = 0
    without_subject_ids: list[str] = []
    later: Annotated[
        Count,
        Doc("The number of executions that were skipped because they or their parents are still running."),
    ] = 0
    later_ids: list[str] = []
    failed: Count = 0
    failures: Annotated[dict[str, str], Doc("The error messages, keyed by execution ID.")] = {}
    payloads_staying: Annotated[
        Count, Doc("The number of old payloads that remain because they are still in use.")
    ] = 0
    cursor: str | None = None


@dataclass(frozen=True, slots=True)
class _Reencrypted:
    """The data that children and forks need about an execution that has the current classification."""

    id: bytes
    row: KeyRow
    recipe: ReencryptionRecipe
    given: dict[str, DataClasses]
    subjects: RecomputedSubjects


class ReencryptionRun:
    """Re-encrypts executions for the duration of one API request."""

    def __init__(self, call: Call, workflow: str, class_key: bytes, *, is_dry: bool, may_erase: bool) -> None:
        self._call = call
        self._tenant = call.caller.tenant
        self._workflow = workflow
        self._class_key = class_key
        self._is_dry = is_dry
        self._may_erase = may_erase
        self._payloads = PayloadRewriter(call.node.payloads, self._tenant, is_dry=is_dry)
        self._page: dict[str, ReencryptionCandidate] = {}
        self._now = 0.0
        self._done: dict[str, _Reencrypted | None] = {}
        self._recipes: dict[bytes, ReencryptionRecipe] = {}
        self._locks: defaultdict[str | bytes, asyncio.Lock] = defaultdict(asyncio.Lock)
        self._report = ReencryptionReport()
        self._deadline = asyncio.get_running_loop().time() + _REQUEST_S

    async def run(self, cursor: str | None) -> ReencryptionReport:
        """Work from `cursor` until everything is done or the time is up.

        A cursor is a position in the history. During payload cleanup, it also holds the start time of the cleanup in
        microseconds.
        """
        await self._call.node.vault.catch_up(self._tenant)
        cursor = await self._next(cursor or "0")
        while cursor is not None and self._has_time():
            cursor = await self._next(cursor)
        return replace(self._report, cursor=cursor)

    def _has_time(self) -> bool:
        return asyncio.get_running_loop().time() < self._deadline

    async def _next(self, cursor: str) -> str | None:
        position, _, started_at = cursor.partition("-")
        if not started_at:
            after = await self._reencrypt_page(int(position))
            return "0-0" if after is None else str(after)
        if self._is_dry:
            return None
        progress = await self._call.call_leader(
            CleanUpReplacedPayloads(self._tenant, int(started_at) / 1e6, int(position))
        )
        self._report.payloads_staying += progress.staying
        return None if progress.after is None else f"{progress.after}-{progress.began * 1e6:.0f}"

    async def _reencrypt_page(self, after: int) -> int | None:
        """Re-encrypt one page. Return where the next page starts, or None at the end."""
        page = await self._call.call_leader(ListReencryptionCandidates(self._tenant, self._workflow, after))
        self._page, self._now, self._done = {each.id: each for each in page.found.values()}, page.now, {}
        self._report.later += page.live
        self._report.later_ids += page.live_ids
        batch: list[str] = []
        for position, (number, each) in enumerate(page.found.items(), 1):
            batch.append(each.id)
            if (
                len(batch) < _BATCH_SIZE
                and position < len(page.found)
                and REFERENCE_MARKER not in each.record
            ):
                continue  # only one execution's payloads are in memory at a time
            for outcome in await asyncio.gather(*map(self._reencrypt_once, batch), return_exceptions=True):
                if isinstance(outcome, BaseException):
                    raise outcome
            batch = []
            if not self._has_time():
                return number
        return page.after

    async def _reencrypt_once(self, id: str) -> _Reencrypted | None:
        """Re-encrypt an execution unless that was already tried. Return None if it is not possible now.

        An execution from another page is counted only if this call changes it.
        """
        report = self._report if id in self._page else ReencryptionReport()
        async with self._locks[id]:
            if id in self._done:
                return self._done[id]
            self._done[id] = None
            candidate = self._page.get(id) or await self._call.call_leader(
                GetReencryptionCandidate(self._tenant, self._workflow, id)
            )
            try:
                self._done[id] = (
                    None if candidate is None else await self._reencrypt_with_ancestors(candidate, report)
                )
            except ConsentRequired:
                raise
            except Conflict:
                report.later += 1
                report.later_ids = [*report.later_ids, id][:listed_ids_max]
            except (
                NotFound,
                RequestInvalid,
                TooLarge,
                DecryptionFailed,
                ReferenceInvalid,
                CodecError,
            ) as error:
                report.failed += 1
                if len(report.failures) < listed_ids_max:
                    report.failures[id] = str(error)
            return self._done[id]

    async def _reencrypt_with_ancestors(
        self, candidate: ReencryptionCandidate, report: ReencryptionReport
    ) -> _Reencrypted | None:
        """Re-encrypt an execution after its ancestors. Raises Conflict if it has to wait."""
        if not candidate.record:
            raise TooLarge(f"its record is too large (limit: record_bytes_max={record_bytes_max})")
        x = decode_execution(candidate.record)
        ancestor = await self._reencrypt_once(candidate.above) if candidate.above and x.status else None
        if not x.status or (candidate.above and ancestor is None):
            if x.key_rows or x.id in report.later_ids:
                return None  # if it lacks the classification, it or its ancestor is already counted as live
            raise Conflict("it is still running, or its parent is not encrypted yet")
        given = {} if ancestor is None else ancestor.given
        if ancestor is not None and x.parent is not None:
            given = ancestor.recipe.steps[ancestor.recipe.first_steps[x.parent.segment]].handed
        query = GetReencryptionRecipe(self._tenant, candidate.workflow, x.plan, given)
        async with self._locks[cache_key := encode(query)]:
            if cache_key not in self._recipes:
                self._recipes[cache_key] = await self._call.call_leader(query)
        return await self._reencrypt(candidate, x, (self._recipes[cache_key], given), ancestor, report)

    async def _reencrypt(
        self,
        candidate: ReencryptionCandidate,
        x: Execution,
        how: tuple[ReencryptionRecipe, dict[str, DataClasses]],
        ancestor: _Reencrypted | None,
        report: ReencryptionReport,
    ) -> _Reencrypted:
        (recipe, given), rows, id = how, _decode_rows(candidate.rows), row_id_of(x)
        before = rows.get(id)
        if before is None and x.key_rows:
            raise NotFound("its keys no longer exist")
        row = rows[id] = _with_keys(
            before, id, x, merge_classes(recipe.classes, *[each.classes for each in rows.values()])
        )
        reencryptor = ValueReencryptor(
            self._keys(rows), id, self._call.node.vault.encryptor(self._tenant), self._payloads
        )
        record, subjects = (
            RecordReencryptor(x, recipe, reencryptor),
            RecomputedSubjects(x, recipe, reencryptor, id),
        )
        await subjects.compute()
        old_payloads, cached = [*(x.payloads or ()), *_payloads_in(x)], list[str]()
        if (
            not x.key_rows
            or recipe.takes_back
            or lacks_step_classes(recipe, row)
            or not await record.are_sources_encrypted()
        ):
            cached = await record.cache_keys()
            await record.reencrypt()
            row = _with_classification(
                row, recipe, merge_classes(recipe.classes, reencryptor.used_classes), record.hosts()
            )
        elif before is not None:
            row = before
        if row.seed or row.parts:
            row = _link_to_ancestor(
                replace(row, subjects=merge_digests(row.subjects, subjects.own)), x, ancestor, subjects.own
            )
        known = set(candidate.items)
        items = list({item.id: item for item in subjects.items.values() if item.id not in known}.values())
        if row == before and not items and encode_execution(x) == candidate.record:
            report.unchanged += 1
            return _Reencrypted(id, row, recipe, given, subjects)
        is_expired = recipe.keep_s is not None and x.finished_at + recipe.keep_s <= self._now
        if is_expired and not (self._is_dry or self._may_erase):
            raise ConsentRequired(
                f"executions such as {x.id} are past the retention period of a data class, so re-encrypting them "
                "permanently erases their values of that class",
                field="erase_expired",
            )
        if not self._is_dry:
            x.key_rows, x.payloads = x.key_rows or [id], dict.fromkeys(_payloads_in(x))
            command = state.ReencryptExecution(
                encode_execution(x),
                row,
                state.key_row_digest(before),
                items,
                sorted(set(old_payloads)),
                cached,
            )
            await self._call.call_leader(
                ReencryptExecutionMutation(self._tenant, sha256(candidate.record).digest(), encode(command))
            )
            report = self._report
        report.sealed += 1
        report.past_time += reencryptor.has_erased or is_expired
        if not subjects.is_complete:
            report.without_subject += 1
            report.without_subject_ids = [*report.without_subject_ids, x.id][:listed_ids_max]
        return _Reencrypted(id, row, recipe, given, subjects)

    def _keys(self, rows: dict[bytes, KeyRow]) -> ClassKeys:
        seeds = {id: row.seed for id, row in rows.items() if row.seed}
        return ClassKeys(self._class_key, seeds=seeds, parts={id: row.parts for id, row in rows.items()})


def _payloads_in(x: Execution) -> list[bytes]:
    return [reference.hash for value in values_of(x) for reference in find_references(value)]


def _with_keys(row: KeyRow | None, id: bytes, x: Execution, classes: DataClasses) -> KeyRow:
    """Return a key row with keys for `classes`, creating the row if there is none.

    A row whose seed was erased gets new key parts for the data classes that it never had.
    """
    if row is None:
        execution = "" if id.hex() == x.id else x.id
        return KeyRow(
            x.tenant, seed=new_seed(), workflow=x.workflow_id, ended=int(x.finished_at), execution=execution
        )
    if row.seed:
        return row
    return replace(row, parts={name: new_seed() for name in classes if name not in row.erased} | row.parts)


def _with_classification(
    row: KeyRow, recipe: ReencryptionRecipe, classes: DataClasses, hosts: list[str]
) -> KeyRow:
    return replace(
        row,
        names=encode_classes(merge_classes(row.classes, set(classes) - row.erased.keys())),
        hosts=tuple(dict.fromkeys([*row.hosts, *hosts]))[: max(sent_hosts_max, len(row.hosts))],
        steps=row.steps
        | {id: merge_classes(more, row.steps.get(id, ())) for id, more in recipe.beside.items()},
    )


def _link_to_ancestor(row: KeyRow, x: Execution, ancestor: _Reencrypted | None, own: bytes) -> KeyRow:
    """Link a key row to that of its parent or fork origin, as the start of the execution would have.

    `own` has the digests of the execution's own data subjects.
    """
    if ancestor is None:
        return row
    subjects = merge_digests(row.subjects, ancestor.row.subjects)
    if x.parent is None:
        has_taken = not own or any(entry.at < x.created_at for entry in x.journal)
        return replace(row, subjects=subjects, follows=row.follows or ancestor.id) if has_taken else row
    at = ancestor.recipe.first_steps[x.parent.segment]
    step, item = ancestor.recipe.steps[at], ancestor.subjects.enclosing_item(at, x.parent.path)
    enclosing_row = ancestor.id if item is None else item.id
    follows = row.follows
    if step.handed and not own and not follows:
        loop = ancestor.recipe.loops.get(step.loop)
        follows = enclosing_row if loop is not None and loop.is_closed else ancestor.id
    feeds = row.feeds if item is None and row.feeds else (enclosing_row,)
    return replace(
        row, subjects=merge_digests(subjects, item.subjects if item else b""), feeds=feeds, follows=follows
    )
