"""Reads a multipart form as it arrives, spooling each file through the disk into the payload store.

Browsers do not refill file inputs. A page with validation errors therefore lists the stored files, each with a signed
proof that it was uploaded through this link. The holder of a link cannot refer to any other payload.
"""

from __future__ import annotations

import asyncio
import hmac
import re
from collections.abc import AsyncIterator, Hashable, Mapping
from typing import Final

from aiohttp import BodyPartReader, web
from aiohttp.http import HttpProcessingError

from node.api.call import Call
from node.api.requests.body_receiver import refuse_encoding
from node.api.responses.problems import ApiError
from node.api.senders.parsing import percent_decoded
from node.api.shared.payload_transfers import (
    UPLOAD_S_MAX,
    PayloadTransferLimits,
    encrypt_file,
    encrypted_spool_files,
    write_with_head,
)
from node.authorization.caller import acting_as
from node.cluster.payloads.queries import GetValueClassification
from node.cluster.payloads.spool_file import SpoolFile
from node.cluster.payloads.value_crypto import callers_tenant
from node.errors import NotFound
from node.features.approvals.signed_links.form import ApprovalFormData, FormControl, UploadedFormFile
from node.features.approvals.signed_links.upload_quota import UPLOAD_TTL_S, LinkUploadQuota
from node.features.approvals.signed_links.value_html import size_text
from node.language import codec
from node.values.encryption import Encryptor
from node.values.references import CHUNK_BYTES, PAYLOAD_BYTES_MAX, REFERENCE_BYTES, reference_of

answer_bytes_max: Final = 1024 * 1024 * 1024
"""The size limit of one POST. Within it, an oversized file is read to its end, so that the form can be returned."""
answer_parts_max: Final = 5000
"""The maximum number of parts in a form. Each checked box is one part."""
_LABEL_CHARS_MAX: Final = 255


async def read_multipart_form(
    call: Call, approval: Hashable, controls: list[FormControl]
) -> ApprovalFormData:
    """Read a multipart/form-data body. Raises ApiError or Overloaded."""
    request = call.request
    refuse_encoding(request)
    if (request.content_length or 0) > answer_bytes_max:
        raise _too_large("answer_bytes_max", answer_bytes_max)
    with call.server.singleton(PayloadTransferLimits).uploads.reserve():
        request.invite_body()
        try:
            async with asyncio.timeout(UPLOAD_S_MAX):
                return await _MultipartReader(call, approval, controls).read()
        except TimeoutError:
            text = f"the body did not arrive within {UPLOAD_S_MAX:g} s (limit: UPLOAD_S_MAX)"
            raise ApiError("request_timeout", text) from None
        # aiohttp raises AssertionError for a truncated form
        except ValueError, AssertionError, RuntimeError, HttpProcessingError, web.RequestPayloadError:
            raise ApiError("malformed_http", "the body is not a valid form, or is truncated") from None


def restore_previous_files(call: Call, controls: list[FormControl], form_data: ApprovalFormData) -> None:
    """Add the previously uploaded files to the form data, for fields that have no new file."""
    for control in controls:
        proof, name = form_data.text(control.previous_file), control.spec.name
        if not proof or name in form_data.files or name in form_data.errors:
            continue
        file_info = proof.rpartition(".")[0]
        if file_info.isascii() and hmac.compare_digest(proof.encode(), _proof(call, file_info).encode()):
            encoded = bytes.fromhex(file_info)
            reference = reference_of(encoded[:REFERENCE_BYTES])
            assert reference is not None, "the proof is ours"
            form_data.files[name] = UploadedFormFile(reference, encoded[REFERENCE_BYTES:].decode(), proof)
        else:
            form_data.errors[name] = "must be selected again"


async def drop_expired(call: Call, tenant: str, form_data: ApprovalFormData) -> dict[str, str]:
    """Remove the files that have expired since an earlier POST, and return an error for each of their fields."""
    errors = {}
    for name, file in list(form_data.files.items()):
        try:
            await call.node.payloads.look(file.reference.hash, tenant)
        except NotFound:
            del form_data.files[name]
            errors[name] = "is no longer stored, and must be selected again"
    return errors


def _proof(call: Call, file_info: str) -> str:
    key = call.node.vault.link_key()
    assert key is not None, "the link was right"
    signed = f"file {call.parameters['token']} {file_info}".encode()
    return f"{file_info}.{hmac.digest(key, signed, 'sha256')[:16].hex()}"


class _MultipartReader:
    """Reads the body of one POST."""

    def __init__(self, call: Call, approval: Hashable, controls: list[FormControl]) -> None:
        self._call = call
        self._approval = approval
        self._file_fields = {each.name: each.spec.name for each in controls if each.spec.type == "bytes"}
        self._form_data = ApprovalFormData()
        self._size = 0
        self._texts_left = call.node.settings.open_body_bytes_max

    async def read(self) -> ApprovalFormData:
        parts = await self._call.request.multipart()
        for _ in range(answer_parts_max):
            part = await parts.next()
            if part is None:
                return self._form_data
            if not isinstance(part, BodyPartReader):
                raise ValueError("a form in a form")
            name = part.name or ""
            if name in self._file_fields and "filename" in part.headers.get("Content-Disposition", ""):
                await self._file(self._file_fields.pop(name), part)
            else:
                self._form_data.texts.setdefault(name, []).append(await self._text(name, part))
        raise ApiError(
            "too_large", f"a form can have at most {answer_parts_max} parts (limit: answer_parts_max)"
        )

    async def _pieces(self, part: BodyPartReader) -> AsyncIterator[bytes]:
        while not part.at_eof():
            piece = await part.read_chunk(CHUNK_BYTES // 4)
            self._size += len(piece)
            if self._size > answer_bytes_max:
                raise _too_large("answer_bytes_max", answer_bytes_max)
            yield piece

    async def _text(self, name: str, part: BodyPartReader) -> str:
        data = bytearray()
        self._texts_left -= len(name)
        async for piece in self._pieces(part):
            self._texts_left -= len(piece)
            if self._texts_left < 0:
                raise _too_large("open_body_bytes_max", self._call.node.settings.open_body_bytes_max)
            data += piece
        return data.decode("utf-8", "replace")

    async def _file(self, field: str, part: BodyPartReader) -> None:
        node = self._call.node
        name, kind = _file_name_and_type(part.filename or "", part.headers)
        with encrypted_spool_files(node.payloads.spool, 3) as (body, value, encrypted):
            size = await self._write_to_disk(part, body)
            if not size and not name:  # no file was chosen
                return
            head = codec.encode_bytes_header(min(size, PAYLOAD_BYTES_MAX), kind or None, name or None)
            if size + len(head) > PAYLOAD_BYTES_MAX:
                maximum = size_text(PAYLOAD_BYTES_MAX)
                self._form_data.errors[field] = f"must be smaller than {maximum}, but is {size_text(size)}"
                return
            if error := self._call.server.singleton(LinkUploadQuota).reserve(
                self._approval, size, asyncio.get_running_loop().time()
            ):
                self._form_data.errors[field] = error
                return
            encryptor = await self._encryptor()
            async with self._call.server.singleton(PayloadTransferLimits).converting:
                await asyncio.to_thread(write_with_head, head, body, value)
                body.unlink()
                if encryptor is not None:
                    await asyncio.to_thread(encrypt_file, value, encrypted, encryptor)
            reference = await node.payloads.keep(
                value if encryptor is None else encrypted, tenant=callers_tenant(), keep_s=UPLOAD_TTL_S
            )
        proof = _proof(self._call, (reference.encoded() + name.encode()).hex())
        self._form_data.files[field] = UploadedFormFile(reference, name, proof)

    async def _encryptor(self) -> Encryptor | None:
        """Return the encryptor for the approval step's data classes, so that no plaintext payload is stored first."""
        call, opening, tenant = self._call, self._call.node.opening, callers_tenant()
        if opening.may_have_marks(tenant, or_unheard=True):
            with acting_as(None):
                entry = await call.call_leader(
                    GetValueClassification(call.parameters["id"], call.parameters["signal"])
                )
            if entry is not None and entry.lock.classes:
                return entry.encryptor(await opening.class_key(tenant))
        return await opening.encryptor_for_new()

    async def _write_to_disk(self, part: BodyPartReader, path: SpoolFile) -> int:
        """Write a part to a file, up to the size limit of a payload, and return the part's full size."""
        size = 0
        with path.open("wb") as file:
            async for piece in self._pieces(part):
                size += len(piece)
                if piece and size <= PAYLOAD_BYTES_MAX:
                    await asyncio.to_thread(file.write, piece)
        return size


def _file_name_and_type(filename: str, headers: Mapping[str, str]) -> tuple[str, str]:
    """Return a file's name and media type. Browsers percent-encode `"`, and some clients include folders."""
    name = percent_decoded(filename.encode("utf-8", "replace")).decode("utf-8", "replace")
    kind = headers.get("Content-Type", "").encode("ascii", "replace").decode()
    return re.split(r"[/\\]", name)[-1][-_LABEL_CHARS_MAX:], kind[:_LABEL_CHARS_MAX]


def _too_large(limit: str, size: int) -> ApiError:
    return ApiError("too_large", f"the submission is larger than {size_text(size)} (limit: {limit})")
