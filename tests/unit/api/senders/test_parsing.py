"""Tests the parsing of headers, form fields and bodies from many kinds of clients."""

from __future__ import annotations

from urllib.parse import unquote_to_bytes

import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.api.senders.parsing import (
    TooManyFormFields,
    form_fields_max,
    header_map,
    parse_body,
    parse_body_leniently,
    parse_multipart,
    parse_urlencoded,
    percent_decoded,
)
from node.language.v2.steps.http_request_bodies import encode_request_body
from node.language.values import Bytes


def test_header_names_are_lowercased_and_repeated_values_are_joined() -> None:
    sent = [
        ("X-Tag", "a"),
        ("Content-Type", "text/plain"),
        ("x-tag", "b"),
        ("X-Utf", "ü"),
        ("X-Latin", "\udcfc"),
    ]
    assert header_map(sent) == {"x-tag": "a, b", "content-type": "text/plain", "x-utf": "ü", "x-latin": "ü"}


RUSSIAN = '<?xml version="1.0" encoding="koi8-r"?><a>да</a>'


@pytest.mark.parametrize(
    ("body", "content_type", "value"),
    [
        (b'[12345678901234567890, 12.5]', "application/json", [12345678901234567890, 12.5]),
        (b"\xef\xbb\xbf[1]", "application/vnd.api+json", [1.0]),
        ('{"a": "ü"}'.encode("utf-16"), "application/json", {"a": "ü"}),
        ('{"a": "ü"}'.encode("latin-1"), "application/json; charset=iso-8859-1", {"a": "ü"}),
        (b"\xef\xbb\xbfhello", "text/plain", "hello"),
        ("Größe".encode("latin-1"), "text/plain", Bytes(b"Gr\xf6\xdfe", "text/plain")),
        ("привет".encode("cp1251"), "text/plain; charset=windows-1251", "привет"),
        ("日本".encode("iso2022_jp"), "text/plain; charset=iso-2022-jp", "日本"),
        (RUSSIAN.encode("koi8-r"), "text/xml", RUSSIAN),
        (RUSSIAN.encode("koi8-r"), "", RUSSIAN),
        (b"<a>\x81</a>", "application/soap+xml", Bytes(b"<a>\x81</a>", "application/soap+xml")),
        (b"a,b\n", "application/octet-stream", Bytes(b"a,b\n", "application/octet-stream")),
        (b"\x89PNG\r\n\x1a\n", "image/png", Bytes(b"\x89PNG\r\n\x1a\n", "image/png")),
        (b"\x00\xff", "", Bytes(b"\x00\xff")),
        (b"hello", "", "hello"),
        (b"", "application/json", None),
        (b"", "", None),
        (b"", "text/xml", None),
    ],
)  # fmt: skip
def test_a_body_is_read_by_its_type(body: bytes, content_type: str, value: object) -> None:
    assert parse_body(body, content_type) == value


@pytest.mark.parametrize(
    ("body", "value"),
    [
        (b"hello", "hello"),
        (b'{"a": 1', '{"a": 1'),
        (b"\x00\xff", Bytes(b"\x00\xff")),
        (b"[" * 100_000, "[" * 100_000),
    ],
    ids=["text", "cut off", "bytes", "too deep"],
)
def test_a_body_mislabelled_as_json_has_a_fallback_value(body: bytes, value: object) -> None:
    with pytest.raises(ValueError):
        parse_body(body, "application/json")
    assert parse_body_leniently(body, "application/json") == value


# --- fields --------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("encoded", "content_type", "fields"),
    [
        ("a=1&b=x+y%2B&c=&d&&a=2", "", {"a": ["1", "2"], "b": "x y+", "c": "", "d": ""}),
        ("name=J%C3%BCrgen&n%C3%A4=ü", "", {"name": "Jürgen", "nä": "ü"}),
        ("name=J%FCrgen", "", {"name": Bytes(b"J\xfcrgen")}),
        ("name=%FE", "application/x-www-form-urlencoded; charset=iso-8859-2", {"name": "ţ"}),
        (
            "first_name=%CF%E0&charset=windows-1251",
            "",
            {"first_name": "Па", "charset": "windows-1251"},
        ),  # PayPal
        ("_charset_=Shift_JIS&a=%93%FA", "", {"_charset_": "Shift_JIS", "a": "日"}),
        ("a=%1B$BF|%1B(B", "application/x-www-form-urlencoded; charset=iso-2022-jp", {"a": "日"}),
        ("a=100%&b=%zz", "", {"a": "100%", "b": "%zz"}),
        ("", "", {}),
    ],
)
def test_fields_of_queries_and_forms(encoded: str, content_type: str, fields: object) -> None:
    assert parse_urlencoded(encoded.encode(), content_type) == fields


@given(st.binary() | st.text("%=2543aAfFgG\r\n _").map(str.encode))
def test_percent_codes_are_read_as_by_the_standard_library(data: bytes) -> None:
    assert percent_decoded(data) == unquote_to_bytes(data)


def test_a_form_may_have_a_thousand_fields() -> None:
    assert (
        len(parse_urlencoded(b"&".join(b"%d=1" % number for number in range(form_fields_max))))
        == form_fields_max
    )
    with pytest.raises(TooManyFormFields, match="form_fields_max"):
        parse_urlencoded(b"&" * form_fields_max)
    part = b'--b\r\nContent-Disposition: form-data; name="a"\r\n\r\n1\r\n'
    assert parse_multipart(part * form_fields_max + b"--b--\r\n") == {"a": ["1"] * form_fields_max}
    with pytest.raises(TooManyFormFields, match="form_fields_max"):
        parse_multipart(part * (form_fields_max + 1) + b"--b--\r\n")


# --- multipart/form-data ---------------------------------------------------------------------------------------


def form(*parts: str) -> bytes:
    """Build a multipart body from parts that each have their headers and content."""
    return "".join(f"------b7\r\n{part}\r\n" for part in parts).encode() + b"------b7--\r\n"


def test_forms_of_the_http_step_arrive_as_they_were_sent() -> None:
    sent = {
        "name": "Jürgen",
        'a "b"': "x\r\ny",
        "file": Bytes(b"\r\n\x00--\r\n------b7\r", "image/png", 'tä "b".png'),
        "order": {"id": 7.0},
        "tags": ["a", "b"],
    }
    carried = encode_request_body({"multipart": sent}, "")
    assert carried is not None
    assert parse_multipart(carried[0]) == sent


@pytest.mark.parametrize(
    ("said", "name"),
    [
        ('filename="t%C3%A4.csv"', "tä.csv"),  # aiohttp
        ('filename="tä%22.csv"', 'tä".csv'),  # curl and browsers
        (r'filename="a\"b;c.csv"', 'a"b;c.csv'),  # older clients
        (r'filename="C:\docs\a.csv"', "a.csv"),
        ("filename=a.csv", "a.csv"),
        ("filename*=utf-8''t%C3%A4.csv", "tä.csv"),
        ("filename*=iso-8859-1'de'%E4.csv", "ä.csv"),
        ('filename=""', None),
    ],
)
def test_names_of_files_are_read_as_clients_write_them(said: str, name: str | None) -> None:
    part = f"Content-Disposition: form-data; {said}; name=f\r\nContent-Type: text/csv\r\n\r\na;b"
    assert parse_multipart(form(part)) == {"f": Bytes(b"a;b", "text/csv", name)}


def test_a_field_mislabelled_as_json_is_a_string() -> None:
    assert parse_multipart(
        form("CONTENT-DISPOSITION: FORM-DATA; NAME=f\r\ncontent-type: application/json\r\n\r\na;b")
    ) == {"f": "a;b"}


def test_multipart_parsing_needs_no_declared_boundary_and_accepts_lf_line_endings() -> None:
    one = form(
        'Content-Disposition: form-data; name="a"\r\n\r\n1',
        'Content-Disposition: form-data; name="b"\r\n\r\n',
    )
    assert (
        parse_multipart(one)
        == parse_multipart(b"\r\n" + one)
        == parse_multipart(one.replace(b"\r", b""))
        == {"a": "1", "b": ""}
    )
    assert parse_multipart(form('Content-Disposition: form-data; name="f"; filename=""\r\n\r\n')) == {
        "f": None
    }
    assert parse_multipart(form()) == {}


@pytest.mark.parametrize("body", [b"", b"a=1", b"--", b"--b", b'{"a": 1}', b"-" * 1000])
def test_other_bodies_are_not_multipart_forms(body: bytes) -> None:
    assert parse_multipart(body) is None
