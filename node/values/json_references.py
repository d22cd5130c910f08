"""The JSON form of payload references: `{"$payload": "<name>", "bytes": <size>}`."""

from __future__ import annotations

from typing import Final

from node.language import codec
from node.values.references import REFERENCE_MARKER, PayloadReference, replace_references


def to_json_reference(reference: PayloadReference) -> bytes:
    """Return an encoded object with the name and size of the payload."""
    return codec.encode({"$payload": reference.hash.hex(), "bytes": float(reference.size)})


_PREFIX: Final = to_json_reference(PayloadReference(bytes(32), 0, 0)).partition(b"0")[0]


def has_json_references(value: bytes) -> bool:
    """Return whether an encoded value contains a reference in JSON form."""
    return _PREFIX in value


def with_json_references(value: bytes) -> bytes:
    """Convert each reference in an encoded value to its JSON form. Raises ReferenceInvalid."""
    return replace_references(value, to_json_reference) if REFERENCE_MARKER in value else value
