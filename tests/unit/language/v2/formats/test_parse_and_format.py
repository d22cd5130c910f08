"""The steps `parse` and `format`."""

from __future__ import annotations

import csv
import io
import json
import re
from base64 import b64encode
from typing import Any

import pytest
import yaml

from node.language import codec
from node.language.loading import yaml_parser
from node.language.loading.yaml_parser import read_yaml
from node.language.steps.base import StepFailed
from node.language.values import from_json
from tests.transcripts import Transcribed, transcribed
from tests.unit.language.v2.step_runs import run_step

TABLE = "sku;name\n00123;Müsli\n"
ROWS = [{"sku": "00123", "name": "Müsli"}]


def file(data: bytes, **labels: str) -> dict[str, str]:
    return {"$bytes": b64encode(data).decode(), **labels}


def parse(value: Any, **data: Any) -> Any:
    return run_step("parse", data, value)


def write(value: Any, output_type: str, **data: Any) -> Any:
    return run_step("format", {"output_type": output_type, **data}, value)


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ('{"a": 1}', {"a": 1}),
        ("\ufeff[1, 2]\n", [1, 2]),
        ('{"a": 1}\n{"a": 2}\n', [{"a": 1}, {"a": 2}]),
        ("true", True),
        (" 4.5 ", 4.5),
        ("1_000", 1000),
        ("a,b\n1,2", [{"a": 1, "b": 2}]),
        ("a\tb\n1\t2", [{"a": 1, "b": 2}]),
        (TABLE, ROWS),
        ("sep=;\nsku;name\n00123;Müsli", ROWS),
        ("Products\n\nsku;name\n00123;Müsli", ROWS),
        (
            "note,when\nsee: a,at: 5\nor: b,at: 6\n",
            [{"note": "see: a", "when": "at: 5"}, {"note": "or: b", "when": "at: 6"}],
        ),
        ("a: 1\nb:\n  c: [x, no]\n", {"a": 1, "b": {"c": ["x", "no"]}}),
        ("# made by hand\na: 1\nb: 2\n", {"a": 1, "b": 2}),
        ("- a\n- b\n", ["a", "b"]),
        (
            "subject: Re: your order\nzip: 01067\nn: 5\n",
            {"subject": "Re: your order", "zip": "01067", "n": 5},
        ),
        ("<a><b>1</b></a>", {"a": {"b": 1}}),
        ('```json\n{"a": [1]}\n```\n', {"a": [1]}),
        ("```\nsku;name\n00123;Müsli\n```", ROWS),
        ('{"a": 1}\r{"a": 2}\r', [{"a": 1}, {"a": 2}]),
        ('{"a": 1}\n  \n{"a": 2}', [{"a": 1}, {"a": 2}]),
    ],
)
def test_the_format_is_detected_from_the_text(text: str, value: Any) -> None:
    assert parse(text) == value
    assert parse(file(text.encode())) == value


def test_a_value_that_is_no_text_needs_no_parse() -> None:
    assert parse([{"a": "01"}]) == [{"a": "01"}]
    assert parse(5) == 5
    with pytest.raises(StepFailed, check=transcribed()):
        parse([1], input_type="CSV")


@pytest.mark.parametrize(
    ("data", "labels", "options"),
    [
        (TABLE.encode(), {}, {}),
        (TABLE.encode("utf-8-sig"), {}, {}),
        (TABLE.encode("utf-16"), {}, {}),
        (TABLE.encode("utf-16-le"), {}, {"encoding": "utf-16le"}),
        (TABLE.encode("utf-16-be"), {}, {"encoding": "UTF-16BE"}),
        (TABLE.encode("cp1252"), {}, {"encoding": "windows-1252"}),
        (TABLE.encode("cp850"), {"type": "text/csv; charset=cp850"}, {}),
        (TABLE.encode("cp850"), {"type": "text/csv"}, {"encoding": "cp850"}),
    ],
)
def test_bytes_are_decoded_with_their_encoding(data: bytes, labels: Any, options: Any) -> None:
    assert parse(file(data, **labels), input_type="CSV", **options) == ROWS


def test_thai_is_read_in_its_windows_encoding() -> None:
    assert parse(file('["ข้าว"]'.encode("cp874")), encoding="windows-874") == ["ข้าว"]


def test_xml_uses_its_declared_encoding() -> None:
    text = '<?xml version="1.0" encoding="iso-8859-15"?><price>5 €</price>'
    assert parse(file(text.encode("iso-8859-15"))) == {"price": "5 €"}


@pytest.mark.parametrize(
    ("value", "options", "message"),
    [
        (
            '{"a": 1} x',
            {"input_type": "json"},
            transcribed("line 1, column 10", "'x'"),
        ),
        (
            '// of Monday\n{"a": 1}',
            {},
            transcribed("line 1, column 1", "'// of Monday\\n{\"a\": 1'"),
        ),
        (
            '// of Monday\n{"a": 1}\n{"a": 2}\n',
            {},
            transcribed("line 1"),
        ),
        (
            '{"a": 1}\n{"a": 2,}\n',
            {},
            transcribed("line 2"),
        ),
        ("Hello, world", {}, transcribed('"input_type": "CSV"')),
        ("[NaN]", {}, transcribed("NaN")),
        ("", {}, transcribed()),
        ('{"a": 1}\n{"a": }', {"input_type": "JSONL"}, transcribed("line 2")),
        ("a: 1\n b: 2\n", {}, transcribed("line 2, column 3")),
        ("a:\u00a01\nb:\n  c: 2\n", {}, transcribed("U+00A0")),
        ("a: 1\na: 2\n", {}, transcribed("'a'")),
        ("<a>\n<b></a>", {}, transcribed("line 2, column 6")),
        ("x", {"input_type": "PDF"}, transcribed("PDF", "AUTO, JSON")),
        (
            file("ข้าว".encode("cp874")),
            {"input_type": "CSV"},
            transcribed("line 1", "UTF-8", "0xa2"),
        ),
        (file("a,b".encode("utf-16-le")), {"input_type": "CSV"}, transcribed("byte-order mark")),
        (file(b"a"), {"encoding": "klingon"}, transcribed("klingon")),
    ],
)
def test_parse_errors_give_position_and_reason(value: Any, options: Any, message: Transcribed) -> None:
    with pytest.raises(StepFailed) as failed:
        parse(value, **options)
    assert str(failed.value) == message


def test_a_trailing_comma_is_named() -> None:
    with pytest.raises(StepFailed) as failed:
        parse('{"a": 1,\n}')
    # The position of the comma depends on the version of Python.
    assert re.sub(r"\d+|'.*'", "_", str(failed.value)) == transcribed()


@pytest.mark.parametrize(
    ("text", "kinds", "line"),
    [
        ("fruit:\n- name: pear\nnote: Re: your order\n", ["YAML", "AUTO"], "line 3"),
        ("a: 1\nb: [1, 2\n", ["YAML", "AUTO"], "line 3"),
        ('a: "pear"\nb: Re: x\n', ["YAML", "AUTO"], "line 2"),
        ("fruit:\n\t- pear\n", ["YAML", "AUTO"], "line 2"),
        ("a: 1\nsubject: Re: your order\n", ["YAML"], "line 2"),
    ],
)
def test_invalid_yaml_is_an_error_with_its_line(text: str, kinds: list[str], line: str) -> None:
    for kind in kinds:
        with pytest.raises(StepFailed, check=transcribed(line)):
            parse(text, input_type=kind)


def test_flat_yaml_may_be_longer_than_other_yaml(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(yaml_parser, "yaml_chars_max", 10)
    assert parse("a: 1\nurl: http://x/#y z\n", input_type="YAML") == {"a": 1, "url": "http://x/#y z"}
    for line in ("b: Re: x", "b:cdefgh", "b: x # note", "b: *alias"):
        with pytest.raises(StepFailed):
            parse(f"a: 1\n{line}\n", input_type="YAML")


@pytest.mark.parametrize("options", [{}, {"input_type": "CSV"}])
@pytest.mark.parametrize(
    "text",
    ["sku,unit price", "sku;name\r\n", '"sku"\t"name"\n\n', "Sales\n\nsku;name\n", "Sales\nsku;name;qty"],
)
def test_a_table_with_only_a_header_has_no_rows(text: str, options: dict[str, str]) -> None:
    assert parse(text, **options) == []


def test_identifiers_that_look_like_numbers_do_not_change() -> None:
    customer = {"zip": "01067", "phone": "+4930123456", "version": "1.10", "id": 12345678901234567890123}
    lines = [f"{name}: {value}\n" for name, value in customer.items()]
    elements = "".join(f"<{name}>{value}</{name}>" for name, value in customer.items())
    assert parse("  ".join(["customer:\n", *lines])) == {"customer": customer}
    assert parse("".join(["subject: Re: order\n", *lines])) == {"subject": "Re: order", **customer}
    assert parse(f"<customer>{elements}</customer>") == {"customer": customer}
    assert parse(json.dumps(customer)) == customer
    for text in ("01067", "+4930123456"):
        with pytest.raises(StepFailed, match=r"number\(\)"):
            parse(text)


def test_a_delimiter_of_several_characters_fails() -> None:
    with pytest.raises(StepFailed, match="one character"):
        parse("a||b\n1||2\n", delimiter="||")
    with pytest.raises(StepFailed, match="one character"):
        write([{"a": 1, "b": 2}], "CSV", delimiter="semicolon")


def test_lines_that_only_look_like_yaml_are_read_without_a_type() -> None:
    assert parse("subject: [urgent] Call\ncc:\n") == {"subject": "[urgent] Call", "cc": ""}
    assert parse("Account: 1\nFrom: May\n\na;b\n1;2\n", header=4) == [{"a": 1, "b": 2}]


@pytest.mark.parametrize(
    "text",
    [
        "name,n\n" + "pear,1\n" * 9000 + "1,2,3\n",
        'name,n\r5" pipe,1\r' + '"pear",1\r' * 9000 + '"a"b,1\r',
        "[" + "1," * 9000 + "}",
        '{"a":1}\n' * 9000 + "}",
        "a: b: c\n" + "".join(f"n{n}: 1\n" for n in range(9000)) + "}",
        f'<!DOCTYPE r [<!ATTLIST a x CDATA "{"y" * 1000}">]><r>{"<a/>" * 100}</s>',
    ],
    ids=["csv", "csv with a stray quote", "json", "jsonl", "pairs", "xml"],
)
def test_reading_stops_at_the_size_limit_before_a_later_syntax_error(
    text: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(codec, "size_max", 20_000)
    with pytest.raises(StepFailed) as failed:
        parse(text)
    assert (failed.value.code, failed.value.retryable) == ("result_invalid", False)


@pytest.mark.parametrize("types", [{}, {"n": "number", "price": "number", "ok": "boolean"}])
def test_a_table_that_just_fits_the_size_limit_is_read(types: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    text = "n,code,price,ok\n" + "1,7,1234567890.12,true\n,7,null,false\n" * 1000 + "1,x,1,true\n"
    rows = parse(text, types=types)
    size = len(codec.encode(from_json(rows)))
    monkeypatch.setattr(codec, "size_max", size)
    assert parse(text, types=types) == rows
    monkeypatch.setattr(codec, "size_max", size - 10)
    with pytest.raises(StepFailed):
        parse(text, types=types)


# --- format ---------------------------------------------------------------------------------------------------


def test_a_written_table_keeps_the_order_of_its_keys() -> None:
    rows = [{"sku": "A1", "revenue": 1234567.5, "country": "TH"}, {"sku": "A2", "note": "x"}]
    assert write(rows, "CSV") == "sku,revenue,country,note\nA1,1234567.5,TH,\nA2,,,x\n"
    assert write(rows, "CSV", columns=["note", "sku"]) == "note,sku\n,A1\nx,A2\n"
    assert write(rows[0], "TSV", include_headers=False) == "A1\t1234567.5\tTH\n"
    assert write([], "CSV", columns=["a", "b"], delimiter="tab") == "a\tb\n"
    assert write([], "CSV") == ""


@pytest.mark.parametrize(
    ("value", "written"),
    [
        ("=SUM(A1:A9)", "'=SUM(A1:A9)"),
        ("@SUM(1)", "'@SUM(1)"),
        ("+cmd|' /C calc'!A0", "'+cmd|' /C calc'!A0"),
        ("-2+3", "'-2+3"),
        ("- as before", "'- as before"),
        ("\tx", "'\tx"),
        (-5, "-5"),
        ("-5", "-5"),
        ("+49 30 1234", "+49 30 1234"),
        ("-", "-"),
        ("--", "--"),
        ("pear;=1+1", '"pear;=1+1"'),
        ("pear\t @SUM(1)", '"pear\t @SUM(1)"'),
        ("pear;=1+1;", '"pear;\'=1+1;"'),
        ("1;-2;a,=b,c", '"1;-2;a,=b,c"'),
        ("pear\n=1+1\r@SUM(1)\nplum", "\"pear\n'=1+1\r'@SUM(1)\nplum\""),
        ("Buy\n===\n- milk (2 l)\n@ann", '"Buy\n===\n- milk (2 l)\n@ann"'),
        ("pear; plum", "pear; plum"),
        (["=1"], '"[""=1""]"'),
    ],
)
def test_a_text_that_a_spreadsheet_would_run_stays_text(value: Any, written: str) -> None:
    assert write({"v": value}, "CSV", include_headers=False) == f"{written}\n"


def test_a_formula_after_another_delimiter_is_quoted() -> None:
    rows = [{"a,=1": "x,+y", "b": "1,50"}]
    assert write(rows, "CSV", delimiter=";") == '"a,=1";b\n"x,+y";1,50\n'
    assert write(rows, "TSV", guard_formulas=False) == "a,=1\tb\nx,+y\t1,50\n"


def test_the_formula_guard_can_be_disabled() -> None:
    rows = [{"=a": "=1+1", "b": "-x"}]
    assert write(rows, "CSV") == "'=a,b\n'=1+1,'-x\n"
    assert write(rows, "CSV", guard_formulas=False) == "=a,b\n=1+1,-x\n"


def test_what_is_written_is_quoted_where_readers_need_it() -> None:
    row = {"a": 'say "yes"', "b": "x,y", "c": "two\nlines", "d": " x", "e": "x ", "f": "1\r"}
    text = write(row, "CSV")
    assert next(csv.DictReader(io.StringIO(text, newline=""))) == row
    assert parse(text, input_type="CSV") == [row]
    assert parse(write([{"a": ""}, {"a": None}], "CSV"), input_type="CSV") == [{"a": ""}, {"a": ""}]


@pytest.mark.parametrize(
    ("value", "kind", "options", "message"),
    [
        ([1], "CSV", {}, transcribed("0")),
        ("a", "TSV", {}, transcribed()),
        ([{"a": 1}], "CSV", {"delimiter": '"'}, transcribed()),
        (
            [{"a": 1}],
            "XML",
            {},
            transcribed("array"),
        ),
        ({"a b": 1}, "XML", {}, transcribed("a b")),
        ({"a": "\0"}, "XML", {}, transcribed("U+0000")),
        ({"a": 1}, "PDF", {}, transcribed("PDF", "JSON, JSONL, CSV")),
    ],
)
def test_format_errors_give_the_reason(value: Any, kind: str, options: Any, message: Transcribed) -> None:
    with pytest.raises(StepFailed) as failed:
        write(value, kind, **options)
    assert str(failed.value) == message


TEXTS = [
    *(
        "01",
        "1e5",
        "no",
        "2026-01-01",
        "12:30",
        "",
        "x\ny",
        "x \n y\n",
        "true",
        "null",
        "~",
        "0x1F",
        "0o17",
        "1_000",
        "- x",
    ),
    *(
        "a: b",
        "#x",
        "{{ x }}",
        "+49 30",
        "*a",
        "&a",
        "!a",
        "%a",
        "@a",
        "`a",
        "'a'",
        '"a"',
        " a ",
        "é\u2028",
        "\t",
        "=1",
        "<<",
        ".",
    ),
]


@pytest.mark.parametrize("kind", ["YAML", "JSONL", "JSON"])
def test_what_is_written_is_read_back_the_same(kind: str) -> None:
    rows = [
        {
            "texts": TEXTS,
            "n": [1.5, 2, -3, 4929123456789012345, 1e300],
            "o": {"b": None, "a": True},
            "e": [[], {}],
        }
    ]
    text = write(rows, kind)
    assert parse(text, input_type=kind) == rows
    if kind == "YAML":
        assert yaml.safe_load(text) == rows, "readers of YAML 1.1 too"
        assert json.loads(read_yaml(text).json) == rows


def test_yaml_and_json_lines_look_as_people_write_them() -> None:
    value = {"name": "Müsli", "tags": ["a", "b"], "price": 2.0}
    assert write(value, "yaml") == "name: Müsli\ntags:\n- a\n- b\nprice: 2\n"
    assert write([value, 1], "jsonl") == '{"name":"Müsli","tags":["a","b"],"price":2}\n1\n'


def test_null_is_not_an_empty_table() -> None:
    with pytest.raises(StepFailed, match="null"):
        parse(None, input_type="CSV")
    assert parse("", input_type="CSV") == []
