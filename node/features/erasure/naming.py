"""The name in a request becomes a digest here, and gets no further: not into the texts beside it, and not into a call
that is kept until others have agreed. That one has the subject's **fingerprint** in its place."""

from __future__ import annotations

import re
import unicodedata
from typing import Final, cast

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from node.api.problems import invalid_value
from node.api.server import Call
from node.caller import DRY_RUN
from node.errors import Conflict
from node.features.erasure.state import LEVEL
from node.rights.judge import TENANT
from node.values.class_keys import digests_of
from node.values.subjects import SubjectInvalid, normal_form

_FINGERPRINT: Final = "fingerprint:"


async def check_but_for_agreement(call: Call) -> None:
    """Might the caller do this, if others agree? Raises Forbidden."""
    caller = replace(call.caller, agreed=(DRY_RUN,))
    await Call(call.request, call.route, call.parameters, call.server, caller).check(
        call.route.permission, TENANT
    )


async def check_agreed(call: Call, fields: Struct, subject: bytes = b"") -> None:
    """Raises AgreementNeeded; the call is then kept without the name."""
    if subject:
        call.request.taken = msgspec.json.encode(replace(fields, subject=fingerprint_of(subject)))
    await call.check(call.route.permission, TENANT)


def fingerprint_of(subject: bytes) -> str:
    """By it whoever agrees sees that a call is about the person whose dry run shows the same."""
    return _FINGERPRINT + subject.hex()


async def digest_of(call: Call, subject: str, **kept: str) -> bytes:
    """`kept`: texts of the request that are stored, by field. Raises ApiError, Conflict, and RequestInvalid without a
    master key."""
    if call.caller.carries:
        return bytes.fromhex(subject.removeprefix(_FINGERPRINT))
    try:
        for field, text in kept.items():
            if is_named(subject, text):
                cast(dict[str, str], call.parameters).pop(field, "")  # a refusal is recorded with these
                raise invalid_value(
                    field, "is kept, so it must not name the person; give a date or a case number"
                )
    except SubjectInvalid as error:
        raise invalid_value("subject", str(error)) from None
    if call.node.level() < LEVEL:
        raise Conflict(f"this needs feature level {LEVEL} of the cluster: upgrade all nodes first")
    return digests_of(await call.node.vault.ready_class_key(call.caller.tenant), [subject])


def is_named(subject: str, text: str) -> bool:
    """Is the subject in the text, in any case and spacing, and not within a longer word? Raises SubjectInvalid."""
    letters = r"\s*".join(map(re.escape, normal_form(subject)[1].replace(" ", "")))
    plain = unicodedata.normalize("NFKC", text).lower()
    return re.search(rf"(?<![a-z0-9]){letters}(?![a-z0-9])", plain) is not None
