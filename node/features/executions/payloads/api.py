"""The routes of /v1/payloads, which upload and download values of up to 64 MiB by streaming through files.

Inputs and signals refer to a stored value as `{"$payload": "<name>"}`. The receiving node holds only a few chunks of a
value in memory. Large JSON documents are converted in a separate process (background.py).
"""

from __future__ import annotations

import asyncio
import codecs
import json
import re
from collections.abc import AsyncIterator, Callable
from typing import Annotated, Final, Literal
from urllib.parse import quote

from msgspec import Meta, Struct

from node.api.call import Call
from node.api.requests.query_parameters import IfInvalid
from node.api.requests.uploads import receive_to_file
from node.api.responses.problems import ApiError, invalid_query
from node.api.responses.replies import AnyReply, Reply, StreamReply, header_lines
from node.api.router import Route
from node.api.server import ApiServer
from node.api.shared.approvals import PATH_QUERY, fetch_approval
from node.api.shared.payload_transfers import (
    PayloadTransferLimits,
    encrypt_file,
    encrypted_spool_files,
    write_with_head,
)
from node.api.signatures import Response
from node.api.tenant_follower import Pursuit
from node.authorization.caller import masked_reads
from node.authorization.permissions import Permission
from node.cluster.payloads.service import PayloadService
from node.cluster.payloads.spool_file import SpoolFile
from node.cluster.payloads.value_crypto import callers_tenant
from node.coordinator.state.resources.payloads import PayloadView
from node.errors import Forbidden, NotFound, Problem, WrongPartition
from node.features.executions.payloads.background import JsonConverter
from node.language import codec
from node.schema.json_fields import Doc, Schema, Timestamp
from node.values.classified_format import may_contain_classified
from node.values.credentials import CREDENTIAL_MASK, ENCODED_MASK, may_name_credentials
from node.values.encrypted_format import from_store
from node.values.references import (
    CHUNK_BYTES,
    PAYLOAD_BYTES_MAX,
    PayloadReference,
    placeholder_of_type,
    text_header,
)

TAG: Final = "large values"
TAG_ABOUT: Final = "Upload and download large values and files"

DEFAULT_RETENTION_S: Final = 86_400.0

_NAME: Final = re.compile("[0-9a-f]{64}", re.ASCII)
_MEDIA_TYPE: Final = re.compile(r"[\w.+-]{1,100}/[\w.+-]{1,100}(?:; ?charset=[\w-]{1,40})?", re.ASCII)
_JSON_TYPES: Final = ("application/json", "application/x-www-form-urlencoded")
"""The media types that are read as JSON. The second is curl's default."""
_OVERLAP_BYTES: Final = 4096  # A credential can span two chunks.
_TEXT_HEADS: Final = {0xD9: 2, 0xDA: 3, 0xDB: 5}


# --- upload -------------------------------------------------------------------------------------------------


class Payload(Struct, frozen=True, kw_only=True):
    """A stored payload."""

    payload: Annotated[str, Schema(pattern="^[0-9a-f]{64}$"), Doc("Its name.")]
    bytes: Annotated[int, Schema(minimum=1), Doc("The size of the encoded value.")]
    kept_until: Timestamp


@Route(
    "PUT /v1/payloads",
    "putPayload",
    Permission.START,
    statuses=(201,),
    any_body=True,
    problems=(400, 408, 413, 415, 429, 503, 507),
    resource="Some",
)
async def put_payload(
    call: Call,
    *,
    keep_s: Annotated[
        float,
        Meta(ge=1, le=2_592_000),
        Doc("The minimum time to retain the payload if nothing refers to it. Defaults to one day."),
    ] = DEFAULT_RETENTION_S,
    format: Annotated[
        Literal["bytes"] | None,
        IfInvalid("format must be bytes, not {got}"),
        Doc("Store the body as a file, even if it is JSON or text."),
    ] = None,
    name: Annotated[str | None, Doc("The file name.")] = None,
) -> Response[Payload]:
    """Store a value of up to 64 MiB. Inputs and signals refer to it as {"$payload": name}.

    A body with the type `application/json`, or with no type, is stored as a JSON value, and `text/plain` as a string.
    With any other type, or with `?format=bytes`, it is stored as a file.
    """
    declared = call.request.headers.get("Content-Type", "")
    kind = declared.partition(";")[0].strip().lower()
    is_file = format is not None or kind not in ("", *_JSON_TYPES, "text/plain")
    if kind.startswith("multipart/"):
        raise _unsupported_type(
            "the body is a form", "Send the file as the request body. With curl, use -T FILE instead of -F."
        )
    transfers = call.server.singleton(PayloadTransferLimits)
    with (
        transfers.uploads.reserve(),
        encrypted_spool_files(call.node.payloads.spool, 3) as (body, value, encrypted),
    ):
        size = await receive_to_file(call, body, PAYLOAD_BYTES_MAX, _too_large())
        is_rounded = False
        async with transfers.converting:
            if is_file:
                head = codec.encode_bytes_header(size, declared.strip() or None, name or None)
                if size + len(head) > PAYLOAD_BYTES_MAX:
                    raise _too_large()
                await asyncio.to_thread(write_with_head, head, body, value)
            elif kind == "text/plain":
                await _convert_text(body, value, size)
            else:
                is_rounded = await call.node.service(JsonConverter).convert("to-value", body, value)
            body.unlink()
        reference, view = await _store(call, value, encrypted, keep_s, is_rounded=is_rounded)
    stored = Payload(payload=reference.hash.hex(), bytes=view.size, kept_until=view.keep_until)
    return Response(stored, headers=b"Location: /v1/payloads/%b\r\n" % stored.payload.encode())


async def _store(
    call: Call, value: SpoolFile, encrypted: SpoolFile, keep_s: float, *, is_rounded: bool
) -> tuple[PayloadReference, PayloadView]:
    """Encrypt and store a file. The body cannot be read again, so this follows a tenant that has moved meanwhile."""
    tenant, is_encrypted = callers_tenant(), False

    async def store(server: ApiServer) -> tuple[PayloadReference, PayloadView]:
        nonlocal is_encrypted
        if (
            not is_encrypted
            and (encryptor := await server.node.opening.encryptor_for_upload(tenant)) is not None
        ):
            async with call.server.singleton(PayloadTransferLimits).converting:
                await asyncio.to_thread(encrypt_file, value, encrypted, encryptor)
            is_encrypted = True
        reference = await server.node.payloads.keep(
            encrypted if is_encrypted else value, tenant=tenant, keep_s=keep_s, is_rounded=is_rounded
        )
        return reference, (await server.node.payloads.look(reference.hash, tenant)).view

    try:
        return await store(call.server)
    except WrongPartition as error:
        return await Pursuit(call.server, tenant).run(error, store)


# --- download -----------------------------------------------------------------------------------------------


DownloadFormat = Annotated[
    Literal["json", "text", "bytes", "plain"],
    IfInvalid("format must be json, text, bytes or plain, not {got}"),
    Doc(
        "`text` returns a string without quotes. `bytes` returns a file's raw content. `plain` does both, "
        "and returns any other value as JSON."
    ),
]


@Route(
    "GET /v1/executions/{id}/questions/{step}/payloads/{name}",
    "getQuestionPayload",
    Permission.VIEW,
    {200: ""},
    parameters=(PATH_QUERY,),
    problems=(400, 404, 429, 503),
    resource="Tenant",
)
async def get_approval_payload(call: Call, *, format: DownloadFormat = "json") -> AnyReply:
    """Download a payload that an approval shows or received. Anyone who may read the approval may do so."""
    name = call.parameters["name"]
    with masked_reads():
        approval = await fetch_approval(call)
    if name not in approval.payloads:
        raise NotFound(f"the approval request has no payload with the name {name[:100]!r}")
    return await _download(call, format)


@Route(
    "GET /v1/payloads/{name}",
    "getPayload",
    Permission.READ,
    {200: ""},
    problems=(400, 404, 429, 503),
    resource="Some",
    is_region_local=True,
)
async def get_payload(call: Call, *, format: DownloadFormat = "json") -> AnyReply:
    """Download a payload as JSON, or as raw text or a raw file."""
    return await _download(call, format)


async def _download(call: Call, format: DownloadFormat) -> AnyReply:
    form = format
    name = call.parameters["name"]
    if not _NAME.fullmatch(name):
        raise NotFound(f"no payload has the name {name[:100]!r}")
    payloads, tenant = call.node.payloads, callers_tenant()
    head = (await payloads.look(bytes.fromhex(name), tenant)).view.head
    is_text = placeholder_of_type(head) == b"\xa0"
    if form == "plain":
        is_file = codec.read_bytes_header(placeholder_of_type(head)) is not None
        form = "text" if is_text else "bytes" if is_file else "json"
    if call.request.method == "HEAD" and form == "json":
        return Reply(b"", content_type="application/json")
    headers = b""

    def read() -> AsyncIterator[bytes]:
        stored = payloads.read(bytes.fromhex(name), tenant)
        return _decrypted_chunks(call, stored, is_whole=format in ("text", "bytes"))

    chunks = _masked_text(call, read, is_whole=format == "text") if is_text else read()
    if form == "bytes" and format == "plain":  # A masked file is a string.
        begin = await anext(chunks, b"\xc0")
        chunks, is_text = _prepend(begin, chunks), codec.read_bytes_header(begin) is None
    if form == "text" and not is_text:
        message = "the value is not a string; request it without format=text"
        raise invalid_query("format", message)
    if form == "bytes" and not is_text:
        parts, kind, headers = await _unpack_file(chunks)
    elif form != "json":
        parts, kind = _text_of(chunks), "text/plain; charset=utf-8"
    elif is_text:
        # Read before yielding the opening quote, so that errors surface early.
        chunks = _prepend(await anext(chunks, b""), chunks)
        parts, kind = _json_of_text(chunks), "application/json"
    else:
        parts, kind = _json_of(call, payloads, chunks), "application/json"
    first = await anext(parts, b"")  # An error up to here can still set the HTTP status.
    return StreamReply(_prepend(first, parts), content_type=kind, headers=headers)


async def _decrypted_chunks(
    call: Call, chunks: AsyncIterator[bytes], *, is_whole: bool
) -> AsyncIterator[bytes]:
    """Yield the chunks of a value. An encrypted value is decrypted, which briefly loads all of it into memory.

    With `is_whole`, a value that would be masked raises `Forbidden`, because the client would save the mask as the
    file.
    """
    first = await anext(chunks, b"")
    if from_store(first) is first:
        yield first
        async for chunk in chunks:
            yield chunk
        return
    encrypted = b"".join([first, *[chunk async for chunk in chunks]])
    _, (value,) = await call.node.opening.answer(None, [from_store(encrypted)], is_whole=is_whole)
    for at in range(0, len(value), CHUNK_BYTES):
        yield value[at : at + CHUNK_BYTES]


async def _masked_text(
    call: Call, read: Callable[[], AsyncIterator[bytes]], *, is_whole: bool
) -> AsyncIterator[bytes]:
    """Yield the chunks of an encoded string, or the mask if it contains a credential. A long string is read twice."""
    first, last = b"", b""
    async for chunk in read():
        piece = last + chunk
        if last or len(chunk) == CHUNK_BYTES:
            piece = text_header(len(piece)) + piece
        if await call.node.opening.mask_credentials([piece], callers_tenant()) != [piece]:
            if is_whole:
                raise Forbidden(f"this request needs a value that is masked for you: {CREDENTIAL_MASK}")
            yield ENCODED_MASK
            return
        first, last = first or chunk, chunk[-_OVERLAP_BYTES:]
    if len(first) < CHUNK_BYTES:
        yield first
        return
    async for chunk in read():
        yield chunk


async def _json_of(
    call: Call, payloads: PayloadService, chunks: AsyncIterator[bytes]
) -> AsyncIterator[bytes]:
    transfers = call.server.singleton(PayloadTransferLimits)
    with (
        transfers.downloads.reserve(),
        encrypted_spool_files(payloads.spool, 3) as (value, visible, document),
    ):
        async with transfers.converting:
            may_be_masked, last = False, b""
            with value.open("wb") as file:
                async for chunk in chunks:
                    piece, last = last + chunk, chunk[-64:]
                    may_be_masked = (
                        may_be_masked or may_contain_classified(piece) or may_name_credentials(piece)
                    )
                    await asyncio.to_thread(file.write, chunk)
            # Parts are encrypted separately, as for loop items with their own data subjects.
            if may_be_masked:
                decrypted = await call.node.opening.values([await asyncio.to_thread(value.read_bytes)])
                [masked] = await call.node.opening.mask_credentials(decrypted, callers_tenant())
                await asyncio.to_thread(visible.write_bytes, masked)
            source = visible if may_be_masked else value
            await call.node.service(JsonConverter).convert("to-json", source, document)
        value.unlink()
        visible.unlink()
        with document.open("rb") as file:
            while chunk := await asyncio.to_thread(file.read_chunk):
                yield chunk


async def _unpack_file(chunks: AsyncIterator[bytes]) -> tuple[AsyncIterator[bytes], str, bytes]:
    """Return the content, media type and response headers of an encoded file. Raises `ApiError`."""
    first = await anext(chunks, b"\xc0")
    found = codec.read_bytes_header(first)
    if found is None:
        message = "the value is not a file; request it without format=bytes"
        raise invalid_query("format", message)
    kind, name, begin = found
    # Always force a download. Shown as a page, the file would run with this server's origin.
    disposition = "attachment" if name is None else f"attachment; filename*=UTF-8''{quote(name, safe='')}"
    is_type = kind is not None and _MEDIA_TYPE.fullmatch(kind) is not None
    return (
        _prepend(first[begin:], chunks),
        str(kind) if is_type else "application/octet-stream",
        header_lines({"Content-Disposition": disposition, "Content-Security-Policy": "sandbox"}),
    )


async def _convert_text(body: SpoolFile, value: SpoolFile, size: int) -> None:
    """Encode a text file as a value, in a thread. Raises `ApiError` if it is not UTF-8."""
    try:
        await asyncio.to_thread(_encode_text_file, body, value, size)
    except UnicodeDecodeError as error:
        message = f"the text is not UTF-8: {error.reason} at byte {error.start} of a chunk"
        raise ApiError("invalid_value", message, problems=[Problem(path="", message=message)]) from None


def _encode_text_file(body: SpoolFile, value: SpoolFile, size: int) -> None:
    """Write the text in `body` to `value` as an encoded string. Raises `UnicodeDecodeError`."""
    decoder = codecs.getincrementaldecoder("utf-8")()
    with body.open("rb") as source, value.open("wb") as target:
        target.write(text_header(size))
        while chunk := source.read_chunk():
            decoder.decode(chunk)
            target.write(chunk)
        decoder.decode(b"", final=True)


async def _text_of(chunks: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    """Yield the UTF-8 bytes of an encoded string, without its header."""
    is_first = True
    async for chunk in chunks:
        if is_first:
            is_first = False
            chunk = chunk[_TEXT_HEADS.get(chunk[0], 1) :]
        yield chunk


async def _json_of_text(chunks: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    decoder = codecs.getincrementaldecoder("utf-8")()
    yield b'"'
    async for chunk in _text_of(chunks):
        yield json.dumps(decoder.decode(chunk), ensure_ascii=False)[1:-1].encode()
    yield b'"'


async def _prepend(first: bytes, parts: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    if first:
        yield first
    async for part in parts:
        if part:
            yield part


def _unsupported_type(message: str, what_to_do: str) -> ApiError:
    accepted = {"Accept": "application/json, text/plain"}
    return ApiError("unsupported_media_type", message, what_to_do=what_to_do, headers=accepted)


def _too_large() -> ApiError:
    return ApiError(
        "too_large", f"a payload is limited to {PAYLOAD_BYTES_MAX} bytes (limit: PAYLOAD_BYTES_MAX)"
    )
