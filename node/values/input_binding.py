"""Declared inputs of which some are references or sealed: checked by type, without reading them."""

from __future__ import annotations

from collections.abc import Collection
from typing import Protocol

from node.values.encrypted_format import blank_opaque_values, is_opaque
from node.values.references import fields_of, object_of


class InputBinder(Protocol):
    """Encoded inputs, checked and with their defaults. `unread`: encoded names of those that are only specimens."""

    def __call__(self, given: bytes | None, unread: Collection[bytes] = (), /) -> bytes | None: ...


def bind_opaque_inputs(bind: InputBinder, given: bytes | None) -> bytes | None:
    """`bind(given)`, where each field of `given` that cannot be read here is seen as a small value of its type.

    Raises what `bind` raises, ReferenceInvalid.
    """
    if given is None or not is_opaque(given):
        return bind(given)
    fields = fields_of(given)
    if fields is None:
        return bind(given)
    opaque = {key: value for key, value in fields if is_opaque(value)}
    bound = bind(object_of([(key, blank_opaque_values(value)) for key, value in fields]), opaque)
    if bound is None:
        return object_of(fields)
    return object_of([(key, opaque.get(key, value)) for key, value in fields_of(bound) or ()])
