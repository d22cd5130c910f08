"""Normalizes idempotency keys, and computes the request digests that are stored with them.

The header is defined as a structured field string (draft-ietf-httpapi-idempotency-key-header), such as `"k1"`, but most
clients send a bare `k1`. Both forms are the same key everywhere.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Callable
from typing import Final

import msgspec

from node.coordinator.engine import StartRequest

_QUOTED: Final = re.compile(r'"((?:[ !#-\[\]-~]|\\["\\])+)"(/[0-9]+)?', re.ASCII)
_CONTENT_PREFIX: Final = b"content:"
_CONTENT_HEAD_BYTES: Final = len(_CONTENT_PREFIX) + 4  # The prefix, and a fingerprint of the hash function.


def plain_key(key: str) -> str:
    """Unquote a key, preserving the item number that a batch appends. An unquoted key is returned unchanged."""
    if key[:1] != '"':
        return key
    found = _QUOTED.fullmatch(key)
    return key if found is None else re.sub(r"\\(.)", r"\1", found[1]) + (found[2] or "")


def digest_by_name(request: StartRequest, inputs: bytes | None) -> bytes:
    """Return the digest of a request to start a registered workflow. `inputs` may be their keyed digest.

    The request is hashed as it was sent, because the resolved version and its input defaults may change between
    retries.
    """
    name = msgspec.msgpack.encode((request.workflow_id, request.version))
    return hashlib.sha256(name + (inputs or b"") + encoded_options(request)).digest()[:16]


def content_digest(content: bytes, hash_function: Callable[[bytes], bytes]) -> bytes:
    """Return a `StartRequest.digest` that covers only a sender's content, and not the workflow that it starts."""
    return _CONTENT_PREFIX + hash_function(b"")[:4] + hash_function(content)[:16]


def is_content_digest(digest: bytes) -> bool:
    """Return whether `content_digest` has computed a digest."""
    return digest.startswith(_CONTENT_PREFIX)


def accepts_digest(request: StartRequest, stored: bytes) -> bool:
    """Return whether a request repeats the one with the `stored` digest, even if its own digest differs.

    Content that was hashed in another way cannot be compared. It counts as equal, so that a retry is never refused.
    """
    if is_content_digest(request.digest):
        return stored[:_CONTENT_HEAD_BYTES] != request.digest[:_CONTENT_HEAD_BYTES]
    return stored in request.known_as


def encoded_options(request: StartRequest) -> bytes:
    """Return the part of a request's digest that covers its options. It is empty if the request has none.

    A trigger's options are omitted, because they come from its settings and not from the sender.
    """
    options = request.options if request.starter is None else None
    given = (options.business_key, options.on_conflict, options.start_at) if options is not None else ()
    return msgspec.msgpack.encode(given) if any(given) else b""
