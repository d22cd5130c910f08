"""Type-checks declared inputs that are payload references or encrypted, without reading their values."""

from __future__ import annotations

from collections.abc import Collection
from typing import Protocol

from node.values.credentials import Credentials, may_have_credentials
from node.values.encrypted_format import blank_opaque_values, is_opaque
from node.values.references import fields_of, object_of


class InputBinder(Protocol):
    """Validates encoded inputs and returns them with their defaults applied.

    `unread` has the encoded names of the inputs whose values are only placeholders of the right type. `is_stored`
    means that an execution already has these inputs, so their names are not checked for misspellings.
    """

    def __call__(
        self, given: bytes | None, unread: Collection[bytes] = (), is_stored: bool = False, /
    ) -> bytes | None: ...


def bind_opaque_inputs(bind: InputBinder, given: bytes | None, *, is_stored: bool = False) -> bytes | None:
    """Call `bind(given)` with a placeholder of the same type for each referenced or encrypted value.

    The result has the original values again. Raises ReferenceInvalid, and any error that `bind` raises.
    """
    bound = _bind(bind, given, is_stored)
    if given is None or bound is None or bound is given or not may_have_credentials(given):
        return bound
    return Credentials((), [given]).marked(
        bound
    )  # Binding encodes the values again, which removes their marks.


def _bind(bind: InputBinder, given: bytes | None, is_stored: bool) -> bytes | None:
    if given is None or not is_opaque(given) or (fields := fields_of(given)) is None:
        return bind(given, (), is_stored)
    opaque = {key: value for key, value in fields if is_opaque(value)}
    blanked = object_of([(key, blank_opaque_values(value)) for key, value in fields])
    bound = bind(blanked, opaque, is_stored)
    if bound is None or bound == blanked:
        return object_of(fields)
    return object_of([(key, opaque.get(key, value)) for key, value in fields_of(bound) or ()])
