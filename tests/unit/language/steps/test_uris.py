"""Tests that URLs are resolved according to RFC 3986, and sent as written."""

from __future__ import annotations

import pytest

from node.language.steps import uris

BASE = "http://a/b/c/d;p?q"


@pytest.mark.parametrize(
    ("reference", "target"),
    [
        ("g:h", "g:h"),
        ("g", "http://a/b/c/g"),
        ("./g", "http://a/b/c/g"),
        ("g/", "http://a/b/c/g/"),
        ("/g", "http://a/g"),
        ("//g", "http://g"),
        ("?y", "http://a/b/c/d;p?y"),
        ("g?y", "http://a/b/c/g?y"),
        ("#s", "http://a/b/c/d;p?q#s"),
        ("g#s", "http://a/b/c/g#s"),
        ("g?y#s", "http://a/b/c/g?y#s"),
        (";x", "http://a/b/c/;x"),
        ("g;x?y#s", "http://a/b/c/g;x?y#s"),
        ("", "http://a/b/c/d;p?q"),
        (".", "http://a/b/c/"),
        ("./", "http://a/b/c/"),
        ("..", "http://a/b/"),
        ("../", "http://a/b/"),
        ("../g", "http://a/b/g"),
        ("../..", "http://a/"),
        ("../../", "http://a/"),
        ("../../g", "http://a/g"),
        ("../../../../g", "http://a/g"),
        ("/./g", "http://a/g"),
        ("/../g", "http://a/g"),
        ("g.", "http://a/b/c/g."),
        ("..g", "http://a/b/c/..g"),
        ("./../g", "http://a/b/g"),
        ("./g/.", "http://a/b/c/g/"),
        ("g/./h", "http://a/b/c/g/h"),
        ("g/../h", "http://a/b/c/h"),
        ("g;x=1/../y", "http://a/b/c/y"),
        ("g?y/../x", "http://a/b/c/g?y/../x"),
        ("g#s/../x", "http://a/b/c/g#s/../x"),
        ("/b?", "http://a/b?"),
        ("/%2e%2e/x%2Fy?a=%27?b", "http://a/%2e%2e/x%2Fy?a=%27?b"),
    ],
)
def test_references_mean_what_section_5_4_lists(reference: str, target: str) -> None:
    assert uris.resolve(BASE, reference) == target


def test_a_reference_below_a_bare_host_gets_its_slash() -> None:
    assert uris.resolve("http://a", "g") == "http://a/g"
    assert uris.resolve("http://a", "?x") == "http://a?x"


@pytest.mark.parametrize(
    ("written", "original", "strict"),
    [
        ("/a%2Fb?x=%27~%7E", None, None),
        ("/a%2fb/../c?d=/e?f=@:g+h", None, None),
        ("/it's(1)!*;,=", None, None),
        ("/a[1]", None, "/a%5B1%5D"),
        ("", "/", "/"),
        ("?a", "/?a", "/?a"),
        ("?", "/?", "/?"),
        ("/a?#b?c", "/a?", "/a?"),
        ("/it's (1)%2f", "/it%27s%20%281%29%2f", "/it's%20(1)%2f"),
        ("/a%2Fb ü", "/a%2Fb%20%C3%BC", "/a%2Fb%20%C3%BC"),
        ("/ü{}", "/%C3%BC%7B%7D", "/%C3%BC%7B%7D"),
        ("/?a b\r\nX: 1\x7f", "/?a%20b%0D%0AX:%201%7F", "/?a%20b%0D%0AX:%201%7F"),
        ('/?ü[]={"a"|5%', None, "/?%C3%BC%5B%5D=%7B%22a%22%7C5%25"),
        ("/j\udcfc?\udcfc", "/j%FC?%FC", "/j%FC?%FC"),
    ],
)
def test_only_what_cannot_be_sent_is_encoded(written: str, original: str | None, strict: str | None) -> None:
    url = f"http://h{written}"
    assert uris.request_target(url, strict=False) == (written if original is None else original)
    assert uris.request_target(url, strict=True) == (written if strict is None else strict)


@pytest.mark.parametrize(
    ("value", "segment", "field"),
    [
        ("-._~!$'()*,:@", "-._~!$'()*,:@", "-._~!$'()*,:@"),
        ("&+;=", "&+;=", "%26%2B%3B%3D"),
        ("/?", "%2F%3F", "/?"),
        ("#[]", "%23%5B%5D", "%23%5B%5D"),
        ("a b%ü", "a%20b%25%C3%BC", "a%20b%25%C3%BC"),
        ("%2f+%7E", "%2f+%7E", "%2f+%7E"),
    ],
)
def test_characters_that_are_not_delimiters_in_their_position_stay_unencoded(
    value: str, segment: str, field: str
) -> None:
    assert (uris.encode_path_segment(value), uris.encode_query_component(value)) == (segment, field)


@pytest.mark.parametrize(
    "path", ["/v1/../x", "/v1/%2e%2E/x", "/v1/a%2F..%2Fx", "/v1/..%5Cx", "/v1/..;a=b/x", "/v1/.."]
)
def test_path_traversal_is_detected_in_every_spelling(path: str) -> None:
    assert uris.has_path_traversal(path)


@pytest.mark.parametrize("path", ["/v1/a..b/x", "/v1/.../x", "/v1/%252e%252e/x", "/v1/./x"])
def test_other_dots_are_not_path_traversal(path: str) -> None:
    assert not uris.has_path_traversal(path)


@pytest.mark.parametrize(
    ("url", "joined"),
    [
        ("http://h/x", "http://h/x?b=1"),
        ("http://h/x?", "http://h/x?b=1"),
        ("http://h/x?a", "http://h/x?a&b=1"),
        ("http://h/x?a&", "http://h/x?a&b=1"),
        ("http://h/x#f?a", "http://h/x?b=1#f?a"),
    ],
)
def test_further_fields_stand_at_the_end_of_the_query(url: str, joined: str) -> None:
    assert uris.with_query(url, "b=1") == joined


def test_errors_hide_passwords_and_strict_mode_hides_all_credentials() -> None:
    url = "http://ann:s3c@ret@h/x?sig=s3cret#s3cret"
    assert uris.redact_url(url, strict=True) == "http://***@h/x"
    assert uris.redact_url(url, strict=False) == "http://ann:***@h/x?sig=s3cret#s3cret"
    assert uris.redact_url("http://s3cret@[::1]:80/x", strict=True) == "http://***@[::1]:80/x"


@pytest.mark.parametrize("end", "/?#")
def test_a_password_that_ends_the_host_is_not_shown_either(end: str) -> None:
    assert uris.redact_url(f"http://ann:s3{end}cret@h/x", strict=True) == "http://ann:***"
