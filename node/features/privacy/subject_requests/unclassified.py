"""Finds personal data in unclassified values: one subject in all data, or any PII in a sample.

Both scans report places and counts, never values, and neither decrypts classified data.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple

from msgspec.structs import replace

from node.api.responses.problems import invalid_value
from node.api.shared.queries import ListWorkflows
from node.authorization.caller import acting_as, current_caller
from node.features.privacy.subject_requests.execution_values import LocatedValue, place_text
from node.features.privacy.subject_requests.pii_patterns import PiiEvidence, PiiPattern, find_pii
from node.features.privacy.subject_requests.queries import GetKvValues, ListExecutionIds
from node.features.privacy.subject_requests.reader import SubjectDataReader, is_masked, process_value
from node.features.privacy.subject_requests.responses import (
    DataChecked,
    PersonSearched,
    PiiFinding,
    PlaceMatches,
    ScanCounts,
)
from node.features.privacy.subject_requests.value_stream import iter_texts
from node.schema.json_fields import from_fields
from node.values.references import array_of, find_references, text_element

searched_max: Final = 5000
"""The maximum number of executions and key-value entries in one search page or one check."""
search_s_max: Final = 3.0
"""The time after which a search page ends, once the current execution is finished."""
check_s_max: Final = 20.0
checked_chars_max: Final = 64 * 1024
"""The number of characters that are checked at the start of each value."""
checked_workflows_max: Final = 500
checked_fields_max: Final = 20_000
"""The maximum number of fields with their own evidence. Further fields share one count for each place."""
_EXAMPLES: Final = 5
_IDS_PAGE_SIZE: Final = 200
_KV_CURSOR_PREFIX: Final = "kept:"


class ValuePlace(NamedTuple):
    """A place for values across all executions of a workflow, or the whole key-value store."""

    workflow_id: str
    place: str
    name: str

    def view(self, ids: dict[str, None]) -> PlaceMatches:
        """Return the API view, given the execution ids or keys that have a match here."""
        text = place_text(self.place, self.name)
        return from_fields(PlaceMatches, self, text=text, count=len(ids), examples=list(ids)[:_EXAMPLES])


class _Scanner:
    """Calls `visit` with each unclassified value, its place, and its execution id or key, until a limit is reached."""

    def __init__(
        self, reader: SubjectDataReader, visit: Callable[[ValuePlace, str, bytes], None], seconds: float
    ) -> None:
        self._reader = reader
        self._visit = visit
        self._now = asyncio.get_running_loop().time
        self._deadline = self._now() + seconds
        self.counts = {"executions": 0, "kept_values": 0, "hidden": 0}

    @property
    def is_exhausted(self) -> bool:
        return sum(self.counts.values()) >= searched_max or self._now() >= self._deadline

    async def scan_kv(self, after: str) -> str | None:
        """Scan one page of key-value entries after a key. Return the last key, or None if there are no more."""
        pieces = await self._reader.node.call_leader(GetKvValues(after))
        for piece in pieces:
            with_key = replace(piece, value=array_of([text_element(piece.name), piece.value]))
            await self._scan_value(ValuePlace("", "kept", ""), piece.name, with_key)
            await asyncio.sleep(0)
        self.counts["kept_values"] += len(pieces)
        return pieces[-1].name if pieces else None

    async def scan_executions(self, ids: list[str]) -> int | None:
        """Scan executions. Return the number of the last one if a limit was reached, and None otherwise."""
        async for execution, is_last in self._reader.execution_values(ids):
            for piece in execution.pieces:
                if piece.place != "dead_letter":  # its error is listed separately
                    await self._scan_value(
                        ValuePlace(execution.workflow, piece.place, piece.name), execution.id, piece
                    )
            self.counts["hidden"] += execution.is_hidden
            if is_last and execution.status:
                self.counts["executions"] += 1
                if self.is_exhausted:
                    return execution.number
        return None

    async def _scan_value(self, place: ValuePlace, id: str, piece: LocatedValue) -> None:
        if is_masked(piece.value):
            return
        visit, reader = partial(self._visit, place, id), self._reader
        await process_value(visit, await reader.unclassified(piece.value))
        for reference in find_references(piece.value):
            if (value := await reader.unclassified_payload(reference)) is not None:
                await process_value(visit, value)


async def search_for_subject(
    reader: SubjectDataReader, contains_subject: Callable[[str], bool], cursor: str | None
) -> PersonSearched:
    """Return one page of search results: executions, newest first, and then key-value entries. Raises ApiError."""
    if cursor and not cursor.startswith(_KV_CURSOR_PREFIX) and not cursor.isdigit():
        raise invalid_value("cursor", "is not a valid search cursor")
    found: dict[ValuePlace, dict[str, None]] = defaultdict(dict)

    def visit(place: ValuePlace, id: str, value: bytes) -> None:
        if contains_subject(place.name) or any(contains_subject(text) for _, text in iter_texts(value)):
            found[place][id] = None

    scanner = _Scanner(reader, visit, search_s_max)
    cursor = cursor or ""
    while True:
        if cursor.startswith(_KV_CURSOR_PREFIX):
            last = await scanner.scan_kv(cursor.removeprefix(_KV_CURSOR_PREFIX))
            cursor = None if last is None else _KV_CURSOR_PREFIX + last
        else:
            listed, more = await reader.node.call_leader(
                ListExecutionIds(None, cursor or None, _IDS_PAGE_SIZE)
            )
            cursor = str(await scanner.scan_executions([id for id, _ in listed]) or more or _KV_CURSOR_PREFIX)
        if cursor is None or scanner.is_exhausted:
            break
    places = [place.view(ids) for place, ids in sorted(found.items())]
    return PersonSearched(places=places, counts=ScanCounts(**scanner.counts), cursor=cursor)


async def detect_pii(reader: SubjectDataReader, workflow_id: str | None, sample: int) -> DataChecked:
    """Check the newest `sample` executions of a workflow for personal data.

    Without a `workflow_id`, checks every workflow and the key-value store.
    """
    evidence_by_field: dict[tuple[ValuePlace, PiiPattern, str], tuple[PiiEvidence, dict[str, None]]] = (
        defaultdict(lambda: (PiiEvidence(), {}))
    )

    def visit(place: ValuePlace, id: str, value: bytes) -> None:
        left = checked_chars_max
        for field, text in iter_texts(value):
            for match in find_pii(field or place.name, text):
                evidence, ids = evidence_by_field[
                    place, match.pattern, field if len(evidence_by_field) < checked_fields_max else ""
                ]
                evidence.add(match)
                if match.is_valid:
                    ids[id] = None
            if (left := left - len(text)) <= 0:
                return

    await asyncio.to_thread(lambda: list(find_pii("", "0" * 9)))  # do the slow import in a thread
    scanner = _Scanner(reader, visit, check_s_max)
    workflows, is_all = await _workflows(reader) if workflow_id is None else ({workflow_id: []}, True)
    for workflow, ids in workflows.items():  # separately, or a busy workflow would crowd out the others
        if workflow and len(ids) < sample:
            ids = [
                id for id, _ in (await reader.node.call_leader(ListExecutionIds(workflow, None, sample)))[0]
            ]
        await scanner.scan_executions(ids[:sample])
        if scanner.is_exhausted:
            break
    key = None if workflow_id else ""
    while key is not None and not scanner.is_exhausted:
        key = await scanner.scan_kv(key)
    found: dict[tuple[ValuePlace, PiiPattern], dict[str, None]] = defaultdict(dict)
    for (place, pattern, _), (evidence, matching_ids) in evidence_by_field.items():
        if evidence.is_enough:
            found[place, pattern] |= matching_ids
    places = [
        _finding(place, pattern, matching_ids) for (place, pattern), matching_ids in sorted(found.items())
    ]
    return DataChecked(
        places=places, counts=ScanCounts(**scanner.counts), complete=is_all and not scanner.is_exhausted
    )


async def _workflows(reader: SubjectDataReader) -> tuple[dict[str, list[str]], bool]:
    """Return the registered and recently run workflows with their newest execution ids, and whether that is all."""
    ask, caller = reader.node.call_leader, current_caller()
    found: dict[str, list[str]] = {}
    for id, workflow in (await ask(ListExecutionIds(None, None, checked_workflows_max)))[0]:
        found.setdefault(workflow, []).append(id)
    with acting_as(caller and replace(caller, permission="")):  # hidden workflows are counted too
        registered, more = await ask(ListWorkflows(checked_workflows_max))
    return found | {each.id: [] for each in registered if each.id not in found}, more is None


def _finding(place: ValuePlace, pattern: PiiPattern, ids: dict[str, None]) -> PiiFinding:
    matches = place.view(ids)
    if place.place == "kept":  # the key itself may be the personal data
        harmless = [key for key in matches.examples if "@" not in key and not any(find_pii("", key))]
        matches = replace(matches, examples=harmless)
    return PiiFinding(matches, pattern.name, pattern.data_class, _advice(place, pattern.data_class))


def _advice(place: ValuePlace, name: str) -> str:
    tag = f'"class": "{name}"'
    if place.place == "kept":
        return f"set it again with --class {name} and --subject; do not put names in keys"
    if place.place in ("tag", "note"):
        return f"a {place.place} cannot be classified: do not put personal data in it"
    if place.place == "input":
        return f"add {tag} to the input"
    if place.place == "signal":
        return f"add {tag} to the step that waits for the signal"
    return f"classify the values that the step reads, or add {tag} to the step"
