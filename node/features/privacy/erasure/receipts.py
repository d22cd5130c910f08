"""Signed erasure receipts: `{"receipt": {…}, "seal": {…}}`. They contain neither the subject nor the reason.

The signature has the same format as that of audit log exports (node/identity/chain_signatures.py), with the chain
`erasure`. It covers the SHA-256 of `receipt` as UTF-8 JSON with sorted keys and no spaces, so the document can be
reformatted.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from hashlib import sha256
from typing import Any, Final

import msgspec
from cryptography import x509
from msgspec import Struct

from node.api.responses.render import time_text
from node.features.privacy.erasure.responses import CountsView
from node.features.privacy.erasure.rows import Erasure, ErasureCounts, ErasureKey, ScrubState, hosts_max
from node.identity.chain_signatures import ChainSigner, SignedHead, SignedHeadInvalid, verify_signed_head

CHAIN: Final = "erasure"


class SignedErasureReceipt(Struct, frozen=True, forbid_unknown_fields=True):
    """A receipt with its signature."""

    receipt: dict[str, Any]
    seal: SignedHead


def build_receipt(
    key: ErasureKey, erasure: Erasure, scrub: ScrubState, members: Sequence[str], now: float
) -> dict[str, Any]:
    """Build the receipt of an erasure whose scrub all `members` with a replica have confirmed."""
    scrubbed = {id: at for id, (number, at) in sorted(scrub.confirmed.items()) if number >= erasure.scrub}
    return {
        "id": f"er-{key[1]}",
        "tenant": key[0],
        "by": erasure.by,
        "asked_at": time_text(erasure.at),
        "erased_at": time_text(erasure.erased_at),
        "done_at": time_text(now),
        "erased": counts_object(erasure.gone),
        "terminated": erasure.terminated,
        "voters": [{"id": id, "scrubbed_at": time_text(at)} for id, at in scrubbed.items() if at],
        "removed": [id for id in erasure.nodes if id not in members and id not in scrubbed],
        "restored": erasure.was_restored,
    }


def counts_object(counts: ErasureCounts) -> CountsView:
    """Return the counts as receipts and the API show them."""
    return {
        "executions": counts.executions,
        "items": counts.items,
        "values": counts.values,
        "shared": counts.shared,
        "classes": list(counts.classes),
        "hosts": list(counts.hosts[:hosts_max]),
        "more_hosts": len(counts.hosts) > hosts_max,
    }


def summary_of(counts: ErasureCounts) -> str:
    """Return a one-line summary of the counts for the audit log."""
    return f"executions: {counts.executions}, items: {counts.items}, kept values: {counts.values}"


def sign_receipt(receipt: dict[str, Any], number: int, signer: ChainSigner, *, wall: float) -> str:
    """Sign a receipt, and return the document as JSON."""
    return msgspec.json.encode(
        SignedErasureReceipt(receipt, signer.sign(CHAIN, number, _hash(receipt), wall=wall))
    ).decode()


def verify_receipt(document: bytes, authorities: Sequence[x509.Certificate]) -> SignedErasureReceipt:
    """Verify that a node certified by one of these CAs signed the receipt, and return it. Raises
    `SignedHeadInvalid`.
    """
    try:
        found = msgspec.json.decode(document, type=SignedErasureReceipt)
        json.loads(document, object_pairs_hook=_reject_duplicate_fields)
        verify_signed_head(found.seal, authorities)
    except (msgspec.MsgspecError, ValueError, OverflowError, OSError, RecursionError) as error:
        raise SignedHeadInvalid(f"it is not a receipt: {error}") from None
    if found.seal.head.chain != CHAIN or found.seal.head.hash != _hash(found.receipt).hex():
        raise SignedHeadInvalid("it was changed after it was signed")
    return found


def _reject_duplicate_fields(fields: list[tuple[str, object]]) -> None:
    """Reject duplicate JSON keys. The last value would be verified, while a person would read the first."""
    if len(dict(fields)) < len(fields):
        raise SignedHeadInvalid("it was changed after it was signed: a field appears twice")


def _hash(receipt: dict[str, Any]) -> bytes:
    return sha256(msgspec.json.encode(receipt, order="sorted")).digest()
