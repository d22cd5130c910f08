"""Bytes in expressions and steps."""

from __future__ import annotations

from typing import Any

import pytest

from node.language.steps.base import StepFailed
from node.language.v2.expressions.grammar import compile_expression
from node.language.v2.expressions.scope import ExpressionError, ExpressionScope
from node.language.values import Bytes, to_json
from tests.transcripts import Transcribed, transcribed
from tests.unit.language.v2.step_runs import run_step

FILES = {
    "logo": Bytes(b"\x89PNG", "image/png", "logo.png"),
    "same": Bytes(b"\x89PNG"),
    "other": Bytes(b"\x00"),
}


def value(text: str) -> Any:
    return compile_expression(text).evaluate(ExpressionScope({"input": FILES}, current=FILES))


@pytest.mark.parametrize(
    ("text", "result"),
    [
        ("type(logo)", "bytes"),
        ("logo == same", True),
        ("logo == other", False),
        ("logo == 'PNG'", False),
        ("unique([logo, same, other]).length()", 2.0),
        ("unique([{f: logo}, {f: same}]).length()", 1.0),
        ("[logo.type, logo.name, logo.size, logo.length]", ["image/png", "logo.png", 4.0, 4.0]),
        ("same.name", None),
        ("size(logo) + length(logo)", 8.0),
        ("size('ä')", 2.0),
        ("logo.width ?? 1", 1.0),
        ("base64(logo)", "iVBORw=="),
        ("fromBase64(base64(logo))", Bytes(b"\x89PNG")),
        ("fromBase64(base64('ä'))", "ä"),
        ("bytes('iVBORw==', 'base64', 'image/png', 'logo.png')", FILES["logo"]),
        ("bytes('89504e47', 'hex') == logo", True),
        ("bytes('ä')", Bytes(b"\xc3\xa4")),
        ("bytes('ä', 'windows-1252', 'text/plain')", Bytes(b"\xe4", "text/plain")),
        ("bytes(logo, null, null, 'x.png')", Bytes(b"\x89PNG", "image/png", "x.png")),
        ("text(bytes('ä', 'ISO-8859-1'), 'latin1')", "ä"),
        ("text(bytes('ä')) + bytes('x')", "äx"),
        ("text(bytes('ä', 'utf-16'), 'UTF-16')", "ä"),
        ("text(bytes('efbbbf61', 'hex')) + text(bytes('fffe6100', 'hex'))", "aa"),
        ("sha256(logo) == sha256(same) && sha256(bytes('a')) == sha256('a')", True),
        ("text([same])", '[{"$bytes":"iVBORw=="}]'),
    ],
)
def test_expressions_know_bytes(text: str, result: Any):
    assert value(text) == result


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("text(logo)", transcribed("UTF-8")),
        ("text('a', 'utf-8')", transcribed()),
        ("text(logo, 'rot13')", transcribed("rot13")),
        ("text(logo, 5)", transcribed()),
        ("'a' + logo", transcribed("text")),
        ("bytes(5)", transcribed()),
        ("bytes('ä', 'base64')", transcribed("base64")),
        ("bytes('€', 'latin1')", transcribed("latin1")),
        ("bytes('a', 'utf-8', 5)", transcribed()),
        ("sha256(5)", transcribed()),
    ],
)
def test_invalid_text_or_file_arguments_are_reported(text: str, reason: Transcribed):
    with pytest.raises(ExpressionError, check=reason):
        value(text)


def test_a_file_goes_through_a_template_alone_and_as_text_among_text():
    given = [to_json(file) for file in (Bytes(b"\x89PNG", "image/png"), Bytes(b"abc"))]
    data = {"values": {"file": "{{ input[0] }}", "text": "<{{ input[1] }}>"}}
    assert run_step("set", data, given) == {"file": given[0], "text": "<abc>"}
    with pytest.raises(StepFailed, check=transcribed()):
        run_step("set", {"values": {"text": "<{{ input[0] }}>"}}, given)


def test_unknown_properties_of_bytes_are_errors():
    with pytest.raises(ExpressionError, check=transcribed()):
        value("size(5)")
    with pytest.raises(ExpressionError, check=transcribed("width")):
        value("logo.width")
