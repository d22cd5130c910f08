"""Tests that compressed bodies are decompressed incrementally, and that truncated ones are rejected."""

from __future__ import annotations

import gzip
import zlib

import pytest

from node.worker.http_steps.content_codings import BodyUnreadable, ContentDecoder
from tests.transcripts import transcribed

TEXT = b"words " * 1000


def packed(text: bytes) -> bytes:
    return gzip.compress(text, mtime=0)


BARE = zlib.compressobj(wbits=-15)
DEFLATED = BARE.compress(TEXT) + BARE.flush()


def unpack(coding: str, body: bytes, *, at_once: int = 1 << 20, room: int = 1 << 20) -> bytes:
    unpacker = ContentDecoder(coding)
    content = b""
    for start in range(0, len(body), at_once):
        content += unpacker.feed(body[start : start + at_once], room - len(content))
    unpacker.end()
    return content


@pytest.mark.parametrize("at_once", [1, 7, 1 << 20])
@pytest.mark.parametrize(
    ("coding", "body"),
    [
        ("", TEXT),
        ("identity", TEXT),
        ("utf-8", TEXT),
        ("gzip", packed(TEXT)),
        ("X-GZIP", packed(TEXT)),
        ("gzip, aws-chunked", packed(TEXT)),
        ("gzip", packed(TEXT[:600]) + packed(TEXT[600:])),
        ("gzip", packed(TEXT) + b"\0\0\0"),
        ("deflate", zlib.compress(TEXT)),
        ("deflate", DEFLATED),
        ("deflate", DEFLATED + b"behind"),
    ],
)
def test_a_body_in_any_pieces_gives_its_content(coding: str, body: bytes, at_once: int) -> None:
    assert unpack(coding, body, at_once=at_once) == TEXT


@pytest.mark.parametrize("cut", [1, 8, 20])
@pytest.mark.parametrize(("coding", "body"), [("gzip", packed(TEXT)), ("deflate", zlib.compress(TEXT))])
def test_a_truncated_stream_is_an_error(coding: str, body: bytes, cut: int) -> None:
    with pytest.raises(BodyUnreadable, match="unexpected EOF"):
        unpack(coding, body[:-cut])


@pytest.mark.parametrize("coding", ["br", "zstd", "gzip, gzip", "br, gzip"])
def test_an_unsupported_coding_is_an_error_unless_the_body_is_empty(coding: str) -> None:
    with pytest.raises(BodyUnreadable, check=transcribed(coding)):
        unpack(coding, b"x")
    assert unpack(coding, b"") == b""


def test_invalid_gzip_is_rejected() -> None:
    with pytest.raises(BodyUnreadable, check=transcribed("gzip")):
        unpack("gzip", b"plain")


def test_a_compression_bomb_is_decompressed_only_up_to_the_limit() -> None:
    assert len(ContentDecoder("gzip").feed(gzip.compress(b"\0" * 10_000_000), 1000)) == 1001
