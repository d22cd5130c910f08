"""Writes the files of an export as its values arrive: data.json, HTML pages, and files for large values."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import AsyncIterator, Iterable
from typing import Any, Final

from msgspec import Raw
from msgspec import json as msgspec_json

from node.api.responses.render import time_text
from node.features.privacy.subject_requests import pages
from node.features.privacy.subject_requests.archive import ExportArchive, split_chunks
from node.features.privacy.subject_requests.execution_values import LocatedValue
from node.features.privacy.subject_requests.reader import process_value
from node.features.privacy.subject_requests.schemas import EXPORT, FORMAT
from node.features.privacy.subject_requests.value_stream import iter_json
from node.language import codec
from node.values.references import VALUE_INLINE_MAX, elements, text_of_element

ByteStream = AsyncIterator[bytes]

page_chars_max: Final = 500_000
"""The size at which a new HTML page starts, because browsers cannot display huge pages."""
_UNSAFE: Final = re.compile(r"[^\w.-]+")
_SAFE_FILE_NAME: Final = re.compile(
    r".*\.(pdf|png|jpe?g|gif|webp|tiff?|heic|txt|csv|json|docx|xlsx|od[ts]|zip|mp[34]|bin)", re.I
)
_encode: Final = msgspec_json.encode


class ExportDocument:
    """Builds the files of one export. Callers must drain `flush_files` regularly, to limit memory use."""

    def __init__(self, archive: ExportArchive, head: dict[str, Any]) -> None:
        """Start a document. `head` has the `subject` or `login`, and the creation time."""
        self._archive = archive
        self._head = {"format": FORMAT} | head
        self._separator = _encode(self._head)[:-1] + (b',"records":[' if "login" in head else b',"entries":[')
        """The bytes that data.json needs before its next element."""
        self._entry: dict[str, Any] | None = None
        self._omitted: Counter[tuple[str, str]] = Counter()  # in the current entry
        self._counts = {"values": 0, "files": 0, "left_out": 0, "records": 0}
        self._files: list[tuple[str, Iterable[bytes]]] = [
            ("schema.json", [msgspec_json.format(_encode(EXPORT))])
        ]
        self._first_page = ""
        self._page: list[str] = []
        self._page_chars = 0
        self._pages = 0

    async def start_entry(self, entry: dict[str, Any]) -> None:
        """Start the entry for an execution or a key-value entry."""
        await self._end_entry()
        self._append_html(pages.render_entry(entry))
        self._entry = entry
        await self._write(_encode(entry)[:-1], then=b',"values":[')

    async def add_value(self, piece: LocatedValue) -> None:
        """Add a decrypted value to the current entry."""
        text, shown = await process_value(self._render, piece.value)
        fields = {"place": piece.place, "name": piece.name, "path": piece.path, "value": Raw(text)}
        await self._write(_encode(fields | ({"at": time_text(piece.at)} if piece.at else {})))
        self._append_html(pages.render_value(piece, shown))
        self._counts["values"] += 1

    def record_omission(self, place: str, name: str) -> None:
        """Record that a value of the current entry is omitted because it is about other people too."""
        self._omitted[place, name] += 1
        self._counts["left_out"] += 1

    async def add_record(self, record: bytes) -> None:
        """Add an audit record."""
        await self._write(record)
        self._append_html(pages.render_record(msgspec_json.decode(record)))
        self._counts["records"] += 1

    def as_file(self, value: bytes) -> bytes:
        """Move a large decrypted value, and any files in it, to separate files. Return the value that
        refers to them.
        """
        value = self._extract_files(value)
        if len(value) <= VALUE_INLINE_MAX:
            return value
        if (text := text_of_element(value)) is not None:
            return self._add_file("text.txt", split_chunks(text.encode()), {"holds": "text"})
        return self._add_file("value.json", iter_json(value), {"holds": "json"})

    async def flush_files(self) -> ByteStream:
        """Add the pending files to the archive, and yield the resulting bytes."""
        ready, self._files = self._files, []
        for name, chunks in ready:
            async for part in self._archive.add(name, chunks):
                yield part

    async def finish(self, about: dict[str, Any]) -> ByteStream:
        """Yield the rest of the archive, with `about` as the summary of the export."""
        await self._end_entry()
        self._end_page(is_last=True)
        about = about | {"counts": self._counts}
        await self._end_list(b"," + _encode(about)[1:] + b"\n")
        summary = self._head | about
        self._files += [
            ("index.html", [pages.render_index(summary, self._first_page, self._pages).encode()]),
            ("summary.json", [msgspec_json.format(_encode(summary))]),
        ]
        for parts in (self._archive.add_spooled("data.json"), self.flush_files()):
            async for part in parts:
                yield part
        yield await self._archive.finish()

    def _render(self, value: bytes) -> tuple[bytes, str]:
        text = b"".join(iter_json(self.as_file(value)))
        return text, pages.render_json(msgspec_json.decode(text))

    def _extract_files(self, value: bytes) -> bytes:
        parts: list[bytes] = []
        last = 0
        for at, end in elements(value):
            if 0xC7 <= value[at] <= 0xC9 or 0xD4 <= value[at] <= 0xD8:
                file = codec.read_bytes_header(value[at:end])
                if file is not None:
                    kind, name, begin = file
                    about = {"holds": "file", "name": name, "type": kind}
                    parts += (
                        value[last:at],
                        self._add_file(name or "file", split_chunks(value[at + begin : end]), about),
                    )
                    last = end
        return b"".join([*parts, value[last:]])

    def _add_file(self, name: str, chunks: Iterable[bytes], about: dict[str, Any]) -> bytes:
        self._counts["files"] += 1
        name = _UNSAFE.sub("_", name)[-50:]
        # clicking an uploaded file must not execute it
        path = f"files/{self._counts['files']}-{name}{'' if _SAFE_FILE_NAME.fullmatch(name) else '.bin'}"
        self._files.append((path, chunks))
        return codec.encode({"$file": path} | about)

    async def _write(self, element: bytes, *, then: bytes = b",") -> None:
        await self._archive.write_spooled(self._separator + b"\n" + element)
        self._separator = then

    async def _end_list(self, rest: bytes) -> None:
        await self._archive.write_spooled(self._separator.removesuffix(b",") + b"]" + rest)
        self._separator = b","

    async def _end_entry(self) -> None:
        if self._entry is None:
            return
        omitted = [{"place": place, "name": name, "count": n} for (place, name), n in self._omitted.items()]
        await self._end_list(b',"left_out":%b}' % _encode(omitted))
        if omitted:
            self._append_html(pages.render_omissions(self._omitted))
        self._entry = None
        self._omitted.clear()

    def _append_html(self, html: str) -> None:
        if self._page_chars >= page_chars_max:
            self._end_page(is_last=False)
            if self._entry is not None:
                self._page.append(pages.render_entry(self._entry))
        self._page.append(html)
        self._page_chars += len(html)

    def _end_page(self, *, is_last: bool) -> None:
        body, self._page, self._page_chars = "".join(self._page), [], 0
        self._pages += 1
        if self._pages == 1:
            self._first_page = body
        else:
            page = pages.render_later_page(self._pages, body, is_last=is_last)
            self._files.append((pages.page_file_name(self._pages), [page.encode()]))
