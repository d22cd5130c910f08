"""Reads the idempotency key of a request from the `Idempotency-Key` header or the body."""

from __future__ import annotations

import hashlib
import re
from typing import Final

import msgspec

from node.api.call import Call
from node.api.responses.problems import invalid_value
from node.coordinator.idempotency import plain_key

idempotency_key_chars_max: Final = 200

_HEADER_KEY: Final = re.compile(r"(?!\"\"$)[!-~]+", re.ASCII)


def idempotency_key_of(call: Call, in_body: str | None) -> str | None:
    """Return the key without quotes. Raises `ApiError` if the header and the body disagree."""
    key = key_as_sent(call, in_body)
    return None if key is None else plain_key(key)


def key_as_sent(call: Call, in_body: str | None) -> str | None:
    """Return the key with any quotes, for starts. The leader parses it in
    node/coordinator/leader/admission/starts.py.
    """
    in_header = call.request.headers.get("Idempotency-Key")
    if in_header is None:
        return in_body
    key = plain_key(in_header)
    if not (_HEADER_KEY.fullmatch(in_header) or key != in_header) or len(key) > idempotency_key_chars_max:
        raise invalid_value(
            "Idempotency-Key",
            f"must be 1 to {idempotency_key_chars_max} visible ASCII characters, optionally in double quotes",
        )
    if in_body is not None and plain_key(in_body) != key:
        raise invalid_value(
            "idempotency_key", "differs from the Idempotency-Key header; send only one of them"
        )
    return in_header


def call_fingerprint(call: Call, fields: msgspec.Struct) -> str:
    """Return a hash of the call and its `Idempotency-Key`, or an empty string if it has no key."""
    key = call.request.headers.get("Idempotency-Key")
    if not key:
        return ""
    scope = ascii((plain_key(key), call.caller.tenant, call.caller.subject, call.route.name, call.parameters))
    return hashlib.sha256(scope.encode() + msgspec.json.encode(fields)).hexdigest()[:32]
