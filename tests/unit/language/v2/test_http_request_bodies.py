"""Tests for encoding request bodies as forms, text, files and multipart data."""

from __future__ import annotations

from email import message_from_bytes, policy
from typing import Any

import pytest

from node.language.loading.loader import LoadError, load
from node.language.steps.base import HttpRequest, StepFailed
from tests.transcripts import transcribed
from tests.unit.language.v2.test_http import URL, Server, run_http

PNG = bytes.fromhex("89504e470d0a1a0a0000000d49484452") + bytes(range(256))
FILE = {"$bytes": "iVBORw0KGgo=", "type": "image/png", "name": 'lo"go.png'}


def sent(*inputs: Any, **data: Any) -> HttpRequest:
    server = Server()
    run_http(server, *inputs, **data)
    return server.asked[0]


def test_a_token_request_matches_rfc_6749() -> None:
    """Section 4.4.2, and the passwords of its appendix B."""
    request = sent(form={"grant_type": "client_credentials", "scope": "orders read"})
    assert (request.method, request.body) == ("POST", b"grant_type=client_credentials&scope=orders+read")
    assert request.headers["content-type"] == "application/x-www-form-urlencoded"
    assert sent(form={"p": " %&+£€"}).body == b"p=+%25%26%2B%C2%A3%E2%82%AC"


def test_a_form_has_a_name_as_often_as_it_has_values() -> None:
    fields = {
        "a": [1, "x&y", None],
        "none": None,
        "yes": True,
        "o": {"b": 1.5},
        "ü": "",
        "big": 3544790567247868102,
    }
    body = b"a=1&a=x%26y&yes=true&o=%7B%22b%22%3A1.5%7D&%C3%BC=&big=3544790567247868102"
    assert sent(form=fields, method="PUT").body == body
    assert sent(query=fields).url == f"{URL}?{body.decode()}"


@pytest.mark.parametrize(
    "kind", ["application/x-www-form-urlencoded", "Application/X-WWW-Form-Urlencoded; charset=utf-8"]
)
def test_an_object_with_a_form_content_type_is_form_encoded(kind: str) -> None:
    request = sent(method="POST", headers={"Content-Type": kind}, body={"a": "b c"})
    assert (request.body, request.headers["content-type"]) == (b"a=b+c", kind)
    assert sent(method="POST", headers={"Content-Type": kind}, body="a=b%20c").body == b"a=b%20c"


def test_a_text_is_written_in_the_charset_that_the_step_names() -> None:
    latin = {"Content-Type": "text/csv; charset=iso-8859-1"}
    assert sent(method="POST", headers=latin, body="Müsli").body == b"M\xfcsli"
    assert sent(method="POST", headers={"Content-Type": "text/csv"}, body="Müsli").body == "Müsli".encode()
    request = sent(method="POST", headers=latin, body="5 €")
    assert (request.body, request.headers["content-type"]) == ("5 €".encode(), "text/csv; charset=utf-8")


def test_a_file_is_sent_as_it_is_with_its_type_unless_the_step_names_one() -> None:
    request = sent(FILE, method="PUT", body="{{ input }}")
    assert (request.body, request.headers["content-type"]) == (PNG[:8], "image/png")
    assert (
        sent(FILE, method="PUT", body="{{ input }}", headers={"Content-Type": "a/b"}).headers["content-type"]
        == "a/b"
    )
    unknown = sent({"$bytes": "AA=="}, method="PUT", body="{{ input }}")
    assert (unknown.body, unknown.headers["content-type"]) == (b"\0", "application/octet-stream")


def parts_of(request: HttpRequest) -> list[tuple[str | None, str | None, str, bytes]]:
    """Return the name, file name, type and content of each part, as parsed by Python's `email` package."""
    head = f"Content-Type: {request.headers['content-type']}\r\n\r\n".encode()
    read = message_from_bytes(head + (request.body or b""), policy=policy.HTTP)
    assert read.get_content_type() == "multipart/form-data"
    assert not read.defects
    found = []
    for part in read.iter_parts():  # type: ignore[attr-defined]
        name = part.get_param("name", header="content-disposition")
        found.append((name, part.get_filename(), part.get("Content-Type", ""), part.get_payload(decode=True)))
    return found


def test_multipart_has_fields_and_files() -> None:
    request = sent(
        FILE,
        multipart={
            "to": ["ann", "bob"],
            "none": None,
            "logo": "{{ input }}",
            "meta": {"a": 1},
            "table": {"content": "a,b\r\n", "name": "ü.csv", "type": "text/csv"},
            "renamed": {"content": "{{ input }}", "name": "x.png"},
            "typed": {"content": "<a/>", "type": "text/xml"},
        },
        headers={"Content-Type": "multipart/form-data"},
    )
    assert request.method == "POST"
    assert parts_of(request) == [
        ("to", None, "", b"ann"),
        ("to", None, "", b"bob"),
        ("logo", "lo%22go.png", "image/png", PNG[:8]),
        ("meta", None, "application/json", b'{"a":1}'),
        ("table", "ü.csv", "text/csv", b"a,b\r\n"),
        ("renamed", "x.png", "image/png", PNG[:8]),
        ("typed", None, "text/xml", b"<a/>"),
    ]


def test_a_name_cannot_add_a_header_and_each_attempt_sends_the_same() -> None:
    request = sent(multipart={'a"\r\nX-Evil: 1': "x"})
    assert b'name="a%22%0D%0AX-Evil: 1"\r\n\r\nx\r\n' in (request.body or b"")
    assert sent(multipart={'a"\r\nX-Evil: 1': "x"}) == request
    for part in ({"content": "x", "type": "a/b\r\nX-Evil: 1"}, {"content": "x", "name": 1}):
        with pytest.raises(StepFailed, check=transcribed()):
            sent(multipart={"a": part})


def test_files_in_a_form_and_multiple_bodies_are_rejected() -> None:
    with pytest.raises(StepFailed, check=transcribed("http.form.logo")):
        sent(FILE, form={"logo": "{{ input }}"})
    node = {"id": "n", "type": "http", "data": {"url": URL, "form": {}, "body": "x", "multipart": None}}
    with pytest.raises(LoadError, check=transcribed("nodes[0].data.form", "body, form, multipart")):
        load({"language": 2, "nodes": [node]})
