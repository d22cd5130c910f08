"""Encrypts a value that has a `class` or `subject` under its own key row, on the node that receives it."""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import Meta

from node.api.call import Call
from node.api.ids import new_execution_id
from node.api.responses.problems import invalid_value
from node.language.messages import NewDataKey
from node.values.class_keys import ClassEncryptor, ClassKeys, hash_subjects, new_seed
from node.values.classified_format import DataClasses, KeyScope, merge_classes
from node.values.data_subjects import SubjectInvalid, normalize_subject, subjects_max

NONE: Final = "none"
_Class = Annotated[str, Meta(pattern=r"^[a-z][a-z0-9_-]{0,31}$(?!\n)")]
ClassNames = _Class | Annotated[list[_Class], Meta(min_length=1, max_length=8)] | None
SubjectNames = str | int | Annotated[list[str | int], Meta(max_length=subjects_max)] | None
# email addresses and bank accounts; a customer number is fine in a key
_IDENTIFYING_KINDS: Final = (b"m", b"a")


def classes_of(names: ClassNames, subjects: SubjectNames) -> DataClasses:
    """Return the data classes of a value. With a subject, the default is `personal`. Raises ApiError."""
    classes = merge_classes([names] if isinstance(names, str) else names or ())
    if NONE not in classes:
        return classes or (("personal",) if _subject_list(subjects) else ())
    if len(classes) > 1 or _subject_list(subjects):
        raise invalid_value("class", "`none` cannot be combined with another class or with a subject")
    return ()


async def new_key_row(
    call: Call, classes: DataClasses, subjects: SubjectNames
) -> tuple[NewDataKey, ClassEncryptor]:
    """Return a new key row and its encryptor, for the value that a call stores.

    Raises ApiError, or RequestInvalid if there is no master key.
    """
    tenant_key = await call.node.opening.class_key(call.caller.tenant)
    try:
        digests = hash_subjects(tenant_key, _subject_list(subjects))
    except SubjectInvalid as error:
        raise invalid_value("subject", str(error)) from None
    key = call.parameters["key"].lower().replace(" ", "")
    if any(
        kind in _IDENTIFYING_KINDS and name in key
        for kind, name in map(normalize_subject, _subject_list(subjects))
    ):
        raise invalid_value(
            "subject", "appears in the key, which remains readable after an erasure: use another key"
        )
    row = NewDataKey(bytes.fromhex(new_execution_id()), new_seed(), digests, classes)
    return row, ClassKeys(tenant_key, seeds={row.id: row.seed}).encryptor(KeyScope(row.id, classes))


def _subject_list(subjects: SubjectNames) -> list[str]:
    return [
        str(each) for each in (subjects if isinstance(subjects, list) else [subjects]) if each is not None
    ]
