"""Reading request bodies: JSON into frozen structs, and errors that name the place.

Unknown fields are refused with a suggestion, wrong types with their path. The workflow itself stays raw bytes:
the engine caches it by its hash, so the API never decodes it on the way in.
"""

from __future__ import annotations

import asyncio
import codecs
import difflib
import re
from functools import cache
from itertools import accumulate
from typing import Annotated, Any, Final, Generic, TypeVar

import msgspec
from msgspec import Meta, Raw, Struct, inspect, structs
from msgspec import json as msgspec_json

from node.api.responses.problems import ApiError, invalid_value
from node.errors import Problem
from node.language.codec import CodecError, encode
from node.language.values import from_json

ShortText = Annotated[str, Meta(min_length=1, max_length=200)]
# The last group, because `$` is true before a line break at the end too; ids go into headers and paths.
WorkflowId = Annotated[str, Meta(min_length=1, max_length=200, pattern=r"^[A-Za-z0-9._~:-]+$(?!\n)")]
ClaimedBy = Annotated[str, Meta(max_length=200)]
LoopPath = Annotated[list[Annotated[int, Meta(ge=0, le=2**53)]], Meta(max_length=100)]
ReasonText = Annotated[str, Meta(max_length=1000)]
AnyValue = Annotated[Raw, Meta(description="Any JSON value.")]
WorkflowObject = Annotated[
    Raw,
    Meta(
        description="A payload: {nodes: […], edges: […]}, as the editor exports it.",
        extra_json_schema={"type": "object"},
    ),
]
InputsObject = Annotated[
    Raw,
    Meta(
        description="Entries become constants of the execution: `context.<name>` in expressions.",
        extra_json_schema={"type": "object"},
    ),
]


class OperationBody(Struct, frozen=True, forbid_unknown_fields=True):
    """`POST /v1/executions/{id}/pause`, `/resume`, `/terminate`. `reason` is kept in the history, beside the login of
    who asks; `by` too, as `claimed_by`. Under one `key` (or header Idempotency-Key) the operation is carried out once,
    however often it is sent."""

    reason: ReasonText = ""
    by: ClaimedBy = ""
    key: ShortText | None = None


Body = TypeVar("Body", bound=Struct)


class BodyReader(Generic[Body]):
    """Decodes bodies of one struct type; keeps the decoder."""

    def __init__(self, kind: type[Body]) -> None:
        self.kind = kind
        self.decode_fast = msgspec_json.Decoder(kind).decode

    def decode(self, body: bytes) -> Body:
        """The body as a struct. Raises ApiError 400 that names the place."""
        try:
            return self.decode_fast(body)
        except msgspec.ValidationError as error:
            raise _validation_problem(error, body, self.kind) from None
        except msgspec.DecodeError as error:
            repaired = without_lone_surrogates(
                body.removeprefix(codecs.BOM_UTF8)
            )  # as PowerShell writes files
            if repaired != body:
                return self.decode(repaired)
            raise ApiError("not_json", _describe_decode_error(error, body)) from None
        except UnicodeDecodeError as error:
            raise ApiError(
                "not_json", f"the body is not UTF-8: {error.reason} at byte {error.start}"
            ) from None
        except RecursionError:
            raise ApiError("too_deep", "the body is nested too deeply to be read") from None


reader_of: Final = cache(BodyReader)


_SURROGATES = re.compile(
    rb"\\(?:\\|u[dD][89abAB][0-9a-fA-F]{2}\\u[dD][c-fC-F][0-9a-fA-F]{2}|u[dD][89a-fA-F][0-9a-fA-F]{2})"
)


def without_lone_surrogates(body: bytes) -> bytes:
    """Half of a surrogate pair becomes U+FFFD, as in the original's decoder; msgspec would refuse the whole text."""
    return _SURROGATES.sub(lambda found: found[0] if len(found[0]) != 6 else rb"\ufffd", body)


async def check_depth(body: bytes, depth_max: int) -> None:
    """Refuse JSON nested more than `depth_max` levels; small bodies cost two counts.

    Without its strings, a text of JSON is brackets and scalars. Works in pieces and lets others run between them:
    a body of nothing but brackets takes most of a second.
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
    """Raw JSON that must be an object."""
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
    """Any JSON value in the codec of the language. Raises ApiError."""
    try:
        data = msgspec_json.decode(raw)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise invalid_value(location, str(error)) from None
    return encode_json_value(data, location)


def encode_json_value(data: Any, location: str) -> bytes:
    """The same of decoded JSON."""
    try:
        return encode(from_json(data))
    except (CodecError, OverflowError, RecursionError) as error:
        raise invalid_value(location, str(error)) from None


def encode_raw_inputs(raw: bytes, location: str) -> bytes | None:
    """The inputs of an execution; None for none."""
    if raw in (b"null", b"{}"):
        return None
    return encode_json_value(read_json_object(raw, location), location)


def json_kind(raw: bytes) -> str:
    """What a JSON text is, in a person's words, from its first byte."""
    first = raw.lstrip()[:1]
    return {
        b"{": "an object",
        b"[": "an array",
        b'"': "a string",
        b"t": "a boolean",
        b"f": "a boolean",
        b"n": "null",
    }.get(first, "a number" if first else "nothing")


# --- texts of what is wrong --------------------------------------------------------------------------------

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
    """msgspec's `$.executions[3].priority` as `executions[3].priority`."""
    return where.rstrip("`").removeprefix("key ").removeprefix("$").removeprefix(".")


def _unknown_field(name: str, location: str, kind: type[Struct]) -> ApiError:
    known = _struct_at(location, kind).__struct_fields__
    similar = difflib.get_close_matches(name, known, n=1, cutoff=0.6)
    advice = f"did you mean `{similar[0]}`?" if similar else f"known are {', '.join(known)}"
    if "nodes" not in known and name.lower() in ("nodes", "edges") and "workflow" in known:
        advice = 'a payload goes into the field `workflow`: {"workflow": {"nodes": …}}'
    path = f"{location}.{name}" if location else name
    return _one_problem("unknown_field", path, f"is not a field here; {advice}", "unknown_field")


def _struct_at(location: str, kind: type[Struct]) -> type[Struct]:
    """`executions[3]` is an item of the list `executions`."""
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
        return "the body is empty; a JSON object is expected"
    text = str(error)
    if found := _POSITION.search(text):
        offset = min(int(found[1]), len(body))
        line = body.count(b"\n", 0, offset) + 1
        column = offset - (body.rfind(b"\n", 0, offset) + 1) + 1
        return f"the body is not JSON: line {line}, column {column}: {text}"
    return f"the body is not JSON: {text}"
