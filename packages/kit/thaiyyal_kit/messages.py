"""The message format that all brokers share. Decoding never raises, so a bad message cannot block later ones."""

from __future__ import annotations

import hashlib
import json
import logging
import math
import re
from collections.abc import Mapping
from datetime import datetime
from typing import Any, Final, Literal, NoReturn, TypedDict

from thaiyyal import Event, StepContext, StepFailed
from thaiyyal.files import in_json
from thaiyyal_kit.bounds import invalid

log = logging.getLogger(__name__)

Format = Literal["auto", "json", "text", "bytes"]

KEY_HEADER: Final = "idempotency-key"

depth_max: Final = 64  # Deeper JSON is delivered as text, because a node would reject and drop it.
# JSON with more values is delivered as text, so that the message and its headers stay within the host's limit.
values_max: Final = 500_000

_QUOTED: Final = re.compile(r'"(?:[^"\\]++|\\.)*+"?', re.DOTALL)
_SURROGATE: Final = re.compile(r"\\u[dD][89a-fA-F]")


class Body(TypedDict):
    """A decoded message body. `format` is the actual format, and `problem` says why the requested one was not used."""

    value: Any
    format: Literal["json", "text", "bytes", "none"]
    problem: str | None


def read_body(body: bytes | None, wanted: Format) -> Body:
    """Decode a message body. `auto` tries JSON, text and bytes, in that order."""
    if body is None:
        return {"value": None, "format": "none", "problem": None}
    text = body if wanted == "bytes" else text_or_bytes(body)
    if isinstance(text, bytes):
        problem = "it is not UTF-8" if wanted in ("json", "text") else None
        return {"value": body, "format": "bytes", "problem": problem}
    if wanted == "text":
        return {"value": text, "format": "text", "problem": None}
    if len(text) > values_max and _has_too_many_values(text):
        return {"value": text, "format": "text", "problem": f"it has more than {values_max} values"}
    try:
        value = _JSON.decode(text.removeprefix("\ufeff"))
        if text.count("[") + text.count("{") > depth_max:
            check_depth(value)
        if _SURROGATE.search(text):  # An unpaired surrogate cannot be stored.
            json.dumps(value, ensure_ascii=False).encode()
    except (ValueError, RecursionError) as error:
        problem = f"it is not JSON: {error}" if wanted == "json" else None
        return {"value": text, "format": "text", "problem": problem}
    return {"value": value, "format": "json", "problem": None}


def _has_too_many_values(text: str) -> bool:
    """Return whether the JSON exceeds `values_max`, without parsing it. Parsing needs about 20 times its size."""
    if not re.match(r"\ufeff?\s*[\[{]", text) or sum(map(text.count, ",[{")) <= values_max:
        return False
    return sum(map(_QUOTED.sub("", text, count=2 * values_max).count, ",[{")) > values_max


def check_depth(value: Any) -> None:
    """Raise ValueError if the value is nested more than `depth_max` levels deep."""
    level = [value]
    for _ in range(depth_max + 1):
        inner = [
            each.values() if type(each) is dict else each for each in level if type(each) in (dict, list)
        ]
        if not inner:
            return
        level = [part for each in inner for part in each]
    raise ValueError(f"more than {depth_max} levels are nested")


def text_or_bytes(raw: bytes) -> str | bytes:
    try:
        return raw.decode()
    except UnicodeDecodeError:
        return raw


def write_body(value: Any, wanted: Format = "auto", *, field: str = "value") -> tuple[bytes, str]:
    """Return the encoded message body and its content type. Raises StepFailed.

    `auto` sends bytes and strings unchanged, and other values as JSON.
    """
    try:
        if isinstance(value, bytes) and wanted in ("auto", "bytes"):
            return bytes(value), getattr(value, "type", None) or "application/octet-stream"
        if isinstance(value, str) and wanted in ("auto", "text"):
            return value.encode(), "text/plain"
        if wanted in ("auto", "json"):
            how: dict[str, Any] = {"ensure_ascii": False, "allow_nan": False, "separators": (",", ":")}
            return json.dumps(value, default=_for_json, **how).encode(), "application/json"
    except ValueError as error:
        raise invalid(f"{field} cannot be sent: {error}") from None
    raise invalid(f'{field} is not {wanted}: leave format out, or set it to "json"')


def headers_of(ctx: StepContext, given: Mapping[str, Any] | None) -> dict[str, Any]:
    """Return the step's headers, plus its idempotency key and trace context."""
    ours = {KEY_HEADER: ctx.idempotency_key, "traceparent": ctx.traceparent, "tracestate": ctx.tracestate}
    return {**(given or {}), **{name: value for name, value in ours.items() if value}}


def identity(name: object, body: bytes, *more: object) -> str | None:
    """Return an event `id`, or None if the sender set no message id. Senders reuse ids, so the body is hashed too."""
    return hashlib.sha256(ascii((name, more)).encode() + body).hexdigest()[:32] if name else None


def json_text_of(body: bytes | None) -> dict[str, Any]:
    """Return the argument `json_text` of an `Event`, which a 0.23.0 node lacks."""
    return {"json_text": body} if hasattr(Event, "json_text") else {}


def unconfirmed(why: object) -> StepFailed:
    text = f"the broker has not confirmed the message ({why}); it may have arrived. Another attempt has the same "
    return StepFailed(
        f"{text}header {KEY_HEADER}, so consumers can detect a duplicate", code="outcome_unknown"
    )


def _for_json(value: Any) -> Any:
    return value.isoformat() if isinstance(value, datetime) else in_json(value)


def _whole(text: str) -> int | str:
    return int(text) if len(text) <= 1000 else text  # A workflow number has at most 1,000 digits.


def _fraction(text: str) -> float | str:
    number = float(text)
    return number if math.isfinite(number) else text


def _no_number(text: str) -> NoReturn:
    raise ValueError(f"{text} is no number")


_JSON: Final = json.JSONDecoder(parse_int=_whole, parse_float=_fraction, parse_constant=_no_number)
