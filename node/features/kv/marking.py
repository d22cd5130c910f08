"""A value with a `class` or a `subject` is sealed by the node that takes it, under a row of keys of its own."""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import Meta

from node.api.ids import new_execution_id
from node.api.problems import invalid_value
from node.api.server import Call
from node.errors import Conflict
from node.features.kv.state import MARKS_LEVEL
from node.values.class_keys import ClassKeys, ClassSealer, digests_of, new_seed
from node.values.marked import Classes, Lock, joined
from node.values.subjects import SubjectInvalid, normal_form, subjects_max
from workflow.messages import NewKey

NONE: Final = "none"
_Class = Annotated[str, Meta(pattern=r"^[a-z][a-z0-9_-]{0,31}$(?!\n)")]
ClassNames = _Class | Annotated[list[_Class], Meta(min_length=1, max_length=8)] | None
Subjects = str | int | Annotated[list[str | int], Meta(max_length=subjects_max)] | None
_TELLING: Final = (b"m", b"a")  # mail addresses and accounts; a customer's number makes a good key


def classes_of(said: ClassNames, subjects: Subjects) -> Classes:
    """What is about somebody is personal, unless it says otherwise. Raises ApiError."""
    classes = joined([said] if isinstance(said, str) else said or ())
    if NONE not in classes:
        return classes or (("personal",) if _listed(subjects) else ())
    if len(classes) > 1 or _listed(subjects):
        raise invalid_value("class", "`none` goes with no other class, and with no subject")
    return ()


async def new_row(call: Call, classes: Classes, subjects: Subjects) -> tuple[NewKey, ClassSealer]:
    """For the value that a call puts. Raises ApiError, Conflict, and RequestInvalid without a master key."""
    if call.node.level() < MARKS_LEVEL:
        raise Conflict(
            f"`class` and `subject` need feature level {MARKS_LEVEL} of the cluster: upgrade all nodes first"
        )
    tenant_key = await call.node.opening.class_key(call.caller.tenant)
    try:
        digests = digests_of(tenant_key, _listed(subjects))
    except SubjectInvalid as error:
        raise invalid_value("subject", str(error)) from None
    key = call.parameters["key"].lower().replace(" ", "")
    if any(kind in _TELLING and name in key for kind, name in map(normal_form, _listed(subjects))):
        raise invalid_value(
            "subject", "is in the key, which stays readable after an erasure: take another key"
        )
    row = NewKey(bytes.fromhex(new_execution_id()), new_seed(), digests, classes)
    return row, ClassKeys(tenant_key, seeds={row.id: row.seed}).sealer(Lock(row.id, classes))


def _listed(subjects: Subjects) -> list[str]:
    return [
        str(each) for each in (subjects if isinstance(subjects, list) else [subjects]) if each is not None
    ]
