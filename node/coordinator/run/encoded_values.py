"""Encoded values that the state machine builds, or recognizes without decoding."""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from node.coordinator.state.executions.execution import Execution
from node.language import codec
from node.language.messages import StepError
from node.language.v2.value_previews import preview_value
from node.values.encrypted_format import is_opaque
from node.values.references import fields_of, object_of

NIL: Final = b"\xc0"
STARTED: Final = b"\x83\xa6status\xa7started\xacfinal_output\xc0\xacexecution_id"
"""The start of the outcome for a step that does not wait for its child. The child's encoded ID follows."""
_ITEM: Final = codec.encode("item")
RECEIVED: Final = b"\x81\xa7payload"
"""The encoded prefix of `{"payload": …}`. It distinguishes a signal with a null payload from a timeout."""
WAIT_MAX_S: Final = 1e11
"""The longest valid wait, which is about 3,000 years."""
_TEXT_CHARS_MAX: Final = 1024 * 1024
_BRIEF_CHARS_MAX: Final = 200


def truncate_error(error: StepError, chars_max: int = _TEXT_CHARS_MAX) -> StepError:
    """Truncate an error's strings so that `apply` can encode it. A runner's message alone may reach the
    codec's limit.
    """
    texts = (error.code, error.message, error.node, error.type, error.item)
    if sum([len(text) for text in texts if text]) <= chars_max:
        return error
    code, message, node, type, item = [text and text[:chars_max] for text in texts]
    return replace(error, code=code, message=message, node=node, type=type, item=item)


def item_text(encoded: bytes | None) -> str:
    """Return an excerpt of a loop item, or "" if the item is stored as a payload or is encrypted."""
    if encoded is None or is_opaque(encoded):
        return ""
    try:
        return preview_value(codec.decode(encoded)["item"])
    except codec.CodecError, KeyError, TypeError:
        return ""


def error_for_journal(x: Execution, error: StepError) -> StepError:
    """Return the error to store in the journal, truncated once long messages have used up the execution's allowance.

    The journal contains every failure and is always written in full.
    """
    size = len(error.code) + len(error.message) + len(error.node or "") + len(error.type) + len(error.item)
    if x.error_chars + size > _TEXT_CHARS_MAX:
        return truncate_error(error, _BRIEF_CHARS_MAX)
    x.error_chars += size
    return error


def with_error_fields(error_value: bytes, fields: bytes) -> bytes:
    """Add the fields of an encoded object, whose values may be encrypted, to the `error` of an error value."""
    (name, error), *rest = fields_of(error_value) or []
    return object_of([(name, object_of([*(fields_of(error) or ()), *(fields_of(fields) or ())])), *rest])


def with_item(item: bytes | None, edited: bytes) -> bytes | None:
    """Return the loop context with its item replaced."""
    if item is None:
        return None
    fields = fields_of(item)
    assert fields is not None, "checked when it was edited"
    return object_of([(key, edited if key == _ITEM else value) for key, value in fields])
