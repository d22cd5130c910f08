"""Decodes JSON request bodies into frozen structs, with errors that locate the problem.

An unknown field is rejected with a suggestion, and a wrong type with its path. A workflow definition stays raw bytes.
The engine caches it by hash, so the API never decodes it on the way in.
"""

from __future__ import annotations

import asyncio
import codecs
import difflib
import re
from functools import cache
from itertools import accumulate
from typing import Annotated, Any, Final

import msgspec
from msgspec import Meta, Raw, Struct, inspect, structs
from msgspec import json as msgspec_json

from node.api.responses.problems import ApiError, invalid_value
from node.errors import Problem
from node.language.codec import CodecError, encode
from node.language.values import from_json

ShortText = Annotated[str, Meta(min_length=1, max_length=200)]
# The lookahead is needed because `$` also matches before a trailing newline, and ids go into headers and paths.
WorkflowId = Annotated[str, Meta(min_length=1, max_length=200, pattern=r"^[A-Za-z0-9._~:-]+$(?!\n)")]
ClaimedBy = Annotated[str, Meta(max_length=200)]
LoopPath = Annotated[list[Annotated[int, Meta(ge=0, le=2**53)]], Meta(max_length=100)]
ReasonText = Annotated[str, Meta(max_length=1000)]
AnyValue = Annotated[Raw, Meta(description="Any JSON value.")]
WorkflowObject = Annotated[
    Raw,
    Meta(
        description="A workflow definition as the editor exports it: {nodes: […], edges: […]}.",
        extra_json_schema={"type": "object"},
    ),
]
InputsObject = Annotated[
    Raw,
    Meta(
        description="The execution's inputs. Expressions read them as `context.<name>`.",
        extra_json_schema={"type": "object"},
    ),
]


ResendUnknown = Annotated[
    bool,
    Meta(
        description="Consent to send in-doubt writes that are not repeatable again, with the same idempotency keys."
    ),
]
RepeatWrites = Annotated[
    bool,
    Meta(
        description="Consent to repeat writes under new idempotency keys, so that they may take effect twice."
    ),
]


class OperationBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `POST /v1/executions/{id}/pause` and `/terminate`.

    The history records `reason` with the caller's login, and records `by` as `claimed_by`. Requests with the same `key`
    (or `Idempotency-Key` header) perform the operation only once.
    """

    reason: ReasonText = ""
    by: ClaimedBy = ""
    key: ShortText | None = None


class BodyReader[Body: Struct]:
    """Decodes request bodies of one struct type with a reusable decoder."""

    def __init__(self, kind: type[Body]) -> None:
        self.kind = kind
        self.decode_fast = msgspec_json.Decoder(kind).decode

    def decode(self, body: bytes) -> Body:
        """Decode a body, or raise an `ApiError` (400) that locates the problem."""
        try:
            return self.decode_fast(body)
        except msgspec.ValidationError as error:
            raise _validation_problem(error, body, self.kind) from None
        except msgspec.DecodeError as error:
            # PowerShell writes files with a BOM
            repaired = without_lone_surrogates(body.removeprefix(codecs.BOM_UTF8))
            if repaired != body:
                return self.decode(repaired)
            raise ApiError("not_json", _describe_decode_error(error, body)) from None
        except RecursionError:
            raise ApiError("too_deep", "the body is nested too deeply") from None


reader_of: Final = cache(BodyReader)


_SURROGATES = re.compile(
    rb"\\(?:\\|u[dD][89abAB][0-9a-fA-F]{2}\\u[dD][c-fC-F][0-9a-fA-F]{2}|u[dD][89a-fA-F][0-9a-fA-F]{2})"
)


def without_lone_surrogates(body: bytes) -> bytes:
    """Replace lone surrogates with U+FFFD, as the original server does. msgspec would reject the whole body."""
    return _SURROGATES.sub(lambda found: found[0] if len(found[0]) != 6 else rb"\ufffd", body)


async def check_depth(body: bytes, depth_max: int) -> None:
    """Reject JSON that is nested more than `depth_max` levels. Small bodies cost only two byte counts.

    The check removes the strings and scans the remaining brackets. It yields to the event loop between chunks, because
    a body of nothing but brackets takes almost a second.
    """
    if body.count(b"[") + body.count(b"{") <= depth_max:
        return
    outside_strings = body.replace(b"\\\\", b"").replace(b'\\"', b"").split(b'"')[::2]
    brackets = b"".join(outside_strings).translate(None, _NOT_BRACKETS)
    depth = 0
    for start in range(0, len(brackets), _CHUNK_BYTES):
        chunk = brackets[start : start + _CHUNK_BYTES]
        if max(accumulate(map(_DEPTH_DELTA.__getitem__, chunk), initial=depth)) > depth_max:
            raise ApiError(
                "too_deep",
                f"the body is nested more than {depth_max} levels deep (limit: json_depth_max={depth_max})",
            )
        depth += 2 * (chunk.count(b"[") + chunk.count(b"{")) - len(chunk)
        await asyncio.sleep(0)


_NOT_BRACKETS: Final = bytes(set(range(256)) - set(b"[]{}"))
_DEPTH_DELTA: Final = tuple(1 if byte in b"[{" else -1 for byte in range(256))
_CHUNK_BYTES: Final = 65_536


def read_json_object(raw: bytes, location: str) -> dict[str, Any]:
    """Decode raw JSON, or raise `ApiError` if it is not an object."""
    try:
        data = msgspec_json.decode(raw)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise ApiError("not_json", f"{location}: {error}") from None
    if not isinstance(data, dict):
        message = f"expected an object, got {json_kind(raw)}"
        raise ApiError(
            "wrong_type",
            f"{location}: {message}",
            problems=[Problem(path=location, message=message, code="wrong_type")],
        )
    return data


def encode_raw_json(raw: bytes, location: str) -> bytes:
    """Convert raw JSON to the value encoding of the workflow language. Raises `ApiError`."""
    try:
        data = msgspec_json.decode(raw)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise invalid_value(location, str(error)) from None
    return encode_json_value(data, location)


def encode_json_value(data: Any, location: str) -> bytes:
    """Convert decoded JSON to the value encoding of the workflow language. Raises `ApiError`."""
    try:
        return encode(from_json(data, from_caller=True))
    except (CodecError, OverflowError, RecursionError) as error:
        raise invalid_value(location, str(error)) from None


def encode_raw_inputs(raw: bytes, location: str) -> bytes | None:
    """Encode the raw JSON inputs of an execution, or return None if there are none."""
    if raw in (b"null", b"{}"):
        return None
    return encode_json_value(read_json_object(raw, location), location)


def json_kind(raw: bytes) -> str:
    """Name the type of a JSON text for an error message, based on its first byte."""
    first = raw.lstrip()[:1]
    return {
        b"{": "an object",
        b"[": "an array",
        b'"': "a string",
        b"t": "a boolean",
        b"f": "a boolean",
        b"n": "null",
    }.get(first, "a number" if first else "nothing")


# --- error messages -----------------------------------------------------------------------------------------

_UNKNOWN = re.compile(r"Object contains unknown field `(.*)`", re.DOTALL)
_MISSING = re.compile(r"Object missing required field `(.*)`", re.DOTALL)
_EXPECTED = re.compile(r"Expected `(.*?)`, got `(.*?)`", re.DOTALL)
_POSITION = re.compile(r"\(byte (\d+)\)")
_TYPE_WORDS = {
    "str": "a string", "int": "an integer", "float": "a number", "bool": "a boolean", "object": "an object",
    "array": "an array", "null": "null",
}  # fmt: skip


def _validation_problem(error: msgspec.ValidationError, body: bytes, kind: type[Struct]) -> ApiError:
    text, _, where = str(error).partition(" - at `")
    location = _field_path(where)
    if found := _UNKNOWN.match(text):
        return _unknown_field(found[1][:100], location, kind)
    if found := _MISSING.match(text):
        path = f"{location}.{found[1]}" if location else found[1]
        return _one_problem("missing_field", path, "is required", "missing_field")
    if found := _EXPECTED.match(text):
        expected = " or ".join(_TYPE_WORDS.get(word.strip(), word.strip()) for word in found[1].split("|"))
        got = _TYPE_WORDS.get(found[2], found[2])
        return _one_problem("wrong_type", location, f"expected {expected}, got {got}", "wrong_type")
    return _one_problem("invalid_value", location, text[:1].lower() + text[1:], "invalid_value")


def _field_path(where: str) -> str:
    """Convert a msgspec path such as `$.executions[3].priority` to `executions[3].priority`."""
    return where.rstrip("`").removeprefix("key ").removeprefix("$").removeprefix(".")


def _unknown_field(name: str, location: str, kind: type[Struct]) -> ApiError:
    known = _struct_at(location, kind).__struct_fields__
    similar = difflib.get_close_matches(name, known, n=1, cutoff=0.6)
    advice = f"did you mean `{similar[0]}`?" if similar else f"the known fields are {', '.join(known)}"
    if "nodes" not in known and name.lower() in ("nodes", "edges") and "workflow" in known:
        advice = 'put the workflow definition in the `workflow` field: {"workflow": {"nodes": …}}'
    path = f"{location}.{name}" if location else name
    return _one_problem("unknown_field", path, f"is not a known field; {advice}", "unknown_field")


def _struct_at(location: str, kind: type[Struct]) -> type[Struct]:
    """Return the struct type at a path. For `executions[3]`, that is the item type of `executions`."""
    for field in structs.fields(kind):
        if location.startswith(f"{field.name}["):
            match inspect.type_info(field.type):
                case inspect.ListType(item_type=inspect.StructType(cls=item)):
                    return item
    return kind


def _one_problem(code: str, path: str, message: str, problem_code: str) -> ApiError:
    detail = f"{path}: {message}" if path else f"the body: {message}"
    return ApiError(code, detail, problems=[Problem(path=path, message=message, code=problem_code)])


def _describe_decode_error(error: msgspec.DecodeError, body: bytes) -> str:
    if not body.strip():
        return "the body is empty; expected a JSON object"
    try:
        body.decode()
    except UnicodeDecodeError as invalid:
        return f"the body is not UTF-8: {invalid.reason} at byte {invalid.start}"
    text = str(error)
    if found := _POSITION.search(text):
        offset = min(int(found[1]), len(body))
        line = body.count(b"\n", 0, offset) + 1
        column = offset - (body.rfind(b"\n", 0, offset) + 1) + 1
        return f"the body is not JSON: line {line}, column {column}: {text}"
    return f"the body is not JSON: {text}"
