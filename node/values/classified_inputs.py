"""Encrypts classified inputs, on the node that accepts a start or in the runner of a parent execution."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from node.language import codec
from node.language.messages import NewDataKey, WorkflowClassification
from node.values.class_keys import class_encryptor_for, hash_subjects, new_seed
from node.values.classified_format import DataClasses, KeyScope, merge_classes
from node.values.data_subjects import evaluate_subjects
from node.values.encrypted_format import blank_opaque_values, is_opaque
from node.values.encryption import Encryptor
from node.values.policy_keys import BUSINESS_KEY_PREFIX, compute_keys_or_shared
from node.values.references import fields_of, object_of, text_of_element

CLASSIFICATION_NEEDED: Final = "marks_needed"
"""The error code for inputs that were encrypted with a different classification than the workflow's.

The sender, or the parent's step, must encrypt them again.
"""
_MASK: Final = re.compile(r"\[([a-z][a-z0-9_, -]{0,400})\]")


def merge_classifications(
    own: WorkflowClassification | None, more: WorkflowClassification | None
) -> WorkflowClassification | None:
    """Return the union of two classifications. If both list a host, the entry in `own` wins."""
    if own is None or more is None:
        return own or more
    return WorkflowClassification(
        tuple(dict.fromkeys(own.subjects + more.subjects)),
        {
            name: merge_classes(own.inputs.get(name, ()), more.inputs.get(name, ()))
            for name in own.inputs | more.inputs
        },
        {
            name: merge_classes(own.steps.get(name, ()), more.steps.get(name, ()))
            for name in own.steps | more.steps
        },
        more.hosts | own.hosts,
    )


def classes_in(*classification: WorkflowClassification | None) -> DataClasses:
    """Return all data classes that the classifications assign to inputs and steps."""
    return merge_classes(
        *[named for each in classification if each for named in (*each.inputs.values(), *each.steps.values())]
    )


def classes_of_input(classification: WorkflowClassification, name: bytes) -> DataClasses:
    """Return the data classes of the input with this encoded name."""
    own = classification.inputs.get(text_of_element(name) or "", ())
    return merge_classes(own, classification.inputs["*"]) if "*" in classification.inputs else own


def encrypt_classified_inputs(
    tenant_key: bytes, classification: WorkflowClassification, row: bytes, inputs: bytes | None
) -> tuple[bytes | None, NewDataKey]:
    """Encrypt the classified inputs. Return all inputs and the new key row.

    The classified inputs must not refer to payloads. Raises SubjectInvalid or ReferenceInvalid.
    """
    fields = (fields_of(inputs) if inputs is not None else None) or []
    key = encrypt_classified_fields(tenant_key, classification, row, fields)
    return object_of(fields) if fields else inputs, key


def encrypt_classified_fields(
    tenant_key: bytes, classification: WorkflowClassification, row: bytes, fields: list[tuple[bytes, bytes]]
) -> NewDataKey:
    """Encrypt the classified ones of the encoded (name, value) pairs in place, and return the new key row."""
    seed, subject_expressions, wildcard_classes = (
        new_seed(),
        " ".join(classification.subjects),
        classification.inputs.get("*"),
    )
    encryptors: dict[DataClasses, Encryptor] = {}
    used: DataClasses = ()
    read = {}
    for index, (name, value) in enumerate(fields):
        text = text_of_element(name) or ""
        if subject_expressions and (text in subject_expressions or wildcard_classes is not None):
            read[text] = codec.decode(blank_opaque_values(value) if is_opaque(value) else value)
        classes = (
            classification.inputs.get(text, ())
            if wildcard_classes is None
            else classes_of_input(classification, name)
        )
        if not classes:
            continue
        if classes not in encryptors:
            encryptors[classes] = class_encryptor_for(tenant_key, KeyScope(row, classes), seed)
            used = merge_classes(used, classes) if used else classes
        fields[index] = name, encryptors[classes].encrypt(value)
    subjects = hash_subjects(
        tenant_key, evaluate_subjects(classification.subjects, {"inputs": read, "context": read})
    )
    return NewDataKey(row, seed, subjects, used)


def find_masked_input(classification: WorkflowClassification, fields: Sequence[tuple[bytes, bytes]]) -> str:
    """Return the name of a classified input whose value is its own mask, or "" if there is none.

    This happens when someone copies inputs from a masked response.
    """
    for name, value in fields:
        if b"[" in value[:6] and is_mask(value, classes_of_input(classification, name)):
            return text_of_element(name) or ""
    return ""


def is_mask(value: bytes, classes: DataClasses) -> bool:
    """Return whether an encoded value is the mask for any of these data classes."""
    found = _MASK.fullmatch(text_of_element(value[:500]) or "")
    return found is not None and not set(found[1].split(", ")).isdisjoint(classes)


def hash_classified_keys(
    keys: dict[str, str],
    inputs: bytes | None,
    classification: WorkflowClassification,
    encryptor: Encryptor,
    *,
    tenant: str,
    execution_id: str,
    is_classified: bool = True,
) -> dict[str, str]:
    """Return the policy keys by expression, hashing those that depend on classified inputs.

    The other keys are unchanged, because workflows without a classification may share them. If the workflow itself
    `is_classified`, its business key is always hashed, because a key that a caller supplies must have the same form.
    """
    fields: Sequence[tuple[bytes, bytes]] = (fields_of(inputs) if inputs is not None else None) or ()
    plain = object_of([(name, value) for name, value in fields if not classes_of_input(classification, name)])

    def is_hashed(text: str, key: str) -> bool:
        if text.startswith(BUSINESS_KEY_PREFIX) and (is_classified or not key):
            return bool(key)
        return compute_keys_or_shared([text], plain, tenant, execution_id) != [key]

    return {
        text: encryptor.hash_text("key", key) if is_hashed(text, key) else key for text, key in keys.items()
    }
