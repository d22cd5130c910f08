"""Validates values that users supply in place of a step's input or result."""

from __future__ import annotations

from node.errors import RequestInvalid
from node.language import codec
from node.language.v2.steps.control import caught_error
from node.values.encrypted_format import blank_opaque_values
from node.values.references import ReferenceInvalid


def check_replacement_value(value: bytes, bytes_max: int) -> None:
    """Raise RequestInvalid if the value is too large, cannot be decoded, or looks like a caught error."""
    if len(value) > bytes_max:
        raise RequestInvalid(f"the value has {len(value)} bytes (limit value_bytes_max)", status=400)
    try:
        decoded = codec.decode(blank_opaque_values(value))
    except (codec.CodecError, ReferenceInvalid) as error:
        raise RequestInvalid(f"the value cannot be read: {error}", status=400) from None
    if caught_error(decoded) is not None:
        raise RequestInvalid(
            "an object with only the keys `error` and `failed_step` represents a failure, and cannot be used as a value"
        )
