"""Tests for reading source files: encodings, formats and positions."""

from __future__ import annotations

import codecs
import re
from collections.abc import Callable

import pytest

from node.language.loading.json_positions import TextPosition
from node.language.loading.source import SourceInvalid, decode_text, read_source
from tests.transcripts import transcribed

TEXT = "nodes:\n  - id: ä\n"


@pytest.mark.parametrize(
    "content",
    [
        TEXT.encode(),
        codecs.BOM_UTF8 + TEXT.encode(),
        TEXT.replace("\n", "\r\n").encode(),
        TEXT.replace("\n", "\r").encode(),
    ],
)
def test_a_text_is_the_same_with_a_byte_order_mark_and_any_line_endings(content: bytes) -> None:
    assert decode_text(content) == TEXT


def test_an_encoding_that_cannot_be_known_is_not_guessed() -> None:
    with pytest.raises(SourceInvalid, check=transcribed("2", "UTF-8", "0xe4")):
        decode_text(TEXT.encode("cp1252"))


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "utf-16-be", "utf-32"])
@pytest.mark.parametrize("text", [TEXT, "a: 1"], ids=["accents", "ASCII"])
def test_utf_16_is_refused_with_or_without_a_byte_order_mark(text: str, encoding: str) -> None:
    with pytest.raises(SourceInvalid, match="UTF-16"):
        decode_text(text.encode(encoding))


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ('```json\n{"a": 1}\n```\n', transcribed("line 1, column 1")),
        ('{\n  // one\n  "a": 1}', transcribed("line 2, column 3")),
        # The position of a trailing comma depends on the version of Python.
        ('{"a": 1,\n}', lambda error: re.sub(r"\d+", "<n>", str(error)) == transcribed()),
        ("{“a”: 1}", transcribed("line 1, column 2")),
        ('{"a" 1}', transcribed("line 1, column 6", "':'")),
    ],
)
def test_common_json_mistakes_are_explained(text: str, message: Callable[[Exception], bool]) -> None:
    with pytest.raises(SourceInvalid, check=message):
        read_source(text, "json")


def test_text_that_starts_like_json_is_json_and_all_else_is_yaml() -> None:
    assert read_source(' {"a": 1}').value == {"a": 1}
    assert read_source("a: 1").value == {"a": 1}
    assert read_source("{a: 1}", "yaml").value == {"a": 1}
    # valid JSON, but not valid YAML
    assert read_source('{"a": "\\ud83d\\ude00"}', "yaml").value == {"a": "😀"}
    for text, form in (("{a: 1}", None), ("a: 1", "json"), ('{"a": NaN}', None)):
        with pytest.raises(SourceInvalid, check=transcribed()):
            read_source(text, form)  # type: ignore[arg-type]
    with pytest.raises(SourceInvalid, check=transcribed("2", "7", "-Infinity")):
        read_source('{"a": "NaN",\n "b": -Infinity}')
    for text in ("[" * 100_000, '{"a": ' + "9" * 5000 + "}"):
        with pytest.raises(SourceInvalid):
            read_source(text)


def test_a_path_leads_to_its_line_in_either_form() -> None:
    yaml = read_source("x: &x\n  op: add\nnodes:\n  - id: a\n    data: *x\n")
    assert yaml.position_of("nodes[0].id") == TextPosition(4, 9)
    assert yaml.position_of("nodes[0].data.op") == TextPosition(2, 7)  # the place to fix
    assert yaml.position_of("nodes[0].data.value") == TextPosition(1, 4)  # the deepest existing ancestor
    assert yaml.position_of("edges") is None
    assert read_source('{"nodes":\n [1]}').position_of("nodes[0]") == TextPosition(2, 3)
