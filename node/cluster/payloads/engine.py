"""The engine that the API uses. It moves large inputs and signals into payloads, and inlines them for readers.

A client can reference an upload as `{"$payload": "<hex>"}` anywhere in its inputs or a signal. Values that do not fit
into a response's `RESULTS_INLINE_MAX` are returned in the same form, with their size. The client fetches them with GET
/v1/payloads/…
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import AsyncIterator, Mapping, Sequence
from functools import partial
from typing import Any, Final

import msgspec

from node.authorization.caller import NODE_SUBJECT, Caller, acting_as, current_caller
from node.cluster.payloads.masking import recorded_reads
from node.cluster.payloads.offload import offload_if_large
from node.cluster.payloads.queries import GetSignalClassification
from node.cluster.payloads.service import PayloadService
from node.cluster.payloads.value_crypto import ValueCrypto, callers_tenant
from node.cluster.payloads.value_transform import ValueTransform
from node.cluster.rpc.forwarding import ClusterEngine
from node.cluster.rpc.queries import Mutation, Query, once_key_of, response_type_of
from node.coordinator.engine import ExecutionEvent, ExecutionView, StartRequest
from node.coordinator.idempotency import digest_by_name
from node.coordinator.operations import ForkOperation
from node.coordinator.state.extensions import Extensions
from node.errors import Conflict, NotFound, OutcomeUnknown, RequestInvalid, ThaiyyalError, TooLarge
from node.language import codec
from node.language.messages import WorkflowClassification
from node.language.v2.steps.approval_decisions import FIELDS
from node.language.v2.steps.approval_forms import (
    CHOICE,
    RESULT_METADATA_FIELDS,
    form_fields_max,
    name_chars_max,
)
from node.values.class_keys import class_encryptor_for
from node.values.classified_format import KeyScope, merge_classes
from node.values.classified_inputs import CLASSIFICATION_NEEDED, hash_classified_keys, merge_classifications
from node.values.credentials import ENCODED_MASK, Credentials, may_have_credentials
from node.values.encrypted_format import (
    ENCRYPTED_MARKER,
    ENCRYPTED_TEXT_MARKER_BYTES,
    for_store,
    from_store,
    is_opaque,
)
from node.values.encryption import Encryptor, TenantEncryptor
from node.values.fields import mapper_of, values_in
from node.values.json_references import to_json_reference
from node.values.policy_keys import (
    BUSINESS_KEY_PREFIX,
    KEY_FAILED,
    ROUTING_KEY_PREFIX,
    PolicyKeyInvalid,
    compute_policy_keys,
    defaults_needed,
    failing_keys,
    missing_keys,
)
from node.values.references import (
    REFERENCE_MARKER,
    VALUE_INLINE_MAX,
    PayloadReference,
    ReferenceInvalid,
    fields_of,
    find_json_references,
    find_references,
    object_of,
    replace_references,
    resolve_json_references,
)

RESULTS_INLINE_MAX: Final = 8 * 1024 * 1024
"""The total bytes of payloads that are inlined in one response. Larger values remain references."""
_NIL: Final = b"\xc0"
_DECISION: Final = frozenset(map(codec.encode, FIELDS))
_OUTCOME_FIELDS: Final = frozenset(map(codec.encode, ("approved", CHOICE)))
_ANSWER_FIELDS_MAX: Final = form_fields_max + len(FIELDS | RESULT_METADATA_FIELDS)
_KEYED_MAX: Final = 10_000  # workflows whose key expressions are remembered


class PayloadEngine(ClusterEngine):
    """A `ClusterEngine` that accepts and returns values of any size, and handles their encryption."""

    def __init__(
        self, *, payloads: PayloadService, opening: ValueCrypto, extensions: Extensions, **parts: Any
    ) -> None:
        super().__init__(**parts)
        self._payloads = payloads
        self._crypto = opening
        opening.call_leader = super().call_leader
        self._transform = extensions.only(ValueTransform).input_transform(
            opening.call_leader, opening, payloads
        )
        self._key_expressions: dict[bytes | str, tuple[str, ...]] = {}
        """The key expressions that the leader has requested, by workflow."""

    async def call_leader[A](self, request: Query[A] | Mutation[A], *, stale: bool = False) -> A:
        """Run a query or mutation on the leader. See `LeaderCaller`.

        The field types of the request and the response determine which values are encrypted, offloaded and inlined.
        """
        tenant = getattr(request, "tenant", None) or callers_tenant()
        fork = getattr(request, "operation", None)
        if isinstance(fork, ForkOperation):
            response = await self._fork(request, fork, tenant)
        else:
            response = await super().call_leader(await self._prepare_request(request, tenant), stale=stale)
        try:
            resolved: A = await self._resolve_response(
                response,
                response_type_of(type(request)),
                tenant,
                is_whole=getattr(request, "is_whole", False),
                masks_credentials=getattr(request, "masks_credentials", False),
            )
        except ThaiyyalError as error:
            if not isinstance(request, Mutation):
                raise
            resolved = _fallback_response(response, error)
            if isinstance(resolved, ThaiyyalError):
                raise resolved from None
        return resolved

    async def start(
        self, requests: Sequence[StartRequest], *, wait_s: float = 0.0
    ) -> list[ExecutionView | ThaiyyalError]:
        """See Engine."""
        if any(map(_has_copied_mask, requests)):
            others = [request for request in requests if not _has_copied_mask(request)]
            started = iter(await self.start(others, wait_s=wait_s) if others else [])
            return [_copied_mask() if _has_copied_mask(request) else next(started) for request in requests]
        encryptors: dict[str, TenantEncryptor | None] = {}
        refused: dict[str, ThaiyyalError] = {}
        is_plain, has_slots = True, False
        for request in requests:
            has_slots = has_slots or request.slot is not None
            if request.tenant in refused:
                continue
            if request.tenant not in encryptors:
                try:
                    encryptors[request.tenant] = await self._crypto.encryptor_for_new(request.tenant)
                except ThaiyyalError as error:
                    refused[request.tenant] = error
                    continue
            is_plain = is_plain and encryptors[request.tenant] is None and _is_plain(request.inputs)
            is_plain = is_plain and (request.options is None or request.options.signal is None)
        if has_slots:
            requests = [_with_slot(request, encryptors.get(request.tenant)) for request in requests]
        if refused:
            others = [request for request in requests if request.tenant not in refused]
            started = iter(await self.start(others, wait_s=wait_s) if others else [])
            return [refused.get(request.tenant) or next(started) for request in requests]
        if (self._crypto.checks_classification or not is_plain) and any(
            classification := [await self._classification_for(request) for request in requests]
        ):
            views = await self._start_classified(requests, classification, wait_s, encryptors)
        elif is_plain:
            views = await super().start(requests, wait_s=wait_s)
        else:
            views = await self._prepare_and_start(requests, wait_s, encryptors)
        for position, view in enumerate(views):
            if type(view) is RequestInvalid and view.detail_code == CLASSIFICATION_NEEDED:
                refreshed = await self._classification_for(requests[position], force_refresh=True)
                [views[position]] = await self._start_classified(
                    [requests[position]], [refreshed], wait_s, encryptors
                )
            response = views[position]
            if type(response) is RequestInvalid and response.detail_code == Conflict.code:
                views[position] = (
                    await self._retry_with_both_digests(requests[position], encryptors, wait_s) or response
                )
            elif not isinstance(response, ThaiyyalError) and (
                response.error is not None or _has_opaque_results(response)
            ):
                views[position] = await self._for_starter(response, requests[position].by)
        return views

    async def _retry_with_both_digests(
        self, request: StartRequest, encryptors: Mapping[str, TenantEncryptor | None], wait_s: float
    ) -> ExecutionView | ThaiyyalError | None:
        """Retry a start whose idempotency key is recorded with another digest, offering both forms of the digest.

        Classified inputs have a keyed digest, and a label may have moved between a version with classification and one
        without. Returns None if that cannot be the cause.
        """
        tenant, inputs = request.tenant, request.inputs or b""
        if request.known_as or request.digest or request.workflow_id is None:
            return None
        if encryptors[tenant] is not None or not (
            self._crypto.checks_classification and self._crypto.may_have_marks(tenant)
        ):
            return None
        try:
            hasher = await self._transform.hasher(tenant)
        except ThaiyyalError as error:
            return error
        known_as = digest_by_name(request, inputs), digest_by_name(request, hasher.digest(inputs))
        [view] = await self.start([msgspec.structs.replace(request, known_as=known_as)], wait_s=wait_s)
        return view

    async def _for_starter(self, view: ExecutionView, by: Caller | None) -> ExecutionView | ThaiyyalError:
        """Resolve a start's response with the permissions of its caller, `by`.

        Starts are batched, so the running task has no caller. A duplicate start may come from someone other than the
        original caller.
        """
        before = recorded_reads.set(None)
        try:
            with acting_as(by or Caller(NODE_SUBJECT, view.tenant, "", "none")):
                resolved: ExecutionView = await self._resolve_response(
                    view, ExecutionView, view.tenant, is_own=not (view.deduplicated or view.combines_starts)
                )
        except ThaiyyalError as error:
            resolved = _fallback_response(view, error)
        finally:
            recorded_reads.reset(before)
        return resolved

    def _may_become_payload(self, value: bytes | None) -> bool:
        """Return whether a value may be stored before the leader sees it. Encryption adds to its size."""
        return not _is_plain(value) or (
            self._crypto.checks_classification and len(value or b"") > VALUE_INLINE_MAX // 2
        )

    async def _classification_for(
        self, request: StartRequest, *, force_refresh: bool = False
    ) -> WorkflowClassification | ThaiyyalError | None:
        is_big = self._may_become_payload(request.inputs)
        if (signal := request.signal) is not None:
            is_big = is_big or self._may_become_payload(signal.payload)
        if not (is_big or force_refresh or self._crypto.checks_classification):
            return None
        try:
            return merge_classifications(
                await self._transform.classification_for(request, is_big=is_big, force_refresh=force_refresh),
                request.extra_classification,
            )
        except ThaiyyalError as error:
            return error

    async def _start_classified(
        self,
        requests: Sequence[StartRequest],
        classification: Sequence[WorkflowClassification | ThaiyyalError | None],
        wait_s: float,
        encryptors: Mapping[str, TenantEncryptor | None],
    ) -> list[ExecutionView | ThaiyyalError]:
        known = [
            msgspec.structs.replace(request, marks=each)
            for request, each in zip(requests, classification, strict=True)
            if not isinstance(each, ThaiyyalError)
        ]
        started = iter(await self._prepare_and_start(known, wait_s, encryptors))
        return [each if isinstance(each, ThaiyyalError) else next(started) for each in classification]

    async def _prepare_and_start(
        self,
        requests: Sequence[StartRequest],
        wait_s: float,
        encryptors: Mapping[str, TenantEncryptor | None],
    ) -> list[ExecutionView | ThaiyyalError]:
        """Prepare each request separately and start them, so that one failure to store does not block the others."""
        cut: list[StartRequest | ThaiyyalError | None] = [
            self._encrypt_small_request(request, encryptors[request.tenant]) for request in requests
        ]
        for position, request in enumerate(requests):
            if request.marks is not None and _is_plain(request.inputs):  # usually completes without waiting
                cut[position] = await self._prepare_start(request, encryptors[request.tenant])
        if None in cut:
            works = [
                self._prepare_start(request, encryptors[request.tenant])
                for request, done in zip(requests, cut, strict=True)
                if done is None
            ]
            rest = iter(await asyncio.gather(*works))
            cut = [next(rest) if each is None else each for each in cut]
        accepted = [each for each in cut if isinstance(each, StartRequest)]
        started = iter(await super().start(accepted, wait_s=wait_s) if accepted else [])
        views = [each if isinstance(each, ThaiyyalError) else next(started) for each in cut]
        for position, (request, view) in enumerate(zip(requests, views, strict=True)):
            encryptor = encryptors[request.tenant]
            if (encryptor is not None or request.marks is not None) and isinstance(view, RequestInvalid):
                views[position] = await self._start_with_keys(request, encryptor, view, wait_s)
        return views

    async def _start_with_keys(
        self,
        request: StartRequest,
        encryptor: TenantEncryptor | None,
        response: ExecutionView | ThaiyyalError,
        wait_s: float,
    ) -> ExecutionView | ThaiyyalError:
        """Resend a start for as long as the leader requests more policy keys.

        It may need the key of a canary release, the keys of the selected version, and those of another version if the
        label has moved. Keys that fail to evaluate are reported to the leader, because they can count in a canary
        release.
        """
        why: RequestInvalid | None = None
        for _ in range(4):
            if not isinstance(response, RequestInvalid) or (missing := missing_keys(response)) is None:
                break
            self._remember_keys(request, missing)
            again = await self._prepare_start(request, encryptor, defaults_needed(response))
            if isinstance(again, RequestInvalid) and request.workflow_id is not None:
                inputs = _with_defaults(defaults_needed(response), request.inputs)
                failing = failing_keys(response, inputs, request.tenant, request.execution_id)
                if failed := sorted(failing.difference(request.failed_keys)):
                    request = msgspec.structs.replace(request, failed_keys=(*request.failed_keys, *failed))
                    why, again = why or again, await self._prepare_start(request, encryptor)
            [response] = (
                await super().start([again], wait_s=wait_s) if isinstance(again, StartRequest) else [again]
            )
        if why is not None and isinstance(response, RequestInvalid) and response.detail_code == KEY_FAILED:
            return why
        return response

    def _encrypt_small_request(
        self, request: StartRequest, encryptor: TenantEncryptor | None
    ) -> StartRequest | ThaiyyalError | None:
        """Encrypt a small, unclassified request without remote calls. Returns None for any other request."""
        inputs = request.inputs
        if encryptor is None or request.marks is not None or request.signal or not _is_plain(inputs):
            return None
        try:
            digest = request.digest
            if request.idempotency_key is not None:
                digest = digest or encryptor.digest(inputs or b"")
            keys = self._keys_of(request, encryptor, None)
            if inputs is not None:
                fields = fields_of(inputs)
                inputs = encryptor.encrypt(inputs) if fields is None else encryptor.encrypt_fields(fields)
        except ReferenceInvalid as error:
            return RequestInvalid(f"the inputs are not a valid value: {error}", status=400)
        if inputs is not None and len(inputs) > VALUE_INLINE_MAX:
            return None
        return msgspec.structs.replace(request, inputs=inputs, digest=digest, keys=keys)

    async def _prepare_start(
        self, request: StartRequest, encryptor: TenantEncryptor | None, defaults: bytes | None = None
    ) -> StartRequest | ThaiyyalError:
        given = request.inputs
        if encryptor is None and request.marks is None and request.signal is None and _is_plain(given):
            return request
        try:
            is_named = given is not None and not request.is_literal and not _is_plain(given)
            inputs = (
                await self._resolve_uploads(given, request.tenant) if given is not None and is_named else None
            )
            inputs = given if inputs is None else inputs
            if request.marks is not None and not request.only_signals:
                inputs, row = await self._transform.encrypt_inputs(
                    inputs, request.marks, request.tenant, request.execution_id
                )
                request = msgspec.structs.replace(request, row=row)
            if inputs is not None and is_named and not request.only_signals:
                inputs = await self._transform.decrypt_uploads(inputs, request.tenant)
            request = await self._prepare_signal(request)
            hasher = encryptor or (request.marks and await self._transform.hasher(request.tenant))
            if hasher:
                request = msgspec.structs.replace(
                    request,
                    digest=request.digest
                    or (b"" if request.idempotency_key is None else hasher.digest(given or b"")),
                    keys=self._keys_of(request, hasher, defaults),
                )
            if hasher and encryptor is None and request.marks is not None and request.slot is not None:
                slots = {request.slot_of: request.slot}
                slots = hash_classified_keys(
                    slots,
                    given,
                    request.marks,
                    hasher,
                    tenant=request.tenant,
                    execution_id=request.execution_id,
                )
                request = msgspec.structs.replace(request, slot=slots[request.slot_of])
            if encryptor is not None:
                fields = fields_of(inputs) if inputs is not None else None
                inputs = encryptor.encrypt_fields(fields) if fields is not None else inputs
            if inputs is not None:
                inputs = await self._offload_fields(inputs, request.tenant)
        except ThaiyyalError as error:
            return error
        return msgspec.structs.replace(request, inputs=inputs)

    async def _prepare_signal(self, request: StartRequest) -> StartRequest:
        """Encrypt and offload the payload of a request's signal, with the keys of the execution that would get it."""
        if (options := request.options) is None or (signal := options.signal) is None:
            return request
        tenant, row, marks, entry, steps = request.tenant, request.row, request.marks, None, None
        if marks is not None or self._crypto.may_have_marks(tenant):
            query = GetSignalClassification(
                tenant, request.workflow_id or "", request.version, options.business_key, signal.name
            )
            with acting_as(None):
                entry, steps = await super().call_leader(query)
        encryptor, row_id = None, b""
        if entry is not None:
            encryptor, row_id = entry.encryptor(await self._crypto.class_key(tenant)), entry.lock.row
        elif steps is not None and row is not None and marks is not None:
            row_id = row.id
            if classes := merge_classes(*[marks.steps.get(step, ()) for step in steps]):
                tenant_key = await self._crypto.class_key(tenant)
                encryptor = class_encryptor_for(tenant_key, KeyScope(row.id, classes), row.seed)
                if not request.is_literal:
                    row = msgspec.structs.replace(
                        row, uploads=(*row.uploads, *find_json_references(signal.payload))
                    )
        # Without a role, apparent payload references are plain data.
        with acting_as(Caller(NODE_SUBJECT, tenant, "", "none") if request.is_literal else request.by):
            payload = await self._prepare_value(signal.payload, tenant, class_encryptor=encryptor)
            await self._transform.register_values(entry, [signal.payload])
        signal = msgspec.structs.replace(signal, payload=payload, row=row_id)
        return msgspec.structs.replace(
            request, row=row, options=msgspec.structs.replace(options, signal=signal)
        )

    def _remember_keys(self, request: StartRequest, expressions: list[str]) -> None:
        if len(self._key_expressions) >= _KEYED_MAX:
            self._key_expressions.clear()
        self._key_expressions[_workflow_of(request)] = tuple(expressions)

    def _keys_of(self, request: StartRequest, encryptor: Encryptor, defaults: bytes | None) -> dict[str, str]:
        """Compute the blinded keys of the workflow's policies, before the inputs are encrypted.

        The leader requests any that are unknown here or that need input defaults. Raises `RequestInvalid`.
        """
        found: dict[str, str] = {}
        inputs = _with_defaults(defaults, request.inputs)
        for text in self._key_expressions.get(_workflow_of(request), ()):
            # the defaults depend on the selected version
            seen = request.inputs if text.startswith(ROUTING_KEY_PREFIX) else inputs
            try:
                found |= _blinded_keys(
                    [text], seen, request.tenant, request.execution_id, encryptor, request.marks
                )
            except RequestInvalid:
                if defaults is not None:
                    raise
        return found

    async def _resolve_uploads(self, value: bytes, tenant: str) -> bytes:
        """Replace each `{"$payload": …}` with a reference. Raises `RequestInvalid` if the tenant has no
        such payload.
        """
        try:
            names = find_json_references(value)
            if not names:
                return value
            known: dict[bytes, PayloadReference] = {}
            for name in names:
                known[name] = (await self._payloads.look(name, tenant)).view.reference
                await self._transform.check_upload(name, tenant)
            return resolve_json_references(value, known)
        except NotFound as error:
            raise RequestInvalid(error.message, code="payload_unknown") from None
        except ReferenceInvalid as error:
            raise RequestInvalid(f"the value cannot be decoded: {error}", status=400) from None

    async def _offload_fields(self, inputs: bytes, tenant: str) -> bytes:
        """Replace the largest fields with payload references until the rest fits inline."""
        if len(inputs) <= VALUE_INLINE_MAX:
            return inputs
        fields = await offload_if_large(len(inputs), partial(fields_of, inputs))
        if fields is None:
            return await self._offload(inputs, tenant)
        left = len(inputs)
        for position in sorted(range(len(fields)), key=lambda place: -len(fields[place][1])):
            key, value = fields[position]
            if left <= VALUE_INLINE_MAX or len(value) < 1024:
                break
            reference = await self._offload(value, tenant)
            left += len(reference) - len(value)
            fields[position] = (key, reference)
        return object_of(fields)

    async def _offload(self, value: bytes, tenant: str) -> bytes:
        value = await offload_if_large(len(value), partial(for_store, value))
        if REFERENCE_MARKER in value:
            raise TooLarge(
                f"a value that refers to payloads may have up to {VALUE_INLINE_MAX} bytes of inline data, not "
                f"{len(value)}"
            )
        return (await self._payloads.keep(value, tenant=tenant)).encoded()

    async def _prepare_value(
        self, value: bytes, tenant: str, *, is_big: bool = True, class_encryptor: Encryptor | None = None
    ) -> bytes:
        """Prepare a value for the replicated state, encrypting it if required.

        With `is_big`, the value may have any size, and a large one becomes a reference. In an approval decision, only
        the large fields do, because the coordinator must read the rest. `class_encryptor` encrypts with the value's
        data classes.
        """
        if (caller := current_caller()) is not None and caller.role and ENCODED_MASK in value:
            raise _copied_mask()
        encryptor = class_encryptor or await self._crypto.encryptor_for_new(tenant)
        if not is_big:
            return value if encryptor is None else encryptor.encrypt(value)
        # values from callers without a role are taken literally
        may_name = caller is None or caller.role != ""
        if may_name and not _is_plain(value):
            value = await self._resolve_uploads(value, tenant)
        # files from a signed link's form arrive encrypted
        if class_encryptor is not None and REFERENCE_MARKER in value and may_name:
            async with self._transform.reserve_memory(value):
                return await self._encrypt_and_offload(
                    await self._transform.inline_uploads(value, tenant), class_encryptor, tenant
                )
        if may_name:
            value = await self._transform.decrypt_uploads(value, tenant)
        return await self._encrypt_and_offload(value, encryptor, tenant)

    async def _encrypt_and_offload(self, value: bytes, encryptor: Encryptor | None, tenant: str) -> bytes:
        size = len(value)
        fields = await offload_if_large(size, partial(fields_of, value)) if size > VALUE_INLINE_MAX else None
        if fields is not None and _is_decision([name for name, _ in fields]):
            value = (
                value
                if encryptor is None
                else await offload_if_large(size, partial(encryptor.encrypt_fields, fields))
            )
            return await self._offload_fields(value, tenant)
        if encryptor is not None:
            value = await offload_if_large(size, partial(encryptor.encrypt, value))
        return await self._offload(value, tenant) if len(value) > VALUE_INLINE_MAX else value

    async def _fork[A](self, request: Query[A] | Mutation[A], fork: ForkOperation, tenant: str) -> A:
        """Prepare and send a fork like a start. If its inputs are encrypted, the leader requests the policy keys."""
        inputs, results = fork.inputs, fork.results
        if ENCODED_MASK in (inputs or b""):
            raise _copied_mask()
        encryptor = await self._crypto.encryptor_for_new(tenant)
        fork_content = msgspec.msgpack.encode([inputs, sorted(results.items())])
        entry = await self._transform.entry_for(request, tenant, is_big=True)
        class_encryptor = entry.encryptor(await self._crypto.class_key(tenant)) if entry is not None else None
        hasher = encryptor or (await self._transform.hasher(tenant) if entry is not None else None)
        digest = hasher.digest(fork_content) if hasher is not None else b""
        stored_results = {
            step: await self._prepare_value(value, tenant, class_encryptor=class_encryptor)
            for step, value in results.items()
        }
        if isinstance(request, Mutation):  # else it is a dry run
            await self._transform.register_values(entry, list(results.values()))
        fork = msgspec.structs.replace(fork, results=stored_results, digest=digest)
        given = inputs
        inputs = None if given is None else await self._resolve_uploads(given, tenant)
        if entry is not None:
            classification = WorkflowClassification() if inputs is None else entry.classification
            inputs, row = await self._transform.encrypt_inputs(inputs, classification, tenant, fork.id)
            fork = msgspec.structs.replace(fork, row=msgspec.msgpack.encode(row))
        if inputs is None:
            return await super().call_leader(_with_fork(request, fork))
        inputs = await self._transform.decrypt_uploads(inputs, tenant)
        fields = fields_of(inputs)
        keys: dict[str, str] | None = None if entry is None else {}
        if encryptor is not None and fields is not None:
            inputs, keys = encryptor.encrypt_fields(fields), {}
        inputs = await self._offload_fields(inputs, tenant)
        fork = msgspec.structs.replace(fork, inputs=inputs, keys=keys)
        try:
            return await super().call_leader(_with_fork(request, fork))
        except RequestInvalid as error:
            missing = missing_keys(error)
            if missing is None or hasher is None:
                raise
            bound = _with_defaults(defaults_needed(error), given)
        keys = _blinded_keys(
            missing, bound, tenant, fork.id, hasher, entry.classification if entry is not None else None
        )
        return await super().call_leader(_with_fork(request, msgspec.structs.replace(fork, keys=keys)))

    async def get(
        self, execution_id: str, *, steps: bool = False, wait_s: float = 0.0, stale: bool = False
    ) -> ExecutionView:
        """See Engine."""
        return await self._resolve_view(
            await super().get(execution_id, steps=steps, wait_s=wait_s, stale=stale)
        )

    async def events(self, execution_id: str, *, after: int = 0) -> AsyncIterator[ExecutionEvent]:
        """See Engine."""
        events = super().events(execution_id, after=after)
        try:
            async for event in events:
                yield await self._crypto.texts(event)
        finally:
            if hasattr(events, "aclose"):
                await events.aclose()

    async def _prepare_request(self, request: Any, tenant: str) -> Any:
        """Encrypt and offload the values in a request before it leaves this node."""
        mapper = mapper_of(request.__class__)
        given = values_in(request, mapper) if mapper is not None else []
        if mapper is None or not given:
            return request
        has_big = any(self._may_become_payload(value) for value, _ in given)
        entry = await self._transform.entry_for(request, tenant, is_big=has_big)
        class_encryptor = None
        if entry is not None and entry.lock.classes:
            class_encryptor = entry.encryptor(await self._crypto.class_key(tenant))
        stored = iter(
            [
                await self._prepare_value(value, tenant, is_big=is_big, class_encryptor=class_encryptor)
                for value, is_big in given
            ]
        )
        await self._transform.register_values(entry, [value for value, _ in given])
        request = mapper(request, lambda *_: next(stored))
        encryptor = await self._crypto.encryptor_for_new(tenant)
        key, is_digest = once_key_of(request.__class__) or ("", False)
        if encryptor is None or not is_digest or not getattr(request, key):
            return request
        # An unkeyed digest of the value would let anyone confirm a guess of it.
        keyed = encryptor.digest(getattr(request, key).encode()).hex()
        return msgspec.structs.replace(request, **{key: keyed})

    # ---- responses -----------------------------------------------------------------------------------------

    async def _resolve_response(
        self,
        response: Any,
        kind: Any,
        tenant: str,
        *,
        is_own: bool = False,
        is_whole: bool = False,
        masks_credentials: bool = False,
    ) -> Any:
        """Inline, decrypt or mask the values in a response, according to the caller's permissions.

        With `is_whole`, the values go to steps and not to the caller, so their credentials are not masked.
        """
        tenant = getattr(response, "tenant", tenant)
        if type(response) is ExecutionView and not (response.error or response.steps or response.cleanup):
            return await self._with_results(response, is_own=is_own)
        if (known := recorded_reads.get()) is not None:  # the leader decrypted these to compute the response
            known.update(getattr(response, "on_record", ()))
        mapper = mapper_of(kind)
        found = values_in(response, mapper) if mapper is not None else []
        values = [value for value, _ in found]
        if any(map(_needs_resolving, values)):
            has_final = type(response) is ExecutionView and response.final_output is not None
            final_at = len(response.node_results) if has_final else None  # It is the next field.
            values = await self._inline_payloads(values, tenant, final_at)
        else:
            values = []
        response, resolved = await self._crypto.answer(
            response, values, tenant, is_own=is_own, is_whole=is_whole
        )
        if mapper is None or not resolved:
            return response
        if not is_whole:
            by_name = None if masks_credentials else [is_big for _, is_big in found]
            resolved = await self._crypto.mask_credentials(resolved, tenant, by_name=by_name)
        filled = iter(resolved)
        return mapper(response, lambda *_: next(filled))

    async def _with_results(self, view: ExecutionView, *, is_own: bool) -> ExecutionView:
        """Resolve only the results of an execution. This is the fast path for responses without error texts."""
        results: dict[str | None, bytes | None] = {**view.node_results, None: view.final_output}  # type: ignore[dict-item]
        opaque = {
            key: value for key, value in results.items() if value is not None and _needs_resolving(value)
        }
        values = list(opaque.values())
        if any(REFERENCE_MARKER in value for value in values):
            values = await self._inline_payloads(
                values, view.tenant, len(values) - 1 if None in opaque else None
            )
        distinct = list(dict.fromkeys(values))
        _, opened = await self._crypto.answer(None, distinct, view.tenant, is_own=is_own)
        resolved = dict(zip(distinct, await self._crypto.mask_credentials(opened, view.tenant), strict=True))
        results.update(zip(opaque, map(resolved.__getitem__, values), strict=True))
        final = results.pop(None)
        return msgspec.structs.replace(view, node_results=results, final_output=final)

    async def _resolve_view(self, view: ExecutionView) -> ExecutionView:
        """Resolve an execution view for the caller. Most views need no work."""
        if (
            view.error is None
            and view.steps is None
            and view.cleanup is None
            and not _has_opaque_results(view)
        ):
            return view
        resolved: ExecutionView = await self._resolve_response(view, ExecutionView, view.tenant)
        return resolved

    async def _inline_payloads(
        self, values: Sequence[bytes], tenant: str, final_at: int | None = None
    ) -> list[bytes]:
        """Inline referenced payloads. The ones that do not fit become `$payload` objects.

        The final output, at index `final_at`, comes first, and then the smallest payloads. Each copy counts.
        """
        inlined, left = list(values), RESULTS_INLINE_MAX
        contents: dict[PayloadReference, bytes] = {}
        others = [at for at in range(len(values)) if at != final_at]
        for group in [others] if final_at is None else [[final_at], others]:
            found = {reference: None for at in group for reference in find_references(values[at])}
            texts: dict[PayloadReference, bytes] = {}
            for reference in sorted(found, key=lambda reference: reference.size):
                size = reference.size * sum(values[at].count(reference.encoded()) for at in group)
                if size <= left:
                    left -= size
                    if reference not in contents:
                        contents[reference] = await self._read_payload(reference, tenant)
                    texts[reference] = contents[reference]
                else:
                    texts[reference] = to_json_reference(reference)
            for at in group:
                inlined[at] = replace_references(values[at], texts.__getitem__)
        return inlined

    async def _read_payload(self, reference: PayloadReference, tenant: str) -> bytes:
        try:
            chunks = [chunk async for chunk in self._payloads.read(reference.hash, tenant)]
            return from_store(b"".join(chunks))
        except NotFound:
            return to_json_reference(reference)  # deleted since the response was built


def _has_copied_mask(request: StartRequest) -> bool:
    """Return whether a registered workflow would get the mask of a credential. A test run may."""
    return (
        ENCODED_MASK in (request.inputs or b"") and request.workflow_id is not None and not request.is_literal
    )


def _copied_mask() -> RequestInvalid:
    return RequestInvalid("a value is the mask `[credential]`, copied from a response: send the actual value")


def _with_slot(request: StartRequest, encryptor: TenantEncryptor | None) -> StartRequest:
    """Blind the request's slot key if the tenant's values are encrypted, as is done for policy keys."""
    if request.slot is None or encryptor is None:
        return request
    return msgspec.structs.replace(request, slot=encryptor.hash_text("key", request.slot))


def _with_fork[A](request: Query[A] | Mutation[A], fork: ForkOperation) -> Query[A] | Mutation[A]:
    return msgspec.structs.replace(request, operation=fork)


def _is_decision(names: Sequence[bytes]) -> bool:
    """Return whether an object with these encoded field names could be an approval decision, with or
    without a form.
    """
    if _OUTCOME_FIELDS.isdisjoint(names):
        return _DECISION.issuperset(names)
    return len(names) <= _ANSWER_FIELDS_MAX and all(len(name) <= 4 * name_chars_max + 5 for name in names)


def _is_plain(value: bytes | None) -> bool:
    return value is None or (len(value) <= VALUE_INLINE_MAX and b"\xa8$payload" not in value)


def _fallback_response(response: Any, error: ThaiyyalError) -> Any:
    """Return the response to a durable write whose values cannot be resolved now.

    Results remain references. Encrypted values and credentials have no such form, so they give `OutcomeUnknown`, and
    never an error that implies that nothing was done.
    """
    if not isinstance(response, ExecutionView):
        return OutcomeUnknown(f"the request succeeded, but its response cannot be read now: {error.message}")
    values = [*response.node_results.values(), response.final_output or _NIL]
    if response.error is not None:
        values.append(response.error.message.encode())
    if not (
        any(ENCRYPTED_MARKER in value or ENCRYPTED_TEXT_MARKER_BYTES in value for value in values)
        or Credentials(values, links=True)
    ):
        return response
    return OutcomeUnknown(
        f"the request succeeded, but the results of execution {response.id} cannot be read now: {error.message}"
    )


def _has_opaque_results(view: ExecutionView) -> bool:
    """Return whether any result is a reference, is encrypted or may have a credential."""
    return any(map(_needs_resolving, view.node_results.values()))  # the final output is one of these


def _needs_resolving(value: bytes) -> bool:
    """Return whether a value may contain a reference, ciphertext or credential. The length rules out numbers."""
    return (len(value) > 9 or value.startswith(b"\xda")) and (
        is_opaque(value) or ENCRYPTED_TEXT_MARKER_BYTES in value or may_have_credentials(value)
    )


def _blinded_keys(
    expressions: Sequence[str],
    inputs: bytes | None,
    tenant: str,
    execution_id: str,
    encryptor: Encryptor,
    classification: WorkflowClassification | None,
) -> dict[str, str]:
    """Evaluate the key expressions and blind the resulting keys. Raises `RequestInvalid`."""
    try:
        keys = compute_policy_keys(expressions, inputs, tenant, execution_id)
    except PolicyKeyInvalid as error:
        raise RequestInvalid(str(error)) from None
    found = dict(zip(expressions, keys, strict=True))
    # The leader hashes a business key (coordinator/leader/admission/start_options.py).
    plain = {text: found.pop(text) for text in expressions if text.startswith(BUSINESS_KEY_PREFIX)}
    if classification is not None and not isinstance(encryptor, TenantEncryptor):
        return plain | hash_classified_keys(
            found, inputs, classification, encryptor, tenant=tenant, execution_id=execution_id
        )
    return plain | {
        text: encryptor.hash_text("key", key) if key or not text.startswith(ROUTING_KEY_PREFIX) else ""
        for text, key in found.items()
    }


def _with_defaults(defaults: bytes | None, inputs: bytes | None) -> bytes | None:
    """Return the encoded inputs with the defaults applied."""
    if defaults is None:
        return inputs
    given = fields_of(inputs) if inputs is not None else []
    return object_of(list({**dict(fields_of(defaults) or []), **dict(given or [])}.items()))


def _workflow_of(request: StartRequest) -> bytes | str:
    if request.workflow is not None:
        return hashlib.sha256(request.workflow).digest()
    return f"{request.workflow_id}@{request.version}"
