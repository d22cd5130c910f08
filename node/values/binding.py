"""Declared inputs of which some are references or sealed: checked by type, without reading them."""

from __future__ import annotations

from collections.abc import Collection
from typing import Protocol

from node.values.references import fields_of, object_of
from node.values.sealed import blanked, is_opaque


class Bind(Protocol):
    """Encoded inputs, checked and with their defaults. `unread`: encoded names of those that are only specimens."""

    def __call__(self, given: bytes | None, unread: Collection[bytes] = (), /) -> bytes | None: ...


def bind_beside_references(bind: Bind, given: bytes | None) -> bytes | None:
    """`bind(given)`, where each field of `given` that cannot be read here is seen as a small value of its type.

    Raises what `bind` raises, ReferenceInvalid.
    """
    if given is None or not is_opaque(given):
        return bind(given)
    fields = fields_of(given)
    if fields is None:
        return bind(given)
    kept = {key: value for key, value in fields if is_opaque(value)}
    bound = bind(object_of([(key, blanked(value)) for key, value in fields]), kept)
    if bound is None:
        return object_of(fields)
    return object_of([(key, kept.get(key, value)) for key, value in fields_of(bound) or ()])
