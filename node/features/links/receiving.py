"""A form with files, as it comes: each file goes through the disk into the payload store.

Browsers do not fill in a file again. So the page that tells of a wrong answer names those that are stored, each with a
proof that it came by this link: whoever has a link names nothing else in the store.
"""

from __future__ import annotations

import asyncio
import hmac
import re
from collections.abc import AsyncIterator, Hashable, Mapping
from pathlib import Path
from typing import Final

from aiohttp import BodyPartReader, web
from aiohttp.http import HttpProcessingError

from node.api.problems import ApiError
from node.api.senders.posted import percent_decoded
from node.api.server import Call, refuse_encoding
from node.api.transfers import UPLOAD_S_MAX, Transfers, put_behind, seal_file, spooled
from node.caller import acting_as
from node.cluster.payloads.opening import callers_tenant
from node.cluster.payloads.questions import GetEntry
from node.cluster.payloads.sources import FileSource
from node.errors import NotFound
from node.features.links.form import Control, Filled, Stored
from node.features.links.held import KEPT_S, Held
from node.features.links.shown import size_text
from node.values.references import CHUNK_BYTES, PAYLOAD_BYTES_MAX, REFERENCE_BYTES, reference_of
from node.values.sealing import Seals
from workflow import codec

answer_bytes_max: Final = 1024 * 1024 * 1024
"""All that is read of one post. A file that is too big is read to its end, so that the form comes back."""
answer_parts_max: Final = 5000
"""Each box that is ticked is one."""
_LABEL_CHARS_MAX: Final = 255


async def received(call: Call, question: Hashable, controls: list[Control]) -> Filled:
    """Of a body in multipart/form-data. Raises ApiError, Overloaded."""
    request = call.request
    refuse_encoding(request)
    if (request.content_length or 0) > answer_bytes_max:
        raise _too_large("answer_bytes_max", answer_bytes_max)
    with call.server.own(Transfers).uploads.taken():
        request.invite_body()
        try:
            async with asyncio.timeout(UPLOAD_S_MAX):
                return await _Form(call, question, controls).read()
        except TimeoutError:
            text = f"the body did not arrive within {UPLOAD_S_MAX:g} s (limit: UPLOAD_S_MAX)"
            raise ApiError("request_timeout", text) from None
        # aiohttp has assertions for a form that breaks off
        except (ValueError, AssertionError, RuntimeError, HttpProcessingError, web.RequestPayloadError):
            raise ApiError("malformed_http", "the body is no form, or it breaks off") from None


def take_kept(call: Call, controls: list[Control], filled: Filled) -> None:
    """Files that were sent before count where no other has come."""
    for control in controls:
        proof, name = filled.text(control.kept), control.spec.name
        if not proof or name in filled.files or name in filled.faults:
            continue
        said = proof.rpartition(".")[0]
        if said.isascii() and hmac.compare_digest(proof.encode(), _proof(call, said).encode()):
            encoded = bytes.fromhex(said)
            reference = reference_of(encoded[:REFERENCE_BYTES])
            assert reference is not None, "the proof is ours"
            filled.files[name] = Stored(reference, encoded[REFERENCE_BYTES:].decode(), proof)
        else:
            filled.faults[name] = "has to be chosen again"


async def drop_expired(call: Call, tenant: str, filled: Filled) -> dict[str, str]:
    """Forget files that the store has let go since an earlier post; the faults of their fields."""
    faults = {}
    for name, file in list(filled.files.items()):
        try:
            await call.node.payloads.look(file.reference.hash, tenant)
        except NotFound:
            del filled.files[name]
            faults[name] = "is not kept any more, and has to be chosen again"
    return faults


def _proof(call: Call, said: str) -> str:
    key = call.node.vault.link_key()
    assert key is not None, "the link was right"
    signed = f"file {call.parameters['token']} {said}".encode()
    return f"{said}.{hmac.digest(key, signed, 'sha256')[:16].hex()}"


class _Form:
    """One post."""

    def __init__(self, call: Call, question: Hashable, controls: list[Control]) -> None:
        self._call = call
        self._question = question
        self._of_files = {each.name: each.spec.name for each in controls if each.spec.type == "bytes"}
        self._filled = Filled()
        self._size = 0
        self._texts_left = call.node.settings.open_body_bytes_max

    async def read(self) -> Filled:
        parts = await self._call.request.multipart()
        for _ in range(answer_parts_max):
            part = await parts.next()
            if part is None:
                return self._filled
            if not isinstance(part, BodyPartReader):
                raise ValueError("a form in a form")
            name = part.name or ""
            if name in self._of_files and "filename" in part.headers.get("Content-Disposition", ""):
                await self._file(self._of_files.pop(name), part)
            else:
                self._filled.texts.setdefault(name, []).append(await self._text(name, part))
        raise ApiError("too_large", f"a form has up to {answer_parts_max} parts (limit: answer_parts_max)")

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
        name, kind = _labels(part.filename or "", part.headers)
        with spooled(node.payloads.spool, 2) as (body, value):
            size = await self._written(part, body)
            if not size and not name:  # none was chosen
                return
            head = codec.bytes_head(min(size, PAYLOAD_BYTES_MAX), kind or None, name or None)
            if size + len(head) > PAYLOAD_BYTES_MAX:
                most = size_text(PAYLOAD_BYTES_MAX)
                self._filled.faults[field] = f"must be smaller than {most}, and has {size_text(size)}"
                return
            if fault := self._call.server.own(Held).take(
                self._question, size, asyncio.get_running_loop().time()
            ):
                self._filled.faults[field] = fault
                return
            sealer = await self._sealer()
            async with self._call.server.own(Transfers).converting:
                await asyncio.to_thread(put_behind, head, body, value)
                body.unlink()
                if sealer is not None:
                    await asyncio.to_thread(seal_file, value, sealer)
            reference = await node.payloads.keep(FileSource(value), tenant=callers_tenant(), keep_s=KEPT_S)
        proof = _proof(self._call, (reference.encoded() + name.encode()).hex())
        self._filled.files[field] = Stored(reference, name, proof)

    async def _sealer(self) -> Seals | None:
        """With the classes of the step that asks: no plain copy of a file is stored first."""
        call, opening, tenant = self._call, self._call.node.opening, callers_tenant()
        if opening.may_have_marks(tenant, or_unheard=True):
            with acting_as(None):
                entry = await call.ask(GetEntry(call.parameters["id"], call.parameters["signal"]))
            if entry is not None and entry.lock.classes:
                return entry.sealer(await opening.class_key(tenant))
        return await opening.sealer_for_new()

    async def _written(self, part: BodyPartReader, path: Path) -> int:
        """Its size; the file has no more than a value may."""
        size = 0
        with path.open("wb") as file:
            async for piece in self._pieces(part):
                size += len(piece)
                if piece and size <= PAYLOAD_BYTES_MAX:
                    await asyncio.to_thread(file.write, piece)
        return size


def _labels(filename: str, headers: Mapping[str, str]) -> tuple[str, str]:
    """Name and type. Browsers write `"` as a percent code, and some clients send folders along."""
    name = percent_decoded(filename.encode("utf-8", "replace")).decode("utf-8", "replace")
    kind = headers.get("Content-Type", "").encode("ascii", "replace").decode()
    return re.split(r"[/\\]", name)[-1][-_LABEL_CHARS_MAX:], kind[:_LABEL_CHARS_MAX]


def _too_large(limit: str, size: int) -> ApiError:
    return ApiError("too_large", f"the answer has more than {size_text(size)} (limit: {limit})")
