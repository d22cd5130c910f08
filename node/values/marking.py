"""Marked inputs are sealed by whoever can read them: the node that takes a start, or a parent's runner."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from node.values.class_keys import digests_of, new_seed, sealer_of
from node.values.marked import Classes, Lock, joined
from node.values.policy_keys import keys_or_shared
from node.values.references import fields_of, object_of, text_of_element
from node.values.sealed import blanked, is_opaque
from node.values.sealing import Seals
from node.values.subjects import subjects_in
from workflow import codec
from workflow.messages import Marks, NewKey

MARKS_NEEDED: Final = "marks_needed"
"""Inputs were sealed by other marks than the workflow has: their sender, or the step, is to do it again."""
_MASK: Final = re.compile(r"\[([a-z][a-z0-9_, -]{0,400})\]")


def both(own: Marks | None, more: Marks | None) -> Marks | None:
    """What counts where there are two."""
    if own is None or more is None:
        return own or more
    return Marks(
        tuple(dict.fromkeys(own.subjects + more.subjects)),
        {
            name: joined(own.inputs.get(name, ()), more.inputs.get(name, ()))
            for name in own.inputs | more.inputs
        },
        {name: joined(own.steps.get(name, ()), more.steps.get(name, ())) for name in own.steps | more.steps},
        more.hosts | own.hosts,
    )


def classes_in(*marks: Marks | None) -> Classes:
    """All that inputs and steps have by any of these."""
    return joined(
        *[named for each in marks if each for named in (*each.inputs.values(), *each.steps.values())]
    )


def classes_of_input(marks: Marks, name: bytes) -> Classes:
    """By its encoded name."""
    own = marks.inputs.get(text_of_element(name) or "", ())
    return joined(own, marks.inputs["*"]) if "*" in marks.inputs else own


def marked_inputs(
    tenant_key: bytes, marks: Marks, row: bytes, inputs: bytes | None
) -> tuple[bytes | None, NewKey]:
    """(the inputs with the marked ones sealed, the new row that they are sealed under). Those name no payloads. Raises
    SubjectInvalid, ReferenceInvalid."""
    fields = (fields_of(inputs) if inputs is not None else None) or []
    key = mark_fields(tenant_key, marks, row, fields)
    return object_of(fields) if fields else inputs, key


def mark_fields(tenant_key: bytes, marks: Marks, row: bytes, fields: list[tuple[bytes, bytes]]) -> NewKey:
    """The same of encoded names and values, in place."""
    seed, said, of_all = new_seed(), " ".join(marks.subjects), marks.inputs.get("*")
    sealers: dict[Classes, Seals] = {}
    used: Classes = ()
    read = {}
    for place, (name, value) in enumerate(fields):
        text = text_of_element(name) or ""
        if said and (text in said or of_all is not None):
            read[text] = codec.decode(blanked(value) if is_opaque(value) else value)
        classes = marks.inputs.get(text, ()) if of_all is None else classes_of_input(marks, name)
        if not classes:
            continue
        if classes not in sealers:
            sealers[classes] = sealer_of(tenant_key, Lock(row, classes), seed)
            used = joined(used, classes) if used else classes
        fields[place] = name, sealers[classes].seal(value)
    subjects = digests_of(tenant_key, subjects_in(marks.subjects, {"inputs": read, "context": read}))
    return NewKey(row, seed, subjects, used)


def masked_input(marks: Marks, fields: Sequence[tuple[bytes, bytes]]) -> str:
    """The name of a marked input that is its own mask, as somebody has copied it from an answer; "": there is none."""
    for name, value in fields:
        if b"[" in value[:6] and is_mask(value, classes_of_input(marks, name)):
            return text_of_element(name) or ""
    return ""


def is_mask(value: bytes, classes: Classes) -> bool:
    """Is an encoded value what readers get in the place of one with any of these classes?"""
    found = _MASK.fullmatch(text_of_element(value[:500]) or "")
    return found is not None and not set(found[1].split(", ")).isdisjoint(classes)


def hidden_keys(
    keys: dict[str, str], inputs: bytes | None, marks: Marks, sealer: Seals, *, tenant: str, execution_id: str
) -> dict[str, str]:
    """Keys of policies by expression, with what stands for those that marked inputs go into. The others stay as they
    are: workflows without marks may share them."""
    fields: Sequence[tuple[bytes, bytes]] = (fields_of(inputs) if inputs is not None else None) or ()
    plain = object_of([(name, value) for name, value in fields if not classes_of_input(marks, name)])
    return {
        text: key if keys_or_shared([text], plain, tenant, execution_id) == [key] else sealer.mark("key", key)
        for text, key in keys.items()
    }
