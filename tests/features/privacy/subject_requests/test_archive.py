"""Tests the parts of an export that need no node: chunked JSON, the streamed ZIP, and the download to a file."""

from __future__ import annotations

import io
import json
import os
import zipfile
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from aiohttp import test_utils, web
from hypothesis import example, given, settings

from node.api.responses.render import value_json
from node.features.privacy.subject_requests import pages
from node.features.privacy.subject_requests.archive import ExportArchive
from node.features.privacy.subject_requests.value_stream import iter_json, iter_texts
from node.language import codec
from node.language.values import from_json
from tests.property.language.test_value_round_trip import json_values
from tests.transcripts import transcribed
from thaiyyal.client import Client, Unreachable

pytestmark = pytest.mark.also_in("endurance-sizes")


@settings(max_examples=50, deadline=None)
@given(json_values)
@example({"a": [[], {}, [{"b": {}}], list(range(20))], **dict.fromkeys("cdefghijklmnopqrs", "x" * 5000)})
def test_chunked_json_equals_the_json_of_the_api(data: Any) -> None:
    value = codec.encode(from_json(data))
    assert json.loads(b"".join(iter_json(value))) == json.loads(value_json(value))


def test_a_word_is_whole_in_one_slice_of_a_long_text() -> None:
    value = codec.encode({"note": " " * (64 * 1024 - 3) + "ann@example.org"})
    assert [field for field, text in iter_texts(value) if "ann@example.org" in text] == ["note"]


def test_user_content_is_never_rendered_as_markup_or_a_link() -> None:
    shown = pages.render_json({"<i>": [{"$file": "https://example.org", "holds": "<i>"}]})
    assert "<i>" not in shown
    assert "href" not in shown


async def test_a_large_archive_uses_zip64(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    megabytes = 9500 if os.environ.get("THAIYYAL_ENDURANCE") else 3
    if megabytes == 3:
        monkeypatch.setattr(zipfile, "ZIP64_LIMIT", 1 << 20)
    with closing(ExportArchive(tmp_path)) as archive:
        for _ in range(megabytes):
            await archive.write_spooled(bytes(1 << 20))
        begun = b"".join([part async for part in archive.add_spooled("data.json")])
        assert not zipfile.is_zipfile(io.BytesIO(begun))
        with zipfile.ZipFile(io.BytesIO(begun + await archive.finish())) as whole:
            assert whole.getinfo("data.json").file_size == megabytes << 20
            assert whole.testzip() is None


async def test_a_file_that_starts_with_compressed_data_is_not_compressed_again(tmp_path: Path) -> None:
    files = {"scan": [os.urandom(50_000), bytes(50_000)], "text": [bytes(100_000)], "empty": []}
    with closing(ExportArchive(tmp_path)) as archive:
        parts = [part for name, chunks in files.items() async for part in archive.add(name, chunks)]
        with zipfile.ZipFile(io.BytesIO(b"".join([*parts, await archive.finish()]))) as whole:
            assert [whole.read(name) for name in files] == [b"".join(each) for each in files.values()]
            assert [each.compress_size > 100_000 for each in whole.infolist()] == [True, False, False]


async def test_a_stream_that_a_proxy_ends_early_replaces_no_file(tmp_path: Path) -> None:
    async def half(request: web.BaseRequest) -> web.Response:
        return web.Response(body=b"PK\x03\x04 and no more")

    (tmp_path / "a.zip").write_text("earlier")
    async with test_utils.RawTestServer(half) as server, Client(f"127.0.0.1:{server.port}") as client:
        with pytest.raises(Unreachable, check=transcribed()):
            await client.subject_requests.export("ann", tmp_path / "a.zip")
    assert os.listdir(tmp_path) == ["a.zip"]
    assert (tmp_path / "a.zip").read_text() == "earlier"
