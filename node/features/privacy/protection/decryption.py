"""Decrypts the classified values of a task, and reports which key scopes they had.

The functions depend only on a value and the keys. The tasks of a loop can therefore share a result through
`computed_once`, and a task with other keys, such as one after an erasure, never receives it.
"""

from __future__ import annotations

from node.language.shared_values import shared_like
from node.values.class_keys import ClassKeys
from node.values.classified_format import KeyScope, may_contain_classified
from node.values.references import fields_of, object_of, text_of_element


def decrypt_classified(value: bytes, keys: ClassKeys) -> tuple[bytes, set[KeyScope]]:
    """Return the decrypted value and its key scopes. Raises `DataErased`, `DecryptionFailed` or `ReferenceInvalid`."""
    scopes: set[KeyScope] = set()
    return shared_like(value, keys.decrypt(value, seen=scopes)), scopes


def decrypt_classified_inputs(inputs: bytes, keys: ClassKeys) -> tuple[bytes, dict[str, set[KeyScope]]]:
    """Return the decrypted inputs of an execution, and the key scopes of each by name."""
    fields = fields_of(inputs)
    if not fields:  # The result of a `restart` step is encrypted as a whole if a person has supplied it.
        inputs, whole = decrypt_classified(inputs, keys)
        return inputs, {text_of_element(name) or "": whole for name, _ in fields_of(inputs) or ()}
    scopes: dict[str, set[KeyScope]] = {}
    for index, (name, value) in enumerate(fields):
        if may_contain_classified(value):
            fields[index] = (
                name,
                keys.decrypt(value, seen=scopes.setdefault(text_of_element(name) or "", set())),
            )
    return shared_like(inputs, object_of(fields)), scopes
