"""The receipt of an erasure: `{"receipt": {…}, "seal": {…}}`. It has neither the name nor the reason that was typed.

The seal is that of the audit log's exports (node/identity/seals.py), for the chain `erasure`. Its hash is the SHA-256
of `receipt` as JSON in UTF-8 with sorted keys and no spaces, so the document may be laid out anew.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from hashlib import sha256
from typing import Any, Final

import msgspec
from cryptography import x509
from msgspec import Struct

from node.api.render import time_text
from node.features.erasure.rows import Erasure, ErasureKey, Scrub, Tally, hosts_max
from node.identity.seals import Seal, SealInvalid, Signer, check_seal

CHAIN: Final = "erasure"


class Signed(Struct, frozen=True, forbid_unknown_fields=True):
    """The document."""

    receipt: dict[str, Any]
    seal: Seal


def receipt_of(
    key: ErasureKey, erasure: Erasure, scrub: Scrub, members: Sequence[str], now: float
) -> dict[str, Any]:
    """Of one whose scrub all `members` with a replica have confirmed."""
    scrubbed = {id: at for id, (number, at) in sorted(scrub.confirmed.items()) if number >= erasure.scrub}
    return {
        "id": f"er-{key[1]}",
        "tenant": key[0],
        "by": erasure.by,
        "asked_at": time_text(erasure.at),
        "erased_at": time_text(erasure.erased_at),
        "done_at": time_text(now),
        "erased": tally_object(erasure.gone),
        "terminated": erasure.terminated,
        "voters": [{"id": id, "scrubbed_at": time_text(at)} for id, at in scrubbed.items() if at],
        "removed": [id for id in erasure.nodes if id not in members and id not in scrubbed],
        "restored": erasure.was_restored,
    }


def tally_object(tally: Tally) -> dict[str, Any]:
    """As receipts and the API have it."""
    return {
        "executions": tally.executions,
        "items": tally.items,
        "values": tally.values,
        "shared": tally.shared,
        "classes": list(tally.classes),
        "hosts": list(tally.hosts[:hosts_max]),
        "more_hosts": len(tally.hosts) > hosts_max,
    }


def summary_of(tally: Tally) -> str:
    """For a line of the audit log."""
    return f"executions: {tally.executions}, items: {tally.items}, kept values: {tally.values}"


def signed(receipt: dict[str, Any], number: int, signer: Signer, *, wall: float) -> str:
    """The document, as JSON."""
    return msgspec.json.encode(
        Signed(receipt, signer.seal(CHAIN, number, _hash(receipt), wall=wall))
    ).decode()


def verified(document: bytes, authorities: Sequence[x509.Certificate]) -> Signed:
    """What a node of a cluster with one of these CA certificates has signed. Raises SealInvalid."""
    try:
        found = msgspec.json.decode(document, type=Signed)
        json.loads(document, object_pairs_hook=_check_once)
        check_seal(found.seal, authorities)
    except (msgspec.MsgspecError, ValueError, OverflowError, OSError, RecursionError) as error:
        raise SealInvalid(f"it is no receipt: {error}") from None
    if found.seal.head.chain != CHAIN or found.seal.head.hash != _hash(found.receipt).hex():
        raise SealInvalid("it was changed after it was signed")
    return found


def _check_once(fields: list[tuple[str, object]]) -> None:
    """Of two fields with one name the last would be checked, and the first be read."""
    if len(dict(fields)) < len(fields):
        raise SealInvalid("it was changed after it was signed: a field is there twice")


def _hash(receipt: dict[str, Any]) -> bytes:
    return sha256(msgspec.json.encode(receipt, order="sorted")).digest()
