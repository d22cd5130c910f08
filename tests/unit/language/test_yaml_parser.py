"""Tests for converting YAML to JSON, with both libyaml and PyYAML's pure Python parser."""

from __future__ import annotations

import json
from typing import Any

import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st

from node.language.loading import yaml_parser
from node.language.loading.json_positions import TextPosition
from node.language.loading.yaml_parser import YamlInvalid, read_yaml
from tests.transcripts import Transcribed, transcribed


@pytest.fixture(params=["CSafeLoader", "SafeLoader"], autouse=True)
def parser(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """A build of PyYAML may lack libyaml."""
    if not hasattr(yaml, request.param):
        pytest.skip("this build of PyYAML has no libyaml")
    monkeypatch.setattr(yaml_parser, "_PARSER", getattr(yaml, request.param))


def value_of(text: str) -> Any:
    return json.loads(read_yaml(text).json)


def refusal(text: str) -> tuple[str, TextPosition]:
    with pytest.raises(YamlInvalid) as refused:
        read_yaml(text)
    return refused.value.message, refused.value.position


def test_a_workflow_is_read_with_comments_and_texts_of_several_lines() -> None:
    text = """# orders
language: 2
nodes:
  - id: price     # in baht
    type: number
    data: {value: 20}
  - id: note
    type: text_input
    data:
      text: |
        two
        lines
edges:
- {source: price, target: note}
"""
    assert value_of(text) == {
        "language": 2,
        "nodes": [
            {"id": "price", "type": "number", "data": {"value": 20}},
            {"id": "note", "type": "text_input", "data": {"text": "two\nlines\n"}},
        ],
        "edges": [{"source": "price", "target": "note"}],
    }


@pytest.mark.parametrize("word", ["no", "No", "yes", "on", "OFF", "y", "n", "12:30:00", "2026-01-01", "1_000",
                                  "2026-01-01T10:00:00Z", "1.2.3", "-", "+", ".", "e5", "0b11", "<", "="])  # fmt: skip
def test_a_word_that_json_has_no_value_for_is_a_text(word: str) -> None:
    assert value_of(f"[{word}, a]") == [word, "a"]
    assert value_of(f"{word}: 1") == {word: 1}


@pytest.mark.parametrize(
    ("word", "json_text"),
    [
        ("10", "10"), ("-3", "-3"), ("+5.5", "5.5"), ("0", "0"), ("1e3", "1e3"), ("1E+3", "1e+3"), ("5.", "5"),
        (".5", "0.5"), ("-0.50", "-0.50"), ("0x1F", "31"), ("0o17", "15"), ("1e+400", "1e+400"),
        ("123456789012345678901234567890", "123456789012345678901234567890"),
        ("true", "true"), ("False", "false"), ("null", "null"), ("~", "null"), ("", "null"), ("'10'", '"10"'),
        ('"true"', '"true"'), ("!!str 10", '"10"'),
    ],
)  # fmt: skip
def test_numbers_booleans_and_null_are_those_of_the_core_schema(word: str, json_text: str) -> None:
    assert read_yaml(f"a: {word}").json == f'{{"a":{json_text}}}'


@pytest.mark.parametrize("word", ["01067", "+4930123456", "-007", "00", "01.02", "12E3", "5e31234", "1.10",
                                  "0x00158d0001a2b3c4"])  # fmt: skip
def test_an_identifier_that_looks_like_a_number_is_refused_in_a_file_and_a_string_in_data(word: str) -> None:
    text = f"price: 1.10\nversions: [{word}]\n"
    message, place = refusal(text)
    assert (word in message, "add quotes" in message, place) == (True, True, TextPosition(2, 12))
    assert json.loads(read_yaml(text, is_data=True).json) == {"price": 1.1, "versions": [word]}


def test_aliases_resolve_and_explicit_keys_override_merged_ones() -> None:
    text = """
retry: &retry {attempts: 3, delay: 1s}
more: &more {delay: 9s, jitter: 0.5}
a: *retry
b: {<<: *retry, attempts: 5}
c:
  <<: [*retry, *more]
"""
    found = value_of(text)
    assert found["a"] == {"attempts": 3, "delay": "1s"}
    assert found["b"] == {"attempts": 5, "delay": "1s"}
    assert found["c"] == {"attempts": 3, "delay": "1s", "jitter": 0.5}
    assert value_of("'<<': 1") == {"<<": 1}


def test_alias_expansion_is_limited() -> None:
    lines = ["a0: &a0 [lol, lol, lol, lol, lol, lol, lol, lol, lol, lol]"]
    lines += [f"a{n}: &a{n} [{', '.join([f'*a{n - 1}'] * 10)}]" for n in range(1, 20)]
    message, place = refusal("\n".join(lines))
    assert message == transcribed()
    assert place.line < 8


def test_a_value_that_contains_itself_is_refused() -> None:
    assert refusal("a: &a [*a]")[0] == transcribed()


def test_depth_is_bounded_through_aliases_too() -> None:
    assert value_of("[" * 100 + "]" * 100) is not None
    assert refusal("[" * 101 + "]" * 101)[0] == transcribed()
    text = f"a: &a {'[' * 60}{']' * 60}\nb: {'[' * 60}*a{']' * 60}"
    assert refusal(text)[0] == transcribed()


def test_a_key_that_is_given_twice_is_refused_with_both_lines() -> None:
    message, place = refusal("id: a\ntype: number\nid: b\n")
    assert message == transcribed("'id'", "1", "3")
    assert place == TextPosition(3, 1)


@pytest.mark.parametrize(
    ("text", "expected", "place"),
    [
        ("a:\n\tb: 1\n", transcribed(), TextPosition(2, 1)),
        ("a: 1\n---\nb: 1\n", transcribed(), TextPosition(2, 1)),
        ("condition: > 50", transcribed(), TextPosition(1, 14)),
        ("value: {{ inputs.x }}", transcribed(), TextPosition(1, 9)),
        ("value: {{ inputs.x }} baht", transcribed(), TextPosition(1, 9)),
        ("value: != 5", transcribed("!="), TextPosition(1, 8)),
        ("value: *x", transcribed("*x"), TextPosition(1, 8)),
        ("value: @x", transcribed("@"), TextPosition(1, 8)),
        ("value: 'x\n\n", transcribed("1"), TextPosition(3, 1)),
        ("a:\xa02\nb: 3", transcribed(), TextPosition(2, 2)),
        ("a: 1\n b: 2", transcribed(), TextPosition(2, 3)),
        ("a: .nan", transcribed(".nan"), TextPosition(1, 4)),
        ("a: !!python/name:os.system x", transcribed("!!python/name:os.system"), TextPosition(1, 4)),
        ("a: !!python/object/apply:os.getcwd []", transcribed(), TextPosition(1, 4)),
        ("a: \x00", transcribed("U+0000"), TextPosition(1, 4)),
        ("? [1, 2]\n: x", transcribed(), TextPosition(1, 3)),
        ("?\n: x", transcribed(), TextPosition(1, 2)),
        ("<<: 3", transcribed(), TextPosition(1, 5)),
        ("a: " + "9" * 5000, transcribed(), TextPosition(1, 4)),
    ],
)
def test_errors_have_a_position_and_a_hint(text: str, expected: Transcribed, place: TextPosition) -> None:
    message, found = refusal(text)
    assert message == expected
    assert found == place


JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False, allow_infinity=False)
    | st.text("ab :#{}[],'\"\\\n\té€", max_size=8),
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(st.text("ab :-", max_size=4), inner, max_size=4),
    max_leaves=20,
)  # fmt: skip


@given(JSON)
def test_json_is_yaml_and_means_the_same(document: Any) -> None:
    assert value_of(json.dumps({"top": document}, ensure_ascii=False)) == {"top": document}
