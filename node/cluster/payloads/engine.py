"""The engine as the API sees it: big inputs and signals are cut out of requests, what readers see is filled in.

A client may name what it has uploaded by `{"$payload": "<hex>"}` anywhere in its inputs or a signal. In answers a value
of more than `results_inline_max` in total stays such a name, with its size: it is fetched by GET /v1/payloads/…
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import AsyncIterator, Mapping, Sequence
from functools import partial
from typing import Any, Final

import msgspec

from node.caller import ITSELF, Caller, acting_as, current_caller
from node.cluster.forward import ClusterEngine
from node.cluster.payloads.aside import aside
from node.cluster.payloads.marking import Marking
from node.cluster.payloads.masking import on_record
from node.cluster.payloads.opening import Opening, callers_tenant
from node.cluster.payloads.service import PayloadService
from node.cluster.questions import A, Change, Question, answer_of, once_key_of
from node.coordinator.engine import ExecutionEvent, ExecutionView, StartRequest
from node.coordinator.idempotency import digest_by_name
from node.coordinator.operations import Fork
from node.errors import Conflict, NotFound, OutcomeUnknown, RequestInvalid, ThaiyyalError, TooLarge
from node.values.fields import mapper_of, values_in
from node.values.marking import MARKS_NEEDED, both, hidden_keys
from node.values.names import name_of
from node.values.policy_keys import (
    DRAW,
    KEY_FAILED,
    KeyInvalid,
    defaults_needed,
    failing_keys,
    keys_of,
    missing_keys,
)
from node.values.references import (
    MARK,
    VALUE_INLINE_MAX,
    Reference,
    ReferenceInvalid,
    fields_of,
    find,
    from_json_names,
    named_in_json,
    object_of,
    replaced,
)
from node.values.sealed import SEAL_MARK, TEXT_MARK_BYTES, for_store, from_store, is_opaque
from node.values.sealing import Sealer, Seals
from workflow import codec
from workflow.level2.decisions import FIELDS
from workflow.level2.questions import CHOICE, OF_RESULT, form_fields_max, name_chars_max
from workflow.messages import Marks

RESULTS_INLINE_MAX: Final = 8 * 1024 * 1024
"""Bytes of values that are put back into one answer; the bigger ones stay names."""
_NIL: Final = b"\xc0"
_DECISION: Final = frozenset(map(codec.encode, FIELDS))
_WAYS: Final = frozenset(map(codec.encode, ("approved", CHOICE)))
_ANSWER_FIELDS_MAX: Final = form_fields_max + len(FIELDS | OF_RESULT)
_KEYED_MAX: Final = 10_000  # workflows whose key expressions are remembered


class PayloadEngine(ClusterEngine):
    """ClusterEngine, with values of any size at its edge."""

    def __init__(self, *, payloads: PayloadService, opening: Opening, **parts: Any) -> None:
        super().__init__(**parts)
        self._payloads = payloads
        self._opening = opening
        opening.ask = super().ask
        self._marking = Marking(opening.ask, opening, payloads)
        self._keyed: dict[bytes | str, tuple[str, ...]] = {}
        """Key expressions that the leader has asked for, by workflow."""

    async def ask(self, question: Question[A] | Change[A], *, stale: bool = False) -> A:
        """See `questions.Ask`. The types of the fields say what is sealed, cut out and filled in, of the question and
        of its answer."""
        tenant = getattr(question, "tenant", None) or callers_tenant()
        fork = getattr(question, "operation", None)
        if isinstance(fork, Fork):
            answer = await self._fork(question, fork, tenant)
        else:
            answer = await super().ask(await self._closed(question, tenant), stale=stale)
        try:
            opened: A = await self._opened(
                answer, answer_of(type(question)), tenant, is_whole=getattr(question, "is_whole", False)
            )
        except ThaiyyalError as error:
            if not isinstance(question, Change):
                raise
            opened = _as_far_as_readable(answer, error)
            if isinstance(opened, ThaiyyalError):
                raise opened from None
        return opened

    async def start(
        self, requests: Sequence[StartRequest], *, wait_s: float = 0.0
    ) -> list[ExecutionView | ThaiyyalError]:
        """See Engine."""
        if self._opening.has_older_members:
            requests = [
                msgspec.structs.replace(request, inputs=self._opening.for_members(request.inputs))
                if request.inputs is not None
                else request
                for request in requests
            ]
        sealers: dict[str, Sealer | None] = {}
        refused: dict[str, ThaiyyalError] = {}
        is_plain, has_slots = True, False
        for request in requests:
            has_slots = has_slots or request.slot is not None
            if request.tenant in refused:
                continue
            if request.tenant not in sealers:
                try:
                    sealers[request.tenant] = await self._opening.sealer_for_new(request.tenant)
                except ThaiyyalError as error:
                    refused[request.tenant] = error
                    continue
            is_plain = is_plain and sealers[request.tenant] is None and _is_plain(request.inputs)
        if has_slots:
            requests = [_with_slot(request, sealers.get(request.tenant)) for request in requests]
        if refused:
            others = [request for request in requests if request.tenant not in refused]
            started = iter(await self.start(others, wait_s=wait_s) if others else [])
            return [refused.get(request.tenant) or next(started) for request in requests]
        if self._opening.can_mark and any(marks := [await self._marks_for(request) for request in requests]):
            views = await self._start_marked(requests, marks, wait_s, sealers)
        elif is_plain:
            views = await super().start(requests, wait_s=wait_s)
        else:
            views = await self._start_cut(requests, wait_s, sealers)
        for place, view in enumerate(views):
            if type(view) is RequestInvalid and view.detail_code == MARKS_NEEDED:
                told = await self._marks_for(requests[place], is_told=True)
                [views[place]] = await self._start_marked([requests[place]], [told], wait_s, sealers)
            answer = views[place]
            if type(answer) is RequestInvalid and answer.detail_code == Conflict.code:
                views[place] = await self._repeated(requests[place], sealers, wait_s) or answer
            elif not isinstance(answer, ThaiyyalError) and (answer.error is not None or _is_closed(answer)):
                views[place] = await self._for_starter(answer, requests[place].by)
        return views

    async def _repeated(
        self, request: StartRequest, sealers: Mapping[str, Sealer | None], wait_s: float
    ) -> ExecutionView | ThaiyyalError | None:
        """Its idempotency key stands for another digest. That of marked inputs is keyed, and a label may have moved
        between a version with marks and one without. None: that cannot be the cause."""
        tenant, inputs = request.tenant, request.inputs or b""
        if request.known_as or request.digest or request.workflow_id is None:
            return None
        if sealers[tenant] is not None or not self._opening.may_have_marks(tenant):
            return None
        try:
            marker = await self._marking.marker(tenant)
        except ThaiyyalError as error:
            return error
        known_as = digest_by_name(request, inputs), digest_by_name(request, marker.digest(inputs))
        [view] = await self.start([msgspec.structs.replace(request, known_as=known_as)], wait_s=wait_s)
        return view

    async def _for_starter(self, view: ExecutionView, by: Caller | None) -> ExecutionView | ThaiyyalError:
        """Starts share batches: the running task works for nobody. Who repeats a start may be somebody else."""
        before = on_record.set(None)
        try:
            with acting_as(by or Caller(ITSELF, view.tenant, "", "none")):
                opened: ExecutionView = await self._opened(
                    view, ExecutionView, view.tenant, is_own=not view.deduplicated
                )
        except ThaiyyalError as error:
            opened = _as_far_as_readable(view, error)
        finally:
            on_record.reset(before)
        return opened

    async def _marks_for(
        self, request: StartRequest, *, is_told: bool = False
    ) -> Marks | ThaiyyalError | None:
        is_big = (
            not _is_plain(request.inputs) or len(request.inputs or b"") > VALUE_INLINE_MAX // 2
        )  # sealed, it grows
        try:
            return both(
                await self._marking.marks_for(request, is_big=is_big, is_told=is_told), request.more_marks
            )
        except ThaiyyalError as error:
            return error

    async def _start_marked(
        self,
        requests: Sequence[StartRequest],
        marks: Sequence[Marks | ThaiyyalError | None],
        wait_s: float,
        sealers: Mapping[str, Sealer | None],
    ) -> list[ExecutionView | ThaiyyalError]:
        known = [
            msgspec.structs.replace(request, marks=each)
            for request, each in zip(requests, marks, strict=True)
            if not isinstance(each, ThaiyyalError)
        ]
        started = iter(await self._start_cut(known, wait_s, sealers))
        return [each if isinstance(each, ThaiyyalError) else next(started) for each in marks]

    async def _start_cut(
        self, requests: Sequence[StartRequest], wait_s: float, sealers: Mapping[str, Sealer | None]
    ) -> list[ExecutionView | ThaiyyalError]:
        """Each request by itself: one that cannot be stored does not keep the others from starting."""
        cut: list[StartRequest | ThaiyyalError | None] = [
            self._sealed_request(request, sealers[request.tenant]) for request in requests
        ]
        for place, request in enumerate(requests):
            if request.marks is not None and _is_plain(request.inputs):  # it waits for nobody, as a rule
                cut[place] = await self._cut_request(request, sealers[request.tenant])
        if None in cut:
            works = [
                self._cut_request(request, sealers[request.tenant])
                for request, done in zip(requests, cut, strict=True)
                if done is None
            ]
            rest = iter(await asyncio.gather(*works))
            cut = [next(rest) if each is None else each for each in cut]
        accepted = [each for each in cut if isinstance(each, StartRequest)]
        started = iter(await super().start(accepted, wait_s=wait_s) if accepted else [])
        views = [each if isinstance(each, ThaiyyalError) else next(started) for each in cut]
        for place, (request, view) in enumerate(zip(requests, views, strict=True)):
            sealer = sealers[request.tenant]
            if (sealer is not None or request.marks is not None) and isinstance(view, RequestInvalid):
                views[place] = await self._start_with_keys(request, sealer, view, wait_s)
        return views

    async def _start_with_keys(
        self,
        request: StartRequest,
        sealer: Sealer | None,
        answer: ExecutionView | ThaiyyalError,
        wait_s: float,
    ) -> ExecutionView | ThaiyyalError:
        """Again, while the leader asks for keys: that of a release, those of the version that it draws, and those of
        another one if the label has moved meanwhile. The leader hears of a key that fails, which may count in a
        release."""
        why: RequestInvalid | None = None
        for _ in range(4):
            if not isinstance(answer, RequestInvalid) or (missing := missing_keys(answer)) is None:
                break
            self._remember_keys(request, missing)
            again = await self._cut_request(request, sealer, defaults_needed(answer))
            if isinstance(again, RequestInvalid) and request.workflow_id is not None:
                inputs = _merged(defaults_needed(answer), request.inputs)
                failing = failing_keys(answer, inputs, request.tenant, request.execution_id)
                if failed := sorted(failing.difference(request.failed_keys)):
                    request = msgspec.structs.replace(request, failed_keys=(*request.failed_keys, *failed))
                    why, again = why or again, await self._cut_request(request, sealer)
            [answer] = (
                await super().start([again], wait_s=wait_s) if isinstance(again, StartRequest) else [again]
            )
        if why is not None and isinstance(answer, RequestInvalid) and answer.detail_code == KEY_FAILED:
            return why
        return answer

    def _sealed_request(
        self, request: StartRequest, sealer: Sealer | None
    ) -> StartRequest | ThaiyyalError | None:
        """The usual request, for which nobody has to be asked; None: it is another one."""
        inputs = request.inputs
        if sealer is None or request.marks is not None or not _is_plain(inputs):
            return None
        try:
            digest = request.digest
            if request.idempotency_key is not None:
                digest = digest or sealer.digest(inputs or b"")
            keys = self._keys_of(request, sealer, None)
            if inputs is not None:
                fields = fields_of(inputs)
                inputs = sealer.seal(inputs) if fields is None else sealer.seal_fields(fields)
        except ReferenceInvalid as error:
            return RequestInvalid(f"the inputs are no value: {error}", status=400)
        if inputs is not None and len(inputs) > VALUE_INLINE_MAX:
            return None
        return msgspec.structs.replace(request, inputs=inputs, digest=digest, keys=keys)

    async def _cut_request(
        self, request: StartRequest, sealer: Sealer | None, defaults: bytes | None = None
    ) -> StartRequest | ThaiyyalError:
        given = request.inputs
        if sealer is None and request.marks is None and _is_plain(given):
            return request
        try:
            is_named = given is not None and not request.is_literal and not _is_plain(given)
            inputs = await self._named(given, request.tenant) if given is not None and is_named else None
            inputs = given if inputs is None else inputs
            if request.marks is not None:
                inputs, row = await self._marking.inputs(
                    inputs, request.marks, request.tenant, request.execution_id
                )
                request = msgspec.structs.replace(request, row=row)
            marker = sealer or (request.marks and await self._marking.marker(request.tenant))
            if marker:
                request = msgspec.structs.replace(
                    request,
                    digest=request.digest
                    or (b"" if request.idempotency_key is None else marker.digest(given or b"")),
                    keys=self._keys_of(request, marker, defaults),
                )
            if marker and sealer is None and request.marks is not None and request.slot is not None:
                slots = {request.slot_of: request.slot}
                slots = hidden_keys(
                    slots,
                    given,
                    request.marks,
                    marker,
                    tenant=request.tenant,
                    execution_id=request.execution_id,
                )
                request = msgspec.structs.replace(request, slot=slots[request.slot_of])
            if sealer is not None:
                fields = fields_of(inputs) if inputs is not None else None
                inputs = sealer.seal_fields(fields) if fields is not None else inputs
            if inputs is not None:
                inputs = await self._cut_fields(inputs, request.tenant)
        except ThaiyyalError as error:
            return error
        return msgspec.structs.replace(request, inputs=inputs)

    def _remember_keys(self, request: StartRequest, expressions: list[str]) -> None:
        if len(self._keyed) >= _KEYED_MAX:
            self._keyed.clear()
        self._keyed[_workflow_of(request)] = tuple(expressions)

    def _keys_of(self, request: StartRequest, sealer: Seals, defaults: bytes | None) -> dict[str, str]:
        """What stands for the keys of the workflow's policies, computed before anything is sealed. Those that are not
        known here, or need the defaults of inputs, the leader asks for. Raises RequestInvalid."""
        found: dict[str, str] = {}
        inputs = _merged(defaults, request.inputs)
        for text in self._keyed.get(_workflow_of(request), ()):
            seen = (
                request.inputs if text.startswith(DRAW) else inputs
            )  # defaults are those of the version drawn
            try:
                found |= _marked_keys(
                    [text], seen, request.tenant, request.execution_id, sealer, request.marks
                )
            except RequestInvalid:
                if defaults is not None:
                    raise
        return found

    async def _named(self, value: bytes, tenant: str) -> bytes:
        """With references in the place of `{"$payload": …}`. Raises RequestInvalid for what the tenant has not."""
        try:
            names = named_in_json(value)
            if not names:
                return value
            known: dict[bytes, Reference] = {}
            for name in names:
                known[name] = (await self._payloads.look(name, tenant)).view.reference
                await self._marking.check_upload(name, tenant)
            return from_json_names(value, known)
        except NotFound as error:
            raise RequestInvalid(error.message, code="payload_unknown") from None
        except ReferenceInvalid as error:
            raise RequestInvalid(f"the value cannot be read: {error}", status=400) from None

    async def _cut_fields(self, inputs: bytes, tenant: str) -> bytes:
        """The biggest fields become references until the rest fits."""
        if len(inputs) <= VALUE_INLINE_MAX:
            return inputs
        fields = await aside(len(inputs), partial(fields_of, inputs))
        if fields is None:
            return await self._cut(inputs, tenant)
        left = len(inputs)
        for place in sorted(range(len(fields)), key=lambda place: -len(fields[place][1])):
            key, value = fields[place]
            if left <= VALUE_INLINE_MAX or len(value) < 1024:
                break
            reference = await self._cut(value, tenant)
            left += len(reference) - len(value)
            fields[place] = (key, reference)
        return object_of(fields)

    async def _cut(self, value: bytes, tenant: str) -> bytes:
        value = await aside(len(value), partial(for_store, value))
        if MARK in value:
            raise TooLarge(
                f"a value that names payloads may have up to {VALUE_INLINE_MAX} bytes besides, not {len(value)}"
            )
        return (await self._payloads.keep(value, tenant=tenant)).encoded()

    async def _stored(
        self, value: bytes, tenant: str, *, is_big: bool = True, marked: Seals | None = None
    ) -> bytes:
        """A value as it may enter the state: sealed where that is to be. What `is_big` in one of any size becomes a
        reference; in a decision that is a part of it, as the coordinator has to read the rest. `marked`: seals
        with the classes that it has."""
        value = self._opening.for_members(value)
        sealer = marked or await self._opening.sealer_for_new(tenant)
        if not is_big:
            return value if sealer is None else sealer.seal(value)
        caller = current_caller()
        may_name = caller is None or caller.role != ""  # what a stranger sends is taken as it is written
        if may_name and not _is_plain(value):
            value = await self._named(value, tenant)
        if marked is not None and MARK in value and may_name:  # the files of a link's form come sealed
            async with self._marking.room_for(value):
                return await self._sealed_and_cut(await self._marking.filled(value, tenant), marked, tenant)
        return await self._sealed_and_cut(value, sealer, tenant)

    async def _sealed_and_cut(self, value: bytes, sealer: Seals | None, tenant: str) -> bytes:
        size = len(value)
        fields = await aside(size, partial(fields_of, value)) if size > VALUE_INLINE_MAX else None
        if fields is not None and _is_decision([name for name, _ in fields]):
            value = value if sealer is None else await aside(size, partial(sealer.seal_fields, fields))
            return await self._cut_fields(value, tenant)
        if sealer is not None:
            value = await aside(size, partial(sealer.seal, value))
        return await self._cut(value, tenant) if len(value) > VALUE_INLINE_MAX else value

    async def _fork(self, question: Question[A] | Change[A], fork: Fork, tenant: str) -> A:
        """A start of its own. When its inputs are sealed, the leader asks for the keys of the workflow's policies."""
        inputs, results = fork.inputs, fork.results
        sealer = await self._opening.sealer_for_new(tenant)
        asked = msgspec.msgpack.encode([inputs, sorted(results.items())])
        entry = await self._marking.entry_for(question, tenant, is_big=True)
        marked = entry.sealer(await self._opening.class_key(tenant)) if entry is not None else None
        marker = sealer or (await self._marking.marker(tenant) if entry is not None else None)
        digest = marker.digest(asked) if marker is not None else b""
        kept = {step: await self._stored(value, tenant, marked=marked) for step, value in results.items()}
        if isinstance(question, Change):  # else it is a dry run
            await self._marking.entered(entry, list(results.values()))
        fork = msgspec.structs.replace(fork, results=kept, digest=digest)
        given = None if inputs is None else self._opening.for_members(inputs)
        inputs = None if given is None else await self._named(given, tenant)
        if entry is not None:
            marks = Marks() if inputs is None else entry.marks
            inputs, row = await self._marking.inputs(inputs, marks, tenant, fork.id)
            fork = msgspec.structs.replace(fork, row=msgspec.msgpack.encode(row))
        if inputs is None:
            return await super().ask(_of_fork(question, fork))
        fields = fields_of(inputs)
        keys: dict[str, str] | None = None if entry is None else {}
        if sealer is not None and fields is not None:
            inputs, keys = sealer.seal_fields(fields), {}
        inputs = await self._cut_fields(inputs, tenant)
        fork = msgspec.structs.replace(fork, inputs=inputs, keys=keys)
        try:
            return await super().ask(_of_fork(question, fork))
        except RequestInvalid as error:
            missing = missing_keys(error)
            if missing is None or marker is None:
                raise
            bound = _merged(defaults_needed(error), given)
        keys = _marked_keys(
            missing, bound, tenant, fork.id, marker, entry.marks if entry is not None else None
        )
        return await super().ask(_of_fork(question, msgspec.structs.replace(fork, keys=keys)))

    async def get(
        self, execution_id: str, *, steps: bool = False, wait_s: float = 0.0, stale: bool = False
    ) -> ExecutionView:
        """See Engine."""
        return await self._filled(await super().get(execution_id, steps=steps, wait_s=wait_s, stale=stale))

    async def events(self, execution_id: str, *, after: int = 0) -> AsyncIterator[ExecutionEvent]:
        """See Engine."""
        events = super().events(execution_id, after=after)
        try:
            async for event in events:
                yield await self._opening.texts(event)
        finally:
            if hasattr(events, "aclose"):
                await events.aclose()

    async def _closed(self, question: Any, tenant: str) -> Any:
        """As it may leave this node."""
        mapper = mapper_of(question.__class__)
        given = values_in(question, mapper) if mapper is not None else []
        if mapper is None or not given:
            return question
        has_big = not all(_is_plain(value) and len(value) <= VALUE_INLINE_MAX // 2 for value, _ in given)
        entry = await self._marking.entry_for(question, tenant, is_big=has_big)
        marked = entry.sealer(await self._opening.class_key(tenant)) if entry is not None else None
        stored = iter(
            [await self._stored(value, tenant, is_big=is_big, marked=marked) for value, is_big in given]
        )
        await self._marking.entered(entry, [value for value, _ in given])
        question = mapper(question, lambda *_: next(stored))
        sealer = await self._opening.sealer_for_new(tenant)
        key, is_digest = once_key_of(question.__class__) or ("", False)
        if sealer is None or not is_digest or not getattr(question, key):
            return question
        # Made of the value without a key, it would tell whoever tries values which one it is.
        keyed = sealer.digest(getattr(question, key).encode()).hex()
        return msgspec.structs.replace(question, **{key: keyed})

    # ---- answers ----------------------------------------------------------------------------------------------

    async def _opened(
        self, answer: Any, kind: Any, tenant: str, *, is_own: bool = False, is_whole: bool = False
    ) -> Any:
        """As its reader may see it."""
        tenant = getattr(answer, "tenant", tenant)
        if type(answer) is ExecutionView and answer.error is None and answer.steps is None:
            return await self._with_results(answer, is_own=is_own)
        if (known := on_record.get()) is not None:  # the leader has opened these to compute it
            known.update(getattr(answer, "on_record", ()))
        mapper = mapper_of(kind)
        values = [value for value, _ in values_in(answer, mapper)] if mapper is not None else []
        values = await self._filled_values(values, tenant) if any(map(_hides, values)) else []
        answer, opened = await self._opening.answer(answer, values, tenant, is_own=is_own, is_whole=is_whole)
        if mapper is None or not opened:
            return answer
        filled = iter(opened)
        return mapper(answer, lambda *_: next(filled))

    async def _with_results(self, view: ExecutionView, *, is_own: bool) -> ExecutionView:
        """The short way of the usual answer, which has no texts of errors."""
        results, final = view.node_results, view.final_output
        closed = [value for value in (*results.values(), final) if value is not None and _hides(value)]
        if any(MARK in value for value in closed):
            values = await self._filled_values(closed, view.tenant)
        else:
            values = closed = list(dict.fromkeys(closed))
        _, values = await self._opening.answer(None, values, view.tenant, is_own=is_own)
        opened = dict(zip(closed, values, strict=True))
        results = {step: opened.get(value, value) for step, value in results.items()}
        return msgspec.structs.replace(
            view, node_results=results, final_output=final and opened.get(final, final)
        )

    async def _filled(self, view: ExecutionView) -> ExecutionView:
        """The same of an execution. Most have nothing that is closed."""
        if view.error is None and view.steps is None and not _is_closed(view):
            return view
        opened: ExecutionView = await self._opened(view, ExecutionView, view.tenant)
        return opened

    async def _filled_values(self, values: Sequence[bytes], tenant: str) -> list[bytes]:
        """With values in the place of references, the small ones first; the rest as names."""
        found = {reference: None for value in values for reference in find(value)}
        texts: dict[Reference, bytes] = {}
        left = RESULTS_INLINE_MAX
        for reference in sorted(found, key=lambda reference: reference.size):
            times = sum(value.count(reference.encoded()) for value in values)
            if reference.size * times <= left:
                left -= reference.size * times
                texts[reference] = await self._text(reference, tenant)
            else:
                texts[reference] = name_of(reference)
        return [replaced(value, texts.__getitem__) for value in values]

    async def _text(self, reference: Reference, tenant: str) -> bytes:
        try:
            chunks = [chunk async for chunk in self._payloads.read(reference.hash, tenant)]
            return from_store(b"".join(chunks))
        except NotFound:
            return name_of(reference)  # kept no longer than payloads.history_keep_s


def _with_slot(request: StartRequest, sealer: Sealer | None) -> StartRequest:
    """Turns are shared under a key as policies' slots are: where values are sealed, under what stands for it."""
    if request.slot is None or sealer is None:
        return request
    return msgspec.structs.replace(request, slot=sealer.mark("key", request.slot))


def _of_fork(question: Question[A] | Change[A], fork: Fork) -> Question[A] | Change[A]:
    return msgspec.structs.replace(question, operation=fork)


def _is_decision(names: Sequence[bytes]) -> bool:
    """By the encoded names of its fields: could it be one, with the answers to a form or without?"""
    if _WAYS.isdisjoint(names):
        return _DECISION.issuperset(names)
    return len(names) <= _ANSWER_FIELDS_MAX and all(len(name) <= 4 * name_chars_max + 5 for name in names)


def _is_plain(value: bytes | None) -> bool:
    return value is None or (len(value) <= VALUE_INLINE_MAX and b"\xa8$payload" not in value)


def _as_far_as_readable(answer: Any, error: ThaiyyalError) -> Any:
    """The answer to a start or change that is durable, though it cannot be filled in now: results stay names. What is
    sealed has none: then it is an error, but none that says that nothing was done."""
    if not isinstance(answer, ExecutionView):
        return OutcomeUnknown(f"this is done, and its answer cannot be read now: {error.message}")
    values = [*answer.node_results.values(), answer.final_output or _NIL]
    if answer.error is not None:
        values.append(answer.error.message.encode())
    if not any(SEAL_MARK in value or TEXT_MARK_BYTES in value for value in values):
        return answer
    return OutcomeUnknown(
        f"this is done, and the results of execution {answer.id} cannot be read now: {error.message}"
    )


def _is_closed(view: ExecutionView) -> bool:
    """Is there something that a reader could not read?"""
    return any(map(_hides, view.node_results.values()))  # the final output is one of these


def _hides(value: bytes) -> bool:
    """Numbers, which most results are, are shorter than any mark with something behind it."""
    return len(value) > len(TEXT_MARK_BYTES) and (is_opaque(value) or TEXT_MARK_BYTES in value)


def _marked_keys(
    expressions: Sequence[str],
    inputs: bytes | None,
    tenant: str,
    execution_id: str,
    sealer: Seals,
    marks: Marks | None,
) -> dict[str, str]:
    """What stands for the key that each of these gives. Raises RequestInvalid."""
    try:
        keys = keys_of(expressions, inputs, tenant, execution_id)
    except KeyInvalid as error:
        raise RequestInvalid(str(error)) from None
    if marks is not None and not isinstance(sealer, Sealer):
        found = dict(zip(expressions, keys, strict=True))
        return hidden_keys(found, inputs, marks, sealer, tenant=tenant, execution_id=execution_id)
    return {
        text: sealer.mark("key", key) if key or not text.startswith(DRAW) else ""
        for text, key in zip(expressions, keys, strict=True)
    }


def _merged(defaults: bytes | None, inputs: bytes | None) -> bytes | None:
    """Encoded inputs with these defaults."""
    if defaults is None:
        return inputs
    given = fields_of(inputs) if inputs is not None else []
    return object_of(list({**dict(fields_of(defaults) or []), **dict(given or [])}.items()))


def _workflow_of(request: StartRequest) -> bytes | str:
    if request.workflow is not None:
        return hashlib.sha256(request.workflow).digest()
    return f"{request.workflow_id}@{request.version}"
