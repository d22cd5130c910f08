"""The `parse` step, which converts text or a file to a value."""

from __future__ import annotations

import json
import math
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import count
from typing import Any, Final

from node.language import codec
from node.language.loading.identifiers import is_identifier
from node.language.loading.source import explain_json_error
from node.language.steps.base import RunState, Services, Step, StepFailed
from node.language.steps.json_text import counting_decoder, decode_exact
from node.language.v2.expressions.operators import kind_name, scalar_text
from node.language.v2.formats.cells import ResultTooLarge
from node.language.v2.formats.columns import is_number
from node.language.v2.formats.csv_reading import looks_like_table, read_csv
from node.language.v2.formats.encodings import InvalidEncoding, text_of
from node.language.v2.formats.excel import is_excel, read_excel
from node.language.v2.formats.tables import InvalidTable, TableOptions
from node.language.v2.formats.xml_values import InvalidXml, read_xml
from node.language.values import Bytes, Value, from_json, parse_float

INPUT_TYPES: Final = ("AUTO", "JSON", "JSONL", "CSV", "TSV", "EXCEL", "YAML", "XML")

_YAML_BEGINS: Final = re.compile(r"""---|- |(?:[^\s:,;|"'][^:,;|\t]*|"[^"\n]*"|'[^'\n]*'):(?:\s|$)""")
_FENCE: Final = re.compile(r"\s*```[\w-]*[ \t]*(?:\r\n|\n|\r)")
"""Matches an opening Markdown code fence, as in text from a chat or a language model."""
_COMMENTS: Final = re.compile(r"\A(?:\s*//[^\r\n]*[\r\n])+")
_LINE_END: Final = re.compile(r"\r\n|\n|\r")
_NAME: Final = r"""(?:"[^"]{1,100}"|[^\s",;|:<>@][^\t",;|:<>@]{0,99})"""
_ONLY_HEADER: Final = re.compile(rf"(?![-+.0-9]){_NAME}([,;|\t]){_NAME}(?:\1{_NAME})*+\1?")
"""Matches a line of column names. A sentence does not match, because it has a space after each comma."""
_NUMBER_BYTES: Final = 9  # An encoded number has this size, however few digits it has.
_YAML_KEY_SYNTAX: Final = re.compile(r"""[-?](?:\s|$)|[\s\[\]{}"']""")
_PLAIN_YAML_PAIR: Final = re.compile(r"[^:]++:(?: ++(?![|>&*!%@`#])(?:[^: ]++|:(?=\S)| ++(?!#))*+)?")
"""Matches a line of valid YAML whose value has no comment, tag, anchor or nested mapping."""
_CLOSERS: Final = {"[": "]", "{": "}", '"': '"', "'": "'"}


def run_parse(step: Step, inputs: Sequence[Value], state: RunState, services: Services) -> Value:
    """Parse the first input in the format `input_type`, or in the detected format."""
    data = step.data or {}
    if not inputs:
        raise StepFailed("parse node requires input")
    kind = (data.get("input_type") or "AUTO").upper()
    if kind not in INPUT_TYPES:
        raise StepFailed(
            f"unsupported input type: {kind} (supported: {', '.join(INPUT_TYPES)})", retryable=False
        )
    try:
        return _parsed(kind, inputs[0], data)
    except (InvalidTable, InvalidXml, InvalidEncoding, _InvalidSyntax) as error:
        raise StepFailed(f"invalid {'input' if kind == 'AUTO' else kind}: {error}", retryable=False) from None
    except ResultTooLarge:
        text = (
            f"the result is larger than the limit of {codec.size_max} bytes. Split the input, or read a table in "
            "pages with the tables.read step"
        )
        raise StepFailed(text, code="result_invalid", retryable=False) from None


class _InvalidSyntax(ValueError):
    """The text is not valid in its format."""


def _parsed(kind: str, value: Value, data: Mapping[str, Any]) -> Value:
    if type(value) is Bytes and (kind == "EXCEL" or (kind == "AUTO" and is_excel(value))):
        return read_excel(value, table_options(data), data.get("sheet"))
    if kind == "EXCEL":
        raise _InvalidSyntax(
            f"an Excel file must be bytes, such as the result of an http step, but this is {kind_name(value)}"
        )
    if type(value) is Bytes:
        text = text_of(value, data.get("encoding"))
    elif isinstance(value, (dict, list)):  # Already parsed, for example by an `http` step.
        if kind in ("AUTO", "JSON"):
            return value
        raise _InvalidSyntax(
            f"it is already an {kind_name(value)}, not a string, so it does not need to be parsed"
        )
    elif value is None:
        raise _InvalidSyntax(
            "it is null, such as the body of an empty response; to accept that, pass `input ?? ''`"
        )
    else:
        text = scalar_text(value) or ""
    text = strip_bom_and_fence(text)
    detected = _detect_format(text) if kind == "AUTO" else kind
    if kind == "AUTO" and detected == "YAML" and (data.get("header") or data.get("delimiter")):
        # A table can start with lines such as `Account: 1234`, which look like YAML.
        with suppress(_InvalidSyntax):
            return _yaml(text, is_declared=False)
        detected = "CSV"
    match detected:
        case "CSV" | "TSV":
            delimiter = named_delimiter(data["delimiter"]) if data.get("delimiter") else None
            likely = "\t" if kind == "TSV" else ","
            return read_csv(text, table_options(data), delimiter=delimiter, likely=likely)
        case "YAML":
            return _yaml(text, is_declared=kind == "YAML")
        case "XML":
            return read_xml(text, data.get("types") or {})
        case "JSONL":
            return _json_lines(text)
    try:
        return _json(text)
    except _InvalidSyntax as error:
        if kind == "JSON" or text.lstrip()[:1] in ("", "{", "[", '"', "/") or is_identifier("", text.strip()):
            raise
        hint = (
            "if it has another format, such as a table with one line or one column, set the format, as in "
            '"input_type": "CSV"'
        )
        raise _InvalidSyntax(f"{error}; {hint}") from None


def strip_bom_and_fence(text: str) -> str:
    """Strip a byte-order mark and an enclosing Markdown code fence."""
    text = text.removeprefix("\ufeff")
    if (fence := _FENCE.match(text)) is not None and text.rstrip().endswith("```"):
        text = "\n" + text.rstrip()[fence.end() : -3]  # The newline preserves line numbers.
    return text


def _detect_format(text: str) -> str:
    trimmed = _COMMENTS.sub("", text).strip()
    lines = [line for line in _LINE_END.split(trimmed, 20) if line.strip()]
    if trimmed[:1] == "{" or re.match(r'\[\s*(?:["\[{\]0-9-]|true|false|null)', trimmed):
        return "JSONL" if len(lines) > 1 and _is_json(lines[0]) and lines[1][0] in "[{" else "JSON"
    if trimmed[:1] + trimmed[-1:] == "<>":
        return "XML"
    if len(lines) < 2:
        return "CSV" if _ONLY_HEADER.fullmatch(trimmed) else "JSON"
    # Detecting YAML takes two lines, because a table may start with `Note: a, b`.
    first, second = [line for line in (*lines, "") if not line.startswith("#")][:2]
    if _YAML_BEGINS.match(first) and (_YAML_BEGINS.match(second) or second[:1] in ("", " ")):
        return "YAML"
    if lines[0].count("\t") > lines[0].count(","):
        return "TSV"
    if "," in lines[0] or looks_like_table(text):
        return "CSV"
    return "YAML" if _YAML_BEGINS.match(first) and second.startswith("\t") else "JSON"


def table_options(data: Mapping[str, Any]) -> TableOptions:
    """Build the table options from a step's data."""
    header = data.get("header")
    skip = data.get("skip")
    return TableOptions(
        header=None if header is None else int(header),
        skip=None if skip is None else list(map(int, skip)),
        types=data.get("types") or {},
        bytes_max=codec.size_max,
    )


def named_delimiter(text: str) -> str:
    """Return the delimiter character for an option value, which may also be the word `tab`. Raises `InvalidTable`."""
    delimiter = "\t" if text.lower() in ("tab", "\\t") else text.strip(" ") or " "
    if len(delimiter) > 1:
        raise InvalidTable(
            f'"delimiter" must be one character, such as ";", or the word "tab", not {text[:20]!r}'
        )
    return delimiter


# --- JSON -----------------------------------------------------------------------------------------------------


def _json(text: str) -> Value:
    """Parse one JSON value, or a number in programming notation such as `.5` or `1_000`."""
    trimmed = text.strip()
    try:
        return _decode_within_limit(trimmed)
    except RecursionError:
        raise _InvalidSyntax("it is nested too deeply") from None
    except ValueError as error:
        number = parse_float(trimmed)
        if number is not None and is_identifier("", trimmed):
            raise _InvalidSyntax(
                "a number with a leading zero or plus sign may be a code or a phone number. Use the text as it is, "
                "or convert it with number() in an expression"
            ) from None
        if number is not None and math.isfinite(number):
            return from_json(int(trimmed)) if trimmed.lstrip("+-").isdecimal() else number
        if not trimmed:
            raise _InvalidSyntax("there is no text") from None
        raise _InvalidSyntax(_explain_json_error(error, text, trimmed)) from None


def _decode_within_limit(text: str) -> Value:
    """Decode JSON, and stop once its numbers exceed the size limit. Only numbers are larger than their JSON text."""
    numbers_max = codec.size_max // _NUMBER_BYTES
    if len(text) <= 2 * numbers_max:
        return decode_exact(text)
    numbers = count(1)

    def count_number() -> None:
        if next(numbers) > numbers_max:
            raise ResultTooLarge

    return decode_exact(text, counting_decoder(count_number))


def _explain_json_error(error: ValueError, text: str, trimmed: str) -> str:
    if not isinstance(error, json.JSONDecodeError):
        return _reason(error, text)
    before = len(text) - len(text.lstrip())
    line = error.lineno + text.count("\n", 0, before)
    shown = repr(trimmed[error.pos : error.pos + 20]) if error.pos < len(trimmed) else "the end"
    where = f"line {line}, column {error.colno}, at {shown}"
    hint = (
        '; if each line is a separate value, set "input_type": "JSONL"' if error.msg == "Extra data" else ""
    )
    return f"{where}: {_reason(error, trimmed)}{hint}"


def _reason(error: ValueError, text: str) -> str:
    if not isinstance(error, json.JSONDecodeError):
        return f"{error} is not a valid JSON number: use null or a string"
    reason = explain_json_error(error, text)
    if reason != error.msg:
        return reason
    return "something follows the value" if reason == "Extra data" else f"{reason[0].lower()}{reason[1:]}"


def _is_json(line: str) -> bool:
    try:
        json.loads(line)
    except ValueError, RecursionError:
        return False
    return True


def _json_lines(text: str) -> list[Value]:
    values: list[Value] = []
    size, may_exceed_limit = 0, len(text) * _NUMBER_BYTES > 2 * codec.size_max
    for number, line in enumerate(_lines(text), 1):
        if not line.strip():
            continue
        try:
            values.append(_decode_within_limit(line))
        except RecursionError:
            raise _InvalidSyntax(f"line {number} is nested too deeply") from None
        except ValueError as error:
            raise _InvalidSyntax(
                f"line {number} is not a complete JSON value: {_reason(error, line)}"
            ) from None
        if may_exceed_limit and (size := size + len(codec.encode(values[-1]))) > codec.size_max:
            raise ResultTooLarge
    return values


def _lines(text: str) -> Iterator[str]:
    start = 0
    for end in _LINE_END.finditer(text):
        yield text[start : end.start()]
        start = end.end()
    yield text[start:]


# --- YAML -----------------------------------------------------------------------------------------------------


def _yaml(text: str, *, is_declared: bool) -> Value:
    """Read a YAML 1.2 document. Without a declared type, also accept lines such as `subject: Re: your order`."""
    from node.language.loading.yaml_parser import YamlInvalid, read_yaml, yaml_chars_max

    try:
        return decode_exact(read_yaml(text, is_data=True).json)
    except YamlInvalid as error:
        # The YAML reader refuses a long text, but flat `name: value` lines can be read without it.
        is_long = len(text) > yaml_chars_max
        pairs = _pairs(text, only_plain_yaml=is_declared and is_long)
        if pairs is not None and (is_long or not is_declared):
            return pairs
        message = f"line {error.position.line}, column {error.position.column}: {error.message}"
        if pairs is not None:
            message += '. To read each line as a name and a text, set "input_type": "AUTO"'
        elif not is_declared:
            message += '. The input was read as YAML; set "input_type" if it has another format'
        raise _InvalidSyntax(message) from None


def _pairs(text: str, *, only_plain_yaml: bool) -> dict[str, Value] | None:
    """Read `name: text` lines. Return None if a name is repeated, or a line is anything else or uses YAML syntax."""
    pairs: dict[str, Value] = {}
    size = 0
    for line in _lines(text):
        if not line.strip() or line.startswith("#"):
            continue
        if only_plain_yaml and not _PLAIN_YAML_PAIR.fullmatch(line):
            return None
        name, colon, word = line.partition(":")
        name, word = name.rstrip(), word.strip()
        if not colon or not name or name in pairs or _YAML_KEY_SYNTAX.match(name) or _is_yaml_value(word):
            return None
        is_json = word in ("true", "false", "null") or (is_number(word) and not is_identifier(name, word))
        pairs[name] = decode_exact(word) if is_json else word
        size += 1 + len(name) + len(codec.encode(pairs[name]))
        if size > codec.size_max:
            raise ResultTooLarge
    return pairs


def _is_yaml_value(text: str) -> bool:
    """Return whether the text is a list, mapping or quoted string, closed or not. `[urgent] Call me` is plain text."""
    closer = _CLOSERS.get(text[:1])
    return closer is not None and (text.endswith(closer) or closer not in text[1:])
