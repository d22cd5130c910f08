"""/v1/payloads: big values in and out, streamed through files, whatever their size up to 64 MiB.

What was stored is named in inputs and signals by `{"$payload": "<name>"}`. The node that is asked holds no more than a
few pieces of a value in memory; JSON documents are converted by a process of their own (convert.py).
"""

from __future__ import annotations

import asyncio
import codecs
import json
import re
from collections.abc import AsyncIterator, Mapping
from pathlib import Path
from typing import Final
from urllib.parse import quote

from node.api.asking import PATH_QUERY, question_of
from node.api.openapi.schema import Json, object_of, query
from node.api.problems import ApiError, invalid_query
from node.api.receiving import receive
from node.api.render import time_text
from node.api.replies import AnyReply, Reply, StreamReply, as_json, header_lines
from node.api.router import Route
from node.api.server import Call
from node.api.transfers import Transfers, put_behind, seal_file, spooled
from node.caller import not_looking
from node.cluster.payloads.opening import callers_tenant
from node.cluster.payloads.service import PayloadService
from node.cluster.payloads.sources import FileSource
from node.errors import NotFound, Problem
from node.features.payloads.convert import convert
from node.rights.permissions import Permission
from node.values.marked import has_marks
from node.values.references import CHUNK_BYTES, PAYLOAD_BYTES_MAX, specimen
from node.values.sealed import from_store
from workflow import codec

TAG: Final = "payloads"

KEEP_S: Final = 86_400.0

_NAME: Final = re.compile("[0-9a-f]{64}", re.ASCII)
_TYPE: Final = re.compile(r"[\w.+-]{1,100}/[\w.+-]{1,100}(?:; ?charset=[\w-]{1,40})?", re.ASCII)
_JSON_TYPES: Final = ("application/json", "application/x-www-form-urlencoded")
"""The second is what curl says when nobody has said anything."""
_TEXT_HEADS: Final = {0xD9: 2, 0xDA: 3, 0xDB: 5}


# --- in --------------------------------------------------------------------------------------------------


@Route(
    "PUT /v1/payloads",
    "putPayload",
    Permission.START,
    {201: "Payload"},
    any_body=True,
    parameters=(
        query(
            "keep_s",
            {"type": "number", "minimum": 1, "maximum": 2_592_000},
            "Kept at least so long if nothing names it; a day without.",
        ),
        query("format", {"enum": ["bytes"]}, "The body is a file, also if it is JSON or a text."),
        query("name", {"type": "string"}, "Of the file."),
    ),
    problems=(400, 408, 413, 415, 429, 503, 507),
    thing="Some",
)
async def put_payload(call: Call) -> AnyReply:
    """Store a value of up to 64 MiB; inputs and signals name it by {"$payload": name}.

    `application/json` is a value, also without a type, `text/plain` a text; any other type, and `?format=bytes`, a
    file.
    """
    query = call.query()
    keep_s = query.number("keep_s") or KEEP_S
    _check_format(query, "bytes")
    declared = call.request.headers.get("Content-Type", "")
    kind = declared.partition(";")[0].strip().lower()
    is_file = "format" in query or kind not in ("", *_JSON_TYPES, "text/plain")
    opening = call.node.opening
    is_older = opening.has_older_members
    if kind.startswith("multipart/"):
        raise _refused_type(
            "the body is a form", "Send the file itself: with curl, -T FILE in the place of -F."
        )
    if is_file and is_older:
        raise _refused_type(
            f"the body is a file ({kind[:100]}), which not all nodes of this cluster know yet",
            "Upgrade all nodes, or send JSON or a text.",
        )
    payloads, tenant = call.node.payloads, callers_tenant()
    work = call.server.own(Transfers)
    with work.uploads.taken(), spooled(payloads.spool, 2) as (body, value):
        size = await receive(call, body, PAYLOAD_BYTES_MAX, _too_large())
        sealer = await opening.sealer_for_new()
        async with work.converting:
            if is_file:
                head = codec.bytes_head(size, declared.strip() or None, query.get("name") or None)
                if size + len(head) > PAYLOAD_BYTES_MAX:
                    raise _too_large()
                await asyncio.to_thread(put_behind, head, body, value)
            elif kind == "text/plain":
                await _convert_text(body, value, size)
            else:
                await convert("to-older-value" if is_older else "to-value", body, value)
            body.unlink()
            if sealer is not None:
                await asyncio.to_thread(seal_file, value, sealer)
        reference = await payloads.keep(FileSource(value), tenant=tenant, keep_s=keep_s)
    view = (await payloads.look(reference.hash, tenant)).view
    name = reference.hash.hex()
    answer = {"payload": name, "bytes": view.size, "kept_until": time_text(view.keep_until)}
    return Reply(as_json(answer), status=201, headers=b"Location: /v1/payloads/%b\r\n" % name.encode())


# --- out -------------------------------------------------------------------------------------------------


_FORMAT_QUERY: Final = query(
    "format",
    {"enum": ["json", "text", "bytes", "plain"]},
    "text: a text without quotes; bytes: a file as it is; plain: both, and everything else as JSON.",
)


@Route(
    "GET /v1/executions/{id}/questions/{step}/payloads/{name}",
    "getQuestionPayload",
    Permission.LOOK,
    {200: ""},
    parameters=(PATH_QUERY, _FORMAT_QUERY),
    problems=(400, 404, 429, 503),
    thing="Tenant",
)
async def get_question_payload(call: Call) -> AnyReply:
    """A big value that a question shows, or that it was answered with: for whoever may read the question."""
    name = call.parameters["name"]
    with not_looking():
        question = await question_of(call)
    if name not in question.payloads:
        raise NotFound(f"the question has no payload with the name {name[:100]!r}")
    return await get_payload.handler(call)


@Route(
    "GET /v1/payloads/{name}",
    "getPayload",
    Permission.READ,
    {200: ""},
    parameters=(_FORMAT_QUERY,),
    problems=(400, 404, 429, 503),
    thing="Some",
    is_near=True,
)
async def get_payload(call: Call) -> AnyReply:
    """A stored value as JSON, or a text or file as it is."""
    query = call.query()
    _check_format(query, "json", "text", "bytes", "plain")
    form = query.get("format", "json")
    name = call.parameters["name"]
    if not _NAME.fullmatch(name):
        raise NotFound(f"no payload has the name {name[:100]!r}")
    payloads, tenant = call.node.payloads, callers_tenant()
    head = (await payloads.look(bytes.fromhex(name), tenant)).view.head
    is_text = specimen(head) == b"\xa0"
    if form == "plain":
        is_file = codec.read_bytes_head(specimen(head)) is not None
        form = "text" if is_text else "bytes" if is_file else "json"
    if call.request.method == "HEAD" and form == "json":
        return Reply(b"", content_type="application/json")
    headers = b""
    pieces = _readable(
        call, payloads.read(bytes.fromhex(name), tenant), is_whole=query.get("format") in ("text", "bytes")
    )
    if form == "bytes" and query.get("format") == "plain":  # the mask of a file is a text
        begin = await anext(pieces, b"\xc0")
        pieces, is_text = _joined(begin, pieces), codec.read_bytes_head(begin) is None
    if form == "text" and not is_text:
        message = "the value is no text; ask for it without format=text"
        raise invalid_query("format", message)
    if form == "bytes" and not is_text:
        parts, kind, headers = await _file_in(pieces)
    elif form != "json":
        parts, kind = _text_of(pieces), "text/plain; charset=utf-8"
    elif is_text:
        pieces = _joined(await anext(pieces, b""), pieces)  # its first part, a quote, would not wait for that
        parts, kind = _json_of_text(pieces), "application/json"
    else:
        parts, kind = _json_of(call, payloads, pieces), "application/json"
    first = await anext(parts, b"")  # what goes wrong before it is told by a status
    return StreamReply(_joined(first, parts), content_type=kind, headers=headers)


async def _readable(call: Call, pieces: AsyncIterator[bytes], *, is_whole: bool) -> AsyncIterator[bytes]:
    """The pieces of a value, opened if it is sealed: then all of it is in memory for a moment. `is_whole`: a mask
    would be saved as the file; raises Forbidden."""
    first = await anext(pieces, b"")
    if from_store(first) is first:
        yield first
        async for piece in pieces:
            yield piece
        return
    sealed = b"".join([first, *[piece async for piece in pieces]])
    _, (value,) = await call.node.opening.answer(None, [from_store(sealed)], is_whole=is_whole)
    for at in range(0, len(value), CHUNK_BYTES):
        yield value[at : at + CHUNK_BYTES]


async def _json_of(
    call: Call, payloads: PayloadService, pieces: AsyncIterator[bytes]
) -> AsyncIterator[bytes]:
    work = call.server.own(Transfers)
    with work.downloads.taken(), spooled(payloads.spool, 2) as (value, document):
        async with work.converting:
            is_marked, last = False, b""
            with value.open("wb") as file:
                async for piece in pieces:
                    is_marked, last = is_marked or has_marks(last + piece), piece[-64:]
                    await asyncio.to_thread(file.write, piece)
            if is_marked:  # in parts, as the results of a loop whose items have subjects
                [opened] = await call.node.opening.values([await asyncio.to_thread(value.read_bytes)])
                await asyncio.to_thread(value.write_bytes, opened)
            await convert("to-json", value, document)
        value.unlink()
        with document.open("rb") as file:
            while piece := await asyncio.to_thread(file.read, CHUNK_BYTES // 4):
                yield piece


def _check_format(query: Mapping[str, str], *known: str) -> None:
    form = query.get("format", known[0])
    if form not in known:
        message = f"format is {' or '.join(known)}, not {form[:50]!r}"
        raise invalid_query("format", message)


async def _file_in(pieces: AsyncIterator[bytes]) -> tuple[AsyncIterator[bytes], str, bytes]:
    """The data of the file that is encoded in these, its type, and headers. Raises ApiError."""
    first = await anext(pieces, b"\xc0")
    found = codec.read_bytes_head(first)
    if found is None:
        message = "the value is no file; ask for it without format=bytes"
        raise invalid_query("format", message)
    kind, name, begin = found
    # never shown in the place of a page: whoever made the file would speak for this server
    way = "attachment" if name is None else f"attachment; filename*=UTF-8''{quote(name, safe='')}"
    is_type = kind is not None and _TYPE.fullmatch(kind) is not None
    return (
        _joined(first[begin:], pieces),
        str(kind) if is_type else "application/octet-stream",
        header_lines({"Content-Disposition": way, "Content-Security-Policy": "sandbox"}),
    )


async def _convert_text(body: Path, value: Path, size: int) -> None:
    """Raises ApiError."""
    try:
        await asyncio.to_thread(_text_value, body, value, size)
    except UnicodeDecodeError as error:
        message = f"the text is not UTF-8: {error.reason} at byte {error.start} of a piece"
        raise ApiError("invalid_value", message, problems=[Problem(path="", message=message)]) from None


def _text_value(body: Path, value: Path, size: int) -> None:
    """A text's bytes as an encoded value. Raises UnicodeDecodeError."""
    decoder = codecs.getincrementaldecoder("utf-8")()
    with body.open("rb") as source, value.open("wb") as target:
        if size < 32:
            target.write(bytes((0xA0 | size,)))
        else:
            target.write(b"\xdb" + size.to_bytes(4, "big"))
        while piece := source.read(CHUNK_BYTES):
            decoder.decode(piece)
            target.write(piece)
        decoder.decode(b"", final=True)


async def _text_of(pieces: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    """The bytes of the text that is encoded in these."""
    is_first = True
    async for piece in pieces:
        if is_first:
            is_first = False
            piece = piece[_TEXT_HEADS.get(piece[0], 1) :]
        yield piece


async def _json_of_text(pieces: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    decoder = codecs.getincrementaldecoder("utf-8")()
    yield b'"'
    async for piece in _text_of(pieces):
        yield json.dumps(decoder.decode(piece), ensure_ascii=False)[1:-1].encode()
    yield b'"'


async def _joined(first: bytes, parts: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    if first:
        yield first
    async for part in parts:
        if part:
            yield part


def _refused_type(message: str, what_to_do: str) -> ApiError:
    accepted = {"Accept": "application/json, text/plain"}
    return ApiError("unsupported_media_type", message, what_to_do=what_to_do, headers=accepted)


def _too_large() -> ApiError:
    return ApiError("too_large", f"a payload has up to {PAYLOAD_BYTES_MAX} bytes (limit: PAYLOAD_BYTES_MAX)")


SCHEMAS: Final[dict[str, Json]] = {
    "Payload": object_of(
        {
            "payload": {"type": "string", "pattern": "^[0-9a-f]{64}$", "description": "Its name."},
            "bytes": {"type": "integer", "minimum": 1, "description": "Of the encoded value."},
            "kept_until": {"type": "string", "format": "date-time"},
        }
    )
}
