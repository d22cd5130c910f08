"""Replaces the data subject in a request with its digest, so that the identifier is never stored.

The request's other texts must not contain the identifier. A change request that waits for approval stores the subject's
**fingerprint** instead.
"""

from __future__ import annotations

import re
import unicodedata
from typing import Final, cast

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from node.api.call import Call
from node.api.responses.problems import invalid_value
from node.authorization.caller import DRY_RUN
from node.authorization.evaluator import TENANT
from node.values.class_keys import hash_subjects
from node.values.data_subjects import SubjectInvalid, normalize_subject

_FINGERPRINT: Final = "fingerprint:"


async def authorize_assuming_approval(call: Call) -> None:
    """Raise Forbidden unless the caller may make this call, given any four-eyes approval that it needs."""
    caller = replace(call.caller, agreed=(DRY_RUN,))
    await Call(call.request, call.route, call.parameters, call.server, caller).check(
        call.route.permission, TENANT
    )


async def require_approval(call: Call, fields: Struct, subject: bytes = b"") -> None:
    """Raise `AgreementNeeded` if the call needs approval. It is then stored without the subject's identifier."""
    if subject:
        call.request.taken = msgspec.json.encode(replace(fields, subject=subject_fingerprint(subject)))
    await call.check(call.route.permission, TENANT)


def subject_fingerprint(subject: bytes) -> str:
    """Return the fingerprint of a digest. An approver compares it with that of a dry run to identify the person."""
    return _FINGERPRINT + subject.hex()


async def hash_request_subject(call: Call, subject: str, **stored_texts: str) -> bytes:
    """Return the digest of a data subject, after checking that no stored text mentions the subject.

    `stored_texts` has the request's texts that will be stored, by field. Raises ApiError or Conflict, or RequestInvalid
    if there is no master key.
    """
    if call.caller.change_request:
        return bytes.fromhex(subject.removeprefix(_FINGERPRINT))
    try:
        for field, text in stored_texts.items():
            if mentions_subject(subject, text):
                # a rejected call is audited with its parameters
                cast(dict[str, str], call.parameters).pop(field, "")
                raise invalid_value(
                    field, "is stored, so it must not identify the person; use a date or a case number"
                )
    except SubjectInvalid as error:
        raise invalid_value("subject", str(error)) from None
    return hash_subjects(await call.node.vault.ready_class_key(call.caller.tenant), [subject])


def mentions_subject(subject: str, text: str) -> bool:
    """Return whether the text contains the subject as a whole word, ignoring case and spacing.

    Raises SubjectInvalid.
    """
    letters = r"\s*".join(map(re.escape, normalize_subject(subject)[1].replace(" ", "")))
    plain = unicodedata.normalize("NFKC", text).lower()
    return re.search(rf"(?<![a-z0-9]){letters}(?![a-z0-9])", plain) is not None
