"""The name in a request becomes a digest here, and gets no further: not into the texts beside it, and not into a call
that is kept until others have agreed. That one has the subject's **fingerprint** in its place."""

from __future__ import annotations

import re
import unicodedata
from typing import Final, cast

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from node.api.responses.problems import invalid_value
from node.api.server import Call
from node.authorization.evaluator import TENANT
from node.caller import DRY_RUN
from node.errors import Conflict
from node.features.privacy.erasure.state import FEATURE_LEVEL
from node.values.class_keys import hash_subjects
from node.values.data_subjects import SubjectInvalid, normalize_subject

_FINGERPRINT: Final = "fingerprint:"


async def authorize_assuming_approval(call: Call) -> None:
    """Might the caller do this, if others agree? Raises Forbidden."""
    caller = replace(call.caller, agreed=(DRY_RUN,))
    await Call(call.request, call.route, call.parameters, call.server, caller).check(
        call.route.permission, TENANT
    )


async def require_approval(call: Call, fields: Struct, subject: bytes = b"") -> None:
    """Raises AgreementNeeded; the call is then kept without the name."""
    if subject:
        call.request.taken = msgspec.json.encode(replace(fields, subject=subject_fingerprint(subject)))
    await call.check(call.route.permission, TENANT)


def subject_fingerprint(subject: bytes) -> str:
    """By it whoever agrees sees that a call is about the person whose dry run shows the same."""
    return _FINGERPRINT + subject.hex()


async def hash_request_subject(call: Call, subject: str, **stored_texts: str) -> bytes:
    """`kept`: texts of the request that are stored, by field. Raises ApiError, Conflict, and RequestInvalid without a
    master key."""
    if call.caller.carries:
        return bytes.fromhex(subject.removeprefix(_FINGERPRINT))
    try:
        for field, text in stored_texts.items():
            if mentions_subject(subject, text):
                cast(dict[str, str], call.parameters).pop(field, "")  # a refusal is recorded with these
                raise invalid_value(
                    field, "is kept, so it must not name the person; give a date or a case number"
                )
    except SubjectInvalid as error:
        raise invalid_value("subject", str(error)) from None
    if call.node.level() < FEATURE_LEVEL:
        raise Conflict(f"this needs feature level {FEATURE_LEVEL} of the cluster: upgrade all nodes first")
    return hash_subjects(await call.node.vault.ready_class_key(call.caller.tenant), [subject])


def mentions_subject(subject: str, text: str) -> bool:
    """Is the subject in the text, in any case and spacing, and not within a longer word? Raises SubjectInvalid."""
    letters = r"\s*".join(map(re.escape, normalize_subject(subject)[1].replace(" ", "")))
    plain = unicodedata.normalize("NFKC", text).lower()
    return re.search(rf"(?<![a-z0-9]){letters}(?![a-z0-9])", plain) is not None
