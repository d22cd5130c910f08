"""Marked values on their way in: sealed by the node that takes them, before anything of them is stored or sent on."""

from __future__ import annotations

import asyncio
import hashlib
from contextlib import AbstractAsyncContextManager, aclosing, nullcontext
from functools import partial
from typing import Any, Final

from msgspec.structs import replace

from node.caller import acting_as, current_caller
from node.cluster.payloads.aside import aside
from node.cluster.payloads.opening import Opening
from node.cluster.payloads.questions import GetEntry, GetMarks, NoteUploads
from node.cluster.payloads.service import PayloadService
from node.cluster.questions import Ask
from node.coordinator.engine import StartRequest
from node.coordinator.leader.marking import Entry
from node.errors import NotFound, RequestInvalid, TooLarge
from node.values.class_keys import ClassKeys
from node.values.marked import VALUE_MARK, Lock, has_marks, is_marked
from node.values.marking import classes_of_input, is_mask, mark_fields, masked_input
from node.values.references import (
    CHUNK_BYTES,
    MARK,
    PAYLOAD_BYTES_MAX,
    VALUE_INLINE_MAX,
    Reference,
    ReferenceInvalid,
    fields_of,
    find,
    named_in_json,
    object_of,
    reference_of,
    replaced,
)
from node.values.sealed import SEAL_MARK, for_store, from_store
from node.values.sealing import Seals
from node.values.subjects import SubjectInvalid
from workflow.codec import BYTES, code_of
from workflow.messages import Marks, NewKey

_KNOWN_MAX: Final = 10_000  # workflows whose marks are remembered, and payloads that have none
_BIG_AT_ONCE_MAX: Final = 2  # each is in memory several times


class Marking:
    """The API node's side. What it remembers of a workflow may be old: then the leader refuses the start."""

    def __init__(self, ask: Ask, opening: Opening, payloads: PayloadService) -> None:
        self._ask = ask
        self._opening = opening
        self._payloads = payloads
        self._markers: dict[str, Seals] = {}
        self._known: dict[tuple[object, ...], Marks | None] = {}
        self._unmarked: set[bytes] = set()
        self._room = asyncio.Semaphore(_BIG_AT_ONCE_MAX)

    async def marks_for(
        self, request: StartRequest, *, is_big: bool = False, is_told: bool = False
    ) -> Marks | None:
        """Of its workflow. `is_big`: the inputs are stored before the leader sees them, so nothing old will do.
        `is_told`: the leader has said that they are others. Raises what the start would."""
        sent = request.workflow
        may_be = sent is None or b'"class"' in sent or b'"subject"' in sent
        if not is_told and not self._opening.may_have_marks(request.tenant, or_unheard=is_big or may_be):
            return None
        id = request.workflow_id or request.draft_of
        name = (request.tenant, id, request.version, sent and hashlib.sha256(sent).digest())
        if name in self._known and not is_big and not is_told:
            return self._known[name]
        try:
            marks = await self._ask(GetMarks(request.tenant, sent, id, request.version))
        except NotFound:
            return self._known.get(name)  # the repetition of a start needs no workflow
        if len(self._known) >= _KNOWN_MAX:
            self._known.clear()
        self._known[name] = marks
        return marks

    async def entry_for(self, question: Any, tenant: str, *, is_big: bool) -> Entry | None:
        """How the values of a question about an execution are sealed; None: by no class."""
        id = getattr(question, "execution_id", None)
        if id is None or not self._opening.may_have_marks(tenant, or_unheard=is_big):
            return None
        return await self._ask(GetEntry(id, getattr(question, "step", ""), getattr(question, "name", "")))

    async def entered(self, entry: Entry | None, values: list[bytes]) -> None:
        """These values, as they were sent, are about to enter an execution: the uploads that they name are erased with
        it. Raises RequestInvalid for one that was copied from an answer with masks."""
        caller = current_caller()
        if entry is None or not entry.lock.classes or (caller is not None and not caller.role):
            return
        if any(is_mask(value, entry.lock.classes) for value in values):
            raise RequestInvalid("this is the mask of a value: give the value itself")
        if names := [name for value in values for name in named_in_json(value)]:
            with acting_as(None):  # it is no part of what others may have agreed to
                await self._ask(NoteUploads(entry.lock.row, names))

    async def marker(self, tenant: str) -> Seals:
        """For what is compared and never read."""
        if tenant not in self._markers:
            self._markers[tenant] = ClassKeys(await self._opening.class_key(tenant)).sealer(Lock(b"", ()))
        return self._markers[tenant]

    async def inputs(
        self, inputs: bytes | None, marks: Marks, tenant: str, execution_id: str
    ) -> tuple[bytes | None, NewKey]:
        """See `marked_inputs`. Raises RequestInvalid, TooLarge, and what storing a payload does."""
        tenant_key, row = await self._opening.class_key(tenant), bytes.fromhex(execution_id)
        try:
            if inputs is not None and (len(inputs) > CHUNK_BYTES or MARK in inputs):
                async with self.room_for(*_to_be_sealed(inputs, marks)):
                    return await self._big_inputs(inputs, marks, tenant, tenant_key, row)
            fields = (fields_of(inputs) if inputs is not None else None) or []
            key = _mark(tenant_key, marks, row, fields)
        except SubjectInvalid as error:
            raise RequestInvalid(str(error), code="subject_invalid") from None
        except ReferenceInvalid as error:
            raise RequestInvalid(f"the inputs are no value: {error}", status=400) from None
        return object_of(fields) if fields else inputs, key

    async def _big_inputs(
        self, inputs: bytes, marks: Marks, tenant: str, tenant_key: bytes, row: bytes
    ) -> tuple[bytes, NewKey]:
        """What marked inputs name is sealed with them, and the big ones are payloads afterwards."""
        uploads: list[Reference] = []
        fields = await aside(len(inputs), partial(fields_of, inputs))
        if fields is None:
            uploads = find(inputs)
            inputs = await self.filled(inputs, tenant)
            fields = await aside(len(inputs), partial(fields_of, inputs)) or []
        else:
            for place, (name, value) in enumerate(fields):
                if classes_of_input(marks, name) and (named := find(value)):
                    uploads += named
                    fields[place] = name, await self.filled(value, tenant)
        size = sum([len(value) for _, value in fields])
        key = await aside(size, partial(_mark, tenant_key, marks, row, fields))
        for place, (name, value) in enumerate(fields):
            if len(value) > VALUE_INLINE_MAX and is_marked(value):
                stored = await aside(len(value), partial(for_store, value))
                fields[place] = name, (await self._payloads.keep(stored, tenant=tenant)).encoded()
        names = tuple(dict.fromkeys([each.hash for each in uploads]))
        return object_of(fields) if fields else inputs, replace(key, uploads=names) if names else key

    def room_for(self, *values: bytes) -> AbstractAsyncContextManager[None]:
        """To be held while these values are in memory with the uploads that they name. Small ones wait for nobody."""
        size = sum([len(value) + sum([each.size for each in find(value)]) for value in values])
        return self._room if size > CHUNK_BYTES else nullcontext()

    async def filled(self, value: bytes, tenant: str) -> bytes:
        """With the uploads that it names in it, to be sealed with them. See `room_for`. Raises TooLarge."""
        named = find(value)
        size = len(value) + sum([each.size * value.count(each.encoded()) for each in named])
        if size > PAYLOAD_BYTES_MAX:
            raise TooLarge(
                f"a marked value has {size} bytes with the payloads that it names (limit {PAYLOAD_BYTES_MAX})"
            )
        opened = await self._opening.values([await self._upload(each, tenant) for each in named], tenant)
        if reference_of(value) is not None:
            return opened[0]
        return await aside(size, partial(replaced, value, dict(zip(named, opened, strict=True)).__getitem__))

    async def _upload(self, reference: Reference, tenant: str) -> bytes:
        chunks = [chunk async for chunk in self._payloads.read(reference.hash, tenant)]
        return await aside(reference.size, lambda: from_store(b"".join(chunks)))

    async def check_upload(self, name: bytes, tenant: str) -> None:
        """Raises RequestInvalid for a payload with marked values of an execution: no other one has their keys."""
        if name in self._unmarked or not self._opening.may_have_marks(tenant):
            return
        if await self._has_marks(name, tenant):
            text = f"payload {name.hex()} has marked data of an execution: download it, and send what you get"
            raise RequestInvalid(text, code="payload_unknown")
        if len(self._unmarked) >= _KNOWN_MAX:
            self._unmarked.clear()
        self._unmarked.add(name)

    async def _has_marks(self, name: bytes, tenant: str) -> bool:
        """Of a file, and of a value that is sealed as a whole, its beginning tells."""
        chunks = self._payloads.read(name, tenant)
        async with aclosing(chunks):
            last = await anext(chunks)
            if last.startswith(SEAL_MARK, 1) or code_of(last) == BYTES:
                return last.startswith(VALUE_MARK, 1)
            if has_marks(last):
                return True
            async for chunk in chunks:
                if has_marks(last := last[-64:] + chunk):
                    return True
        return False


def _to_be_sealed(inputs: bytes, marks: Marks) -> list[bytes]:
    fields = fields_of(inputs) if len(inputs) <= CHUNK_BYTES else None
    return [inputs] if fields is None else [value for name, value in fields if classes_of_input(marks, name)]


def _mark(tenant_key: bytes, marks: Marks, row: bytes, fields: list[tuple[bytes, bytes]]) -> NewKey:
    if name := masked_input(marks, fields):
        raise RequestInvalid(f"input {name!r} is the mask of a value: give the value itself")
    return mark_fields(tenant_key, marks, row, fields)
