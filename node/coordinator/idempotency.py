"""Idempotency keys as clients write them, and what they stand for.

The header is a string of structured fields (draft-ietf-httpapi-idempotency-key-header), so `"k1"`; most clients send
the bare `k1`. Both are one key, wherever it stands.
"""

from __future__ import annotations

import hashlib
import re
from typing import Final

import msgspec

from node.coordinator.engine import StartRequest

_QUOTED: Final = re.compile(r'"((?:[ !#-\[\]-~]|\\["\\])+)"(/[0-9]+)?', re.ASCII)


def plain_key(key: str) -> str:
    """Without quotes; the number that a batch puts behind the key of its header stays. Other keys are as they are."""
    if key[:1] != '"':
        return key
    found = _QUOTED.fullmatch(key)
    return key if found is None else re.sub(r"\\(.)", r"\1", found[1]) + (found[2] or "")


def digest_by_name(request: StartRequest, inputs: bytes | None) -> bytes:
    """Of the start of a registered workflow, as it was sent: its version, and with that what inputs default to, may
    change between two equal requests. `inputs`: these, or their keyed digest."""
    name = msgspec.msgpack.encode((request.workflow_id, request.version))
    return hashlib.sha256(name + (inputs or b"")).digest()[:16]
