"""References as readers of JSON see them: `{"$payload": "<name>", "bytes": <size>}`."""

from __future__ import annotations

from typing import Final

from node.language import codec
from node.values.references import REFERENCE_MARKER, PayloadReference, replace_references


def to_json_reference(reference: PayloadReference) -> bytes:
    """An encoded object that names the payload and tells its size."""
    return codec.encode({"$payload": reference.hash.hex(), "bytes": float(reference.size)})


_PREFIX: Final = to_json_reference(PayloadReference(bytes(32), 0, 0)).partition(b"0")[0]


def has_json_references(value: bytes) -> bool:
    """Whether an encoded value has such an object in it."""
    return _PREFIX in value


def with_json_references(value: bytes) -> bytes:
    """An encoded value with names in the place of references. Raises ReferenceInvalid."""
    return replace_references(value, to_json_reference) if REFERENCE_MARKER in value else value
