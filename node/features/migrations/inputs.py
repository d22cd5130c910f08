"""What the new version makes of the inputs of an execution. The leader computes it, as for a start."""

from __future__ import annotations

from msgspec import Struct

from node.coordinator.state.state import Execution
from node.errors import ThaiyyalError
from node.features.migrations.bridge import Versions
from node.features.migrations.reasons import DoesNotFit
from node.values.binding import Bind, bind_beside_references
from node.values.policy_keys import KeyInvalid, keys_of
from node.values.references import ReferenceInvalid, fields_of, object_of, text_of_element
from node.values.sealed import SEAL_MARK, blanked
from workflow.codec import CodecError


class Given(Struct, frozen=True, array_like=True):
    """An input that it has, or had by default, stays as it is."""

    defaults: list[tuple[bytes, bytes]] = []  # encoded names and values
    keys: list[str] | None = None  # of the new version's policies
    unseen: str = ""  # an input whose default is new, and is read as `context`


def given_for(x: Execution, versions: Versions, old: Bind | None, new: Bind | None) -> Given:
    """Raises DoesNotFit."""
    try:
        before = _defaults(old, x.context)  # those of a child are added by each of its tasks
    except DoesNotFit:
        before = []
    added = _defaults(new, with_defaults(x.context, before))
    names, read = [text_of_element(name) or "" for name, _ in added], versions.bridge.context_read
    return Given(
        before + added,
        _keys(x, versions, with_defaults(x.context, before + added)),
        next((name for name in names if "*" in read or name in read), ""),
    )


def check_seen(x: Execution, given: Given) -> None:
    """Raises DoesNotFit: `context` is filled once, and is part of the shared state from then on."""
    if given.unseen and x.shared is not None:
        raise DoesNotFit("default_unseen", "", given.unseen)


def with_defaults(context: bytes | None, defaults: list[tuple[bytes, bytes]]) -> bytes | None:
    """Encoded inputs with further ones."""
    return object_of([*_fields(context), *defaults]) if defaults else context


def _fields(context: bytes | None) -> list[tuple[bytes, bytes]]:
    return (fields_of(context) if context is not None else None) or []


def _defaults(bind: Bind | None, context: bytes | None) -> list[tuple[bytes, bytes]]:
    if bind is None:
        return []
    try:
        known = dict(_fields(context))
        return [field for field in _fields(bind_beside_references(bind, context)) if field[0] not in known]
    except ThaiyyalError as error:
        raise DoesNotFit("inputs", "", error.message) from None
    except (ReferenceInvalid, CodecError):
        raise DoesNotFit("inputs", "", "they cannot be read") from None


def _keys(x: Execution, versions: Versions, context: bytes | None) -> list[str] | None:
    known = dict(zip(versions.old.program.keys, x.keys or (), strict=False))
    for text in [text for text in versions.new.program.keys if text not in known]:
        if context is not None and SEAL_MARK in context:
            raise DoesNotFit("policy_key", "", text)
        try:
            [known[text]] = keys_of([text], context and blanked(context), x.tenant, x.id)
        except (KeyInvalid, ReferenceInvalid, CodecError):
            raise DoesNotFit("policy_key", "", text) from None
    return [known[text] for text in versions.new.program.keys] or None
