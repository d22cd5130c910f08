"""Personal data where no mark is: the search for one subject in everything, and the check of a sample for anybody's.

Both tell places and counts, never values, and open nothing that has a class.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Callable
from functools import partial
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from node.api.problems import invalid_value
from node.api.questions import ListWorkflows
from node.caller import acting_as, current_caller
from node.features.people.forms import Evidence, Form, seen_in
from node.features.people.holdings import Piece, place_text
from node.features.people.questions import GetKept, ListIds
from node.features.people.reading import Reading, is_masked, worked
from node.features.people.walking import texts_of
from node.values.references import array_of, find, text_element

searched_max: Final = 5000
"""Executions and kept values of one page of a search, or of one check."""
search_s_max: Final = 3.0
"""Then a page ends behind the execution that it is at."""
check_s_max: Final = 20.0
checked_chars_max: Final = 64 * 1024
"""Of one value: its beginning."""
checked_workflows_max: Final = 500
checked_fields_max: Final = 20_000
"""For which a check weighs numbers; further ones share one count for each place."""
_EXAMPLES: Final = 5
_IDS_AT_ONCE: Final = 200
_KEPT: Final = "kept:"


class Place(NamedTuple):
    """Of values, in all executions of a workflow; or all kept values."""

    workflow_id: str
    place: str
    name: str

    def as_object(self, ids: dict[str, None]) -> dict[str, Any]:
        """With the executions or keys that have something there."""
        text = place_text(self.place, self.name)
        return {**self._asdict(), "text": text, "count": len(ids), "examples": list(ids)[:_EXAMPLES]}


class _Looking:
    """Shows unmarked values to `look`, with their place and their execution or key, until it has had its share."""

    def __init__(self, reading: Reading, look: Callable[[Place, str, bytes], None], seconds: float) -> None:
        self._reading = reading
        self._look = look
        self._now = asyncio.get_running_loop().time
        self._deadline = self._now() + seconds
        self.counts = {"executions": 0, "kept_values": 0, "hidden": 0}

    @property
    def is_over(self) -> bool:
        return sum(self.counts.values()) >= searched_max or self._now() >= self._deadline

    async def kept(self, after: str) -> str | None:
        """Some kept values behind a key; the last key, None if there are none."""
        pieces = await self._reading.node.ask(GetKept(after))
        for piece in pieces:
            with_key = replace(piece, value=array_of([text_element(piece.name), piece.value]))
            await self._piece(Place("", "kept", ""), piece.name, with_key)
            await asyncio.sleep(0)
        self.counts["kept_values"] += len(pieces)
        return pieces[-1].name if pieces else None

    async def executions(self, ids: list[str]) -> int | None:
        """The number of the one behind which it has stopped; None: it has seen all."""
        async for holding, is_last in self._reading.holdings(ids):
            for piece in holding.pieces:
                if piece.place != "dead_letter":  # its error is a piece too
                    await self._piece(Place(holding.workflow, piece.place, piece.name), holding.id, piece)
            self.counts["hidden"] += holding.is_hidden
            if is_last and holding.status:
                self.counts["executions"] += 1
                if self.is_over:
                    return holding.number
        return None

    async def _piece(self, place: Place, id: str, piece: Piece) -> None:
        if is_masked(piece.value):
            return
        look, reading = partial(self._look, place, id), self._reading
        await worked(look, await reading.unmarked(piece.value))
        for reference in find(piece.value):
            if (value := await reading.unmarked_payload(reference)) is not None:
                await worked(look, value)


async def search(reading: Reading, is_in: Callable[[str], bool], cursor: str | None) -> dict[str, Any]:
    """One page: executions, newest first, and then kept values. Raises ApiError."""
    if cursor and not cursor.startswith(_KEPT) and not cursor.isdigit():
        raise invalid_value("cursor", "is none of a search")
    found: dict[Place, dict[str, None]] = defaultdict(dict)

    def look(place: Place, id: str, value: bytes) -> None:
        if is_in(place.name) or any(is_in(text) for _, text in texts_of(value)):
            found[place][id] = None

    looking = _Looking(reading, look, search_s_max)
    cursor = cursor or ""
    while True:
        if cursor.startswith(_KEPT):
            last = await looking.kept(cursor.removeprefix(_KEPT))
            cursor = None if last is None else _KEPT + last
        else:
            listed, more = await reading.node.ask(ListIds(None, cursor or None, _IDS_AT_ONCE))
            cursor = str(await looking.executions([id for id, _ in listed]) or more or _KEPT)
        if cursor is None or looking.is_over:
            break
    places = [place.as_object(ids) for place, ids in sorted(found.items())]
    return {"places": places, **looking.counts, "cursor": cursor}


async def check(reading: Reading, workflow_id: str | None, sample: int) -> dict[str, Any]:
    """Of the newest `sample` executions of one workflow; or of each, and of kept values."""
    weighed: dict[tuple[Place, Form, str], tuple[Evidence, dict[str, None]]] = defaultdict(
        lambda: (Evidence(), {})
    )

    def look(place: Place, id: str, value: bytes) -> None:
        left = checked_chars_max
        for field, text in texts_of(value):
            for seen in seen_in(field or place.name, text):
                evidence, ids = weighed[place, seen.form, field if len(weighed) < checked_fields_max else ""]
                evidence.add(seen)
                if seen.is_right:
                    ids[id] = None
            if (left := left - len(text)) <= 0:
                return

    await asyncio.to_thread(lambda: list(seen_in("", "0" * 9)))  # the import takes a while
    looking = _Looking(reading, look, check_s_max)
    workflows, is_all = await _workflows(reading) if workflow_id is None else ({workflow_id: []}, True)
    for workflow, ids in workflows.items():  # each by itself: a busy one would crowd out the others
        if workflow and len(ids) < sample:
            ids = [id for id, _ in (await reading.node.ask(ListIds(workflow, None, sample)))[0]]
        await looking.executions(ids[:sample])
        if looking.is_over:
            break
    key = None if workflow_id else ""
    while key is not None and not looking.is_over:
        key = await looking.kept(key)
    found: dict[tuple[Place, Form], dict[str, None]] = defaultdict(dict)
    for (place, form, _), (evidence, having) in weighed.items():
        if evidence.is_enough:
            found[place, form] |= having
    places = [_finding(place, form, having) for (place, form), having in sorted(found.items())]
    return {"places": places, **looking.counts, "complete": is_all and not looking.is_over}


async def _workflows(reading: Reading) -> tuple[dict[str, list[str]], bool]:
    """Those that are registered or have run of late, with ids of their newest executions; whether these are all."""
    ask, caller = reading.node.ask, current_caller()
    found: dict[str, list[str]] = {}
    for id, workflow in (await ask(ListIds(None, None, checked_workflows_max)))[0]:
        found.setdefault(workflow, []).append(id)
    with acting_as(caller and replace(caller, asks="")):  # what is hidden is counted
        registered, more = await ask(ListWorkflows(checked_workflows_max))
    return found | {each.id: [] for each in registered if each.id not in found}, more is None


def _finding(place: Place, form: Form, ids: dict[str, None]) -> dict[str, Any]:
    said = place.as_object(ids) | {"kind": form.name, "class": form.data_class}
    if place.place == "kept":  # a key may be what was found
        said["examples"] = [key for key in said["examples"] if "@" not in key and not any(seen_in("", key))]
    return said | {"what_to_do": _advice(place, form.data_class)}


def _advice(place: Place, name: str) -> str:
    mark = f'"class": "{name}"'
    if place.place == "kept":
        return f"set it again with --class {name} and --subject; keep names out of keys"
    if place.place in ("tag", "note"):
        return f"a {place.place} cannot be marked: keep personal data out of it"
    if place.place == "input":
        return f"give the input {mark}"
    if place.place == "signal":
        return f"give the step that waits for it {mark}"
    return f"mark what the step reads, or give it {mark}"
