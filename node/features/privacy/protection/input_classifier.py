"""Encrypts classified values on the node that receives them, before they are stored or forwarded."""

from __future__ import annotations

import asyncio
import hashlib
from contextlib import AbstractAsyncContextManager, aclosing, nullcontext
from functools import partial
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from node.authorization.caller import acting_as, current_caller
from node.cluster.classified_data import InboundEncryption
from node.cluster.payloads.offload import offload_if_large
from node.cluster.payloads.queries import GetInputClassification
from node.cluster.payloads.value_transform import InputTransform, ValueTransform
from node.cluster.rpc.queries import LeaderCaller
from node.coordinator.engine import StartRequest
from node.errors import NotFound, RequestInvalid, TooLarge
from node.features.privacy.protection.queries import RegisterUploads
from node.language.codec import BYTES, extension_type_of
from node.language.messages import NewDataKey, WorkflowClassification
from node.values.class_keys import ClassKeys
from node.values.classified_format import (
    CLASSIFIED_VALUE_MARKER,
    UPLOADS,
    KeyScope,
    is_classified_value,
    may_contain_classified,
)
from node.values.classified_inputs import (
    classes_of_input,
    encrypt_classified_fields,
    find_masked_input,
    is_mask,
)
from node.values.data_subjects import SubjectInvalid
from node.values.encrypted_format import ENCRYPTED_MARKER, for_store, from_store
from node.values.encryption import NO_ENCRYPTION, Encryptor
from node.values.references import (
    CHUNK_BYTES,
    PAYLOAD_BYTES_MAX,
    REFERENCE_MARKER,
    VALUE_INLINE_MAX,
    PayloadReference,
    ReferenceInvalid,
    fields_of,
    find_json_references,
    find_references,
    object_of,
    reference_of,
    replace_references,
)

if TYPE_CHECKING:
    from node.cluster.payloads.service import PayloadService
    from node.cluster.payloads.value_crypto import ValueCrypto

_KNOWN_MAX: Final = 10_000  # cached workflow classifications, and cached unclassified payloads
_BIG_AT_ONCE_MAX: Final = 2  # each is in memory several times


class InputClassifier(InputTransform):
    """Encrypts incoming classified values. If its cached classification is outdated, the leader rejects the start."""

    def __init__(self, call_leader: LeaderCaller, crypto: ValueCrypto, payloads: PayloadService) -> None:
        super().__init__(call_leader, crypto, payloads)
        self._hashers: dict[str, Encryptor] = {}
        self._known: dict[tuple[object, ...], WorkflowClassification | None] = {}
        self._unclassified: set[bytes] = set()
        self._large_slots = asyncio.Semaphore(_BIG_AT_ONCE_MAX)

    async def classification_for(
        self, request: StartRequest, *, is_big: bool = False, force_refresh: bool = False
    ) -> WorkflowClassification | None:
        """Return the cached classification, or query the leader."""
        sent = request.workflow
        may_be = sent is None or b'"class"' in sent or b'"subject"' in sent
        if not force_refresh and not self._crypto.may_have_marks(request.tenant, or_unheard=is_big or may_be):
            return None
        id = request.workflow_id or request.draft_of
        name = (request.tenant, id, request.version, sent and hashlib.sha256(sent).digest())
        if name in self._known and not is_big and not force_refresh:
            return self._known[name]
        try:
            classification = await self._call_leader(
                GetInputClassification(request.tenant, sent, id, request.version)
            )
        except NotFound:
            return self._known.get(name)  # a duplicate start does not need the workflow
        if len(self._known) >= _KNOWN_MAX:
            self._known.clear()
        self._known[name] = classification
        return classification

    async def register_values(self, entry: InboundEncryption | None, values: list[bytes]) -> None:
        """Link the uploads that these incoming values reference to the execution, so that they are erased with it.

        Raises `RequestInvalid` for a value that is a mask, copied from a response.
        """
        caller = current_caller()
        if entry is None or not entry.lock.classes or (caller is not None and not caller.role):
            return
        if any(is_mask(value, entry.lock.classes) for value in values):
            raise RequestInvalid("this is a masked placeholder: send the actual value")
        if names := [name for value in values for name in find_json_references(value)]:
            with acting_as(None):  # not part of any approved change request
                await self._call_leader(RegisterUploads(entry.lock.row, names))

    async def hasher(self, tenant: str) -> Encryptor:
        """Return the tenant's keyed hasher, for values that are compared but never read."""
        if tenant not in self._hashers:
            self._hashers[tenant] = ClassKeys(await self._crypto.class_key(tenant)).encryptor(
                KeyScope(b"", ())
            )
        return self._hashers[tenant]

    async def encrypt_inputs(
        self, inputs: bytes | None, classification: WorkflowClassification, tenant: str, execution_id: str
    ) -> tuple[bytes | None, NewDataKey]:
        """Encrypt the classified inputs (see `encrypt_classified_inputs`). Raises `RequestInvalid`, `TooLarge` or a
        storage error.
        """
        tenant_key, row = await self._crypto.class_key(tenant), bytes.fromhex(execution_id)
        try:
            if inputs is not None and (len(inputs) > CHUNK_BYTES or REFERENCE_MARKER in inputs):
                async with self.reserve_memory(*_values_to_encrypt(inputs, classification)):
                    return await self._big_inputs(inputs, classification, tenant, tenant_key, row)
            fields = (fields_of(inputs) if inputs is not None else None) or []
            key = _encrypt_fields(tenant_key, classification, row, fields)
        except SubjectInvalid as error:
            raise RequestInvalid(str(error), code="subject_invalid") from None
        except ReferenceInvalid as error:
            raise RequestInvalid(f"the inputs are invalid: {error}", status=400) from None
        return object_of(fields) if fields else inputs, key

    async def _big_inputs(
        self,
        inputs: bytes,
        classification: WorkflowClassification,
        tenant: str,
        tenant_key: bytes,
        row: bytes,
    ) -> tuple[bytes, NewDataKey]:
        """Encrypt classified inputs together with the uploads that they reference, and store large ones as
        payloads.
        """
        uploads: list[PayloadReference] = []
        fields = await offload_if_large(len(inputs), partial(fields_of, inputs))
        if fields is None:
            uploads = find_references(inputs)
            inputs = await self.inline_uploads(inputs, tenant)
            fields = await offload_if_large(len(inputs), partial(fields_of, inputs)) or []
        else:
            for position, (name, value) in enumerate(fields):
                if classes_of_input(classification, name) and (named := find_references(value)):
                    uploads += named
                    fields[position] = name, await self.inline_uploads(value, tenant)
        size = sum([len(value) for _, value in fields])
        key = await offload_if_large(size, partial(_encrypt_fields, tenant_key, classification, row, fields))
        for position, (name, value) in enumerate(fields):
            if len(value) > VALUE_INLINE_MAX and is_classified_value(value):
                stored = await offload_if_large(len(value), partial(for_store, value))
                fields[position] = name, (await self._payloads.keep(stored, tenant=tenant)).encoded()
        names = tuple(dict.fromkeys([each.hash for each in uploads]))
        return object_of(fields) if fields else inputs, replace(key, uploads=names) if names else key

    def reserve_memory(self, *values: bytes) -> AbstractAsyncContextManager[None]:
        """Return a lock to hold while these values and their uploads are in memory. Only large ones have to wait."""
        size = sum([len(value) + sum([each.size for each in find_references(value)]) for value in values])
        return self._large_slots if size > CHUNK_BYTES else nullcontext()

    async def inline_uploads(self, value: bytes, tenant: str) -> bytes:
        """Inline the uploads that a value references, for encryption. Hold `reserve_memory`. Raises `TooLarge`."""
        named = find_references(value)
        size = len(value) + sum([each.size * value.count(each.encoded()) for each in named])
        if size > PAYLOAD_BYTES_MAX:
            raise TooLarge(
                f"a classified value has {size} bytes, including the payloads that it references (limit "
                f"{PAYLOAD_BYTES_MAX})"
            )
        decrypted = await self._crypto.values([await self._upload(each, tenant) for each in named], tenant)
        if reference_of(value) is not None:
            return decrypted[0]
        return await offload_if_large(
            size, partial(replace_references, value, dict(zip(named, decrypted, strict=True)).__getitem__)
        )

    async def _upload(self, reference: PayloadReference, tenant: str) -> bytes:
        chunks = [chunk async for chunk in self._payloads.read(reference.hash, tenant)]
        return await offload_if_large(reference.size, lambda: from_store(b"".join(chunks)))

    async def decrypt_uploads(self, value: bytes, tenant: str) -> bytes:
        if REFERENCE_MARKER not in value:
            return value
        copies: dict[PayloadReference, bytes] = {}
        for reference in dict.fromkeys(find_references(value)):
            async with aclosing(self._payloads.read(reference.hash, tenant)) as chunks:
                is_encrypted = _is_encrypted_upload(await anext(chunks))
            if is_encrypted:
                async with self.reserve_memory(reference.encoded()):
                    copies[reference] = (await self._copy_of_upload(reference, tenant)).encoded()
        return replace_references(value, lambda each: copies.get(each) or each.encoded()) if copies else value

    async def _copy_of_upload(self, reference: PayloadReference, tenant: str) -> PayloadReference:
        [value] = await self._crypto.values([await self._upload(reference, tenant)], tenant)
        encryptor = await self._crypto.encryptor_for_new(tenant) or NO_ENCRYPTION
        stored = await offload_if_large(len(value), lambda: for_store(encryptor.encrypt(value)))
        return await self._payloads.keep(stored, tenant=tenant)

    async def check_upload(self, name: bytes, tenant: str) -> None:
        """Raise `RequestInvalid` if a payload holds an execution's classified values, whose keys no other execution
        has.
        """
        if name in self._unclassified or not self._crypto.may_have_marks(tenant):
            return
        if await self._has_classified_data(name, tenant):
            text = (
                f"payload {name.hex()} contains classified data of an execution: download it, and send the "
                "downloaded content"
            )
            raise RequestInvalid(text, code="payload_unknown")
        if len(self._unclassified) >= _KNOWN_MAX:
            self._unclassified.clear()
        self._unclassified.add(name)

    async def _has_classified_data(self, name: bytes, tenant: str) -> bool:
        """Scan a payload for classified values. The first bytes decide for a file or a fully encrypted value."""
        chunks = self._payloads.read(name, tenant)
        async with aclosing(chunks):
            last = await anext(chunks)
            if last.startswith(ENCRYPTED_MARKER, 1) or extension_type_of(last) == BYTES:
                return last.startswith(CLASSIFIED_VALUE_MARKER, 1) and not _is_encrypted_upload(last)
            if may_contain_classified(last):
                return True
            async for chunk in chunks:
                if may_contain_classified(last := last[-64:] + chunk):
                    return True
        return False


class InputClassification(ValueTransform):
    """Gives each node an `InputClassifier`."""

    input_transform = InputClassifier


def _is_encrypted_upload(first_chunk: bytes) -> bool:
    return first_chunk.startswith(ENCRYPTED_MARKER + UPLOADS.encoded(), 1)


def _values_to_encrypt(inputs: bytes, classification: WorkflowClassification) -> list[bytes]:
    fields = fields_of(inputs) if len(inputs) <= CHUNK_BYTES else None
    return (
        [inputs]
        if fields is None
        else [value for name, value in fields if classes_of_input(classification, name)]
    )


def _encrypt_fields(
    tenant_key: bytes, classification: WorkflowClassification, row: bytes, fields: list[tuple[bytes, bytes]]
) -> NewDataKey:
    if name := find_masked_input(classification, fields):
        raise RequestInvalid(f"input {name!r} is a masked placeholder: send the actual value")
    return encrypt_classified_fields(tenant_key, classification, row, fields)
