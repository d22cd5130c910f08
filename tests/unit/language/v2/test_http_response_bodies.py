"""Tests for decoding response bodies by content type."""

from __future__ import annotations

from typing import Any

import pytest

from node.language.steps.base import HttpResponse
from node.language.v2.steps.http_response_bodies import body_value
from node.language.values import Bytes


def value(body: bytes, content_type: str) -> Any:
    return body_value(HttpResponse(200, {"content-type": content_type}, body))


@pytest.mark.parametrize(
    "parameter",
    [
        "charset=iso-8859-1",
        'charset="ISO-8859-1"',
        "CharSet = 'latin1'",
        'charset="iso\\-8859-1"',
        'note="a; charset=utf-16"; charset=iso_8859-1',
        "charset=iso-8859-1; charset=utf-16",
    ],
)
def test_text_is_read_in_its_charset_however_it_is_written(parameter: str) -> None:
    assert value(b"J\xfcrgen", f"text/plain; {parameter}") == "Jürgen"


@pytest.mark.parametrize(
    ("charset", "codec"),
    [("utf-16", "utf-16"), ("utf-16le", "utf-16le"), ("Shift_JIS", "shift_jis"), ("windows-1251", "cp1251")],
)
def test_charsets_of_the_world_are_known(charset: str, codec: str) -> None:
    text = "Жук" if codec == "cp1251" else "日本"
    assert value(text.encode(codec), f"text/csv;charset={charset}") == text


@pytest.mark.parametrize(
    "charset", ["", "charset", "charset=", "charset=nonsense", "charset=zlib", "charset=idna"]
)
def test_text_without_a_valid_charset_is_utf_8(charset: str) -> None:
    assert value("ü".encode(), f"text/plain; {charset}") == "ü"


def test_a_content_type_as_long_as_headers_get_is_read_in_one_pass() -> None:
    assert value(b"x", "text/plain" + (";" + " " * 65_000) * 30) == "x"  # else it takes minutes


def test_the_declared_charset_decides_even_if_the_bytes_are_valid_utf_8() -> None:
    assert value("Её".encode("cp1251"), "text/plain;charset=windows-1251") == "Её"


@pytest.mark.parametrize(
    ("body", "content_type"),
    [
        (b'\xef\xbb\xbf{"a":"\xc3\xbc"}', "application/json"),
        ('{"a":"ü"}'.encode("utf-16"), "application/json; charset=utf-16"),
        ('{"a":"ü"}'.encode("latin-1"), "application/json; charset=iso-8859-1"),
        (b'{"a":"\xc3\xbc"}', 'application/problem+json; charset="utf-8"'),
        (b'{"a":"\xc3\xbc"}', "application/json, application/json"),
    ],
)
def test_json_is_a_value_with_a_byte_order_mark_and_in_other_charsets_too(
    body: bytes, content_type: str
) -> None:
    assert value(body, content_type) == {"a": "ü"}


PNG = bytes.fromhex("89504e470d0a1a0a0000000d49484452") + bytes(range(256))


@pytest.mark.parametrize(
    ("body", "content_type", "kind"),
    [
        (PNG, "image/png", "image/png"),
        (PNG, "Image/PNG; charset=utf-8", "image/png"),
        (PNG, "", None),
        ("ข้าว".encode("cp874"), "text/csv", "text/csv"),
        (b"J\xfcrgen", "text/csv; charset=utf-8", "text/csv"),
        (PNG, "text/plain", "text/plain"),
        (PNG, "application/octet-stream;charset=ISO-8859-1", "application/octet-stream"),
        (b"%PDF-1.4 all letters", "application/pdf", "application/pdf"),
    ],
)
def test_binary_content_becomes_bytes(body: bytes, content_type: str, kind: str | None) -> None:
    assert value(body, content_type) == Bytes(body, kind)


@pytest.mark.parametrize(
    ("body", "content_type", "text"),
    [
        (b"a;b\n", "application/octet-stream", "a;b\n"),
        (b"<svg/>", "image/svg+xml", "<svg/>"),
        (b"#EXTM3U", "audio/mpegurl", "#EXTM3U"),
        (b"J\xfcrgen", "application/vnd.ms-excel; charset=latin1", "Jürgen"),
        ("ä;b".encode("utf-16"), "text/csv", "ä;b"),
        ("ä;b".encode("utf-16"), "application/octet-stream", "ä;b"),
    ],
)
def test_textual_content_is_text_whatever_its_content_type(body: bytes, content_type: str, text: str) -> None:
    assert value(body, content_type) == text


def test_a_file_may_be_empty_and_a_response_without_a_body_is_null() -> None:
    headers = {"content-type": "image/png"}
    assert body_value(HttpResponse(200, headers, b"", method="GET")) == Bytes(b"", "image/png")
    assert body_value(HttpResponse(200, headers, b"", method="HEAD")) is None
    assert body_value(HttpResponse(304, headers, b"", method="GET")) is None
    assert value(b"", "text/csv") is None


@pytest.mark.parametrize(
    ("disposition", "name"),
    [
        ('attachment; filename="logo.png"', "logo.png"),
        ("inline; filename=logo.png", "logo.png"),
        ("attachment; filename=\"EURO.txt\"; filename*=UTF-8''%e2%82%ac%20rates.txt", "€ rates.txt"),
        ("attachment; FileName*=iso-8859-1'en'%A3%20rates", "£ rates"),
        (r'attachment; filename="a \"b\".txt"', 'a "b".txt'),
        ('attachment; filename="../../etc/passwd"', "passwd"),
        (r"attachment; filename=C:\\x\\y.txt", "y.txt"),
        ("attachment; filename*=UTF-8''..%2F..%2Fx%00%0A.png", "x.png"),
        ('attachment; filename=".."', None),
        ("attachment", None),
        ("", None),
    ],
)
def test_a_file_name_comes_from_content_disposition_without_folders(
    disposition: str, name: str | None
) -> None:
    headers = {"content-type": "image/png", "content-disposition": disposition}
    assert body_value(HttpResponse(200, headers, PNG)) == Bytes(PNG, "image/png", name)
