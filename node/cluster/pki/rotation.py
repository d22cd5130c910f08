"""Pure rules for rotating the CA and the gossip keys without disconnecting any node.

node/coordinator/state/cluster/trust.py defines the steps. The leader takes the next step when the members' reports show
that they are ready:

- A CA rotation waits for every member, because an absent one could not return without the new CA. If the operator
  forces it (`hurry`), it waits only for live members.
- A gossip key rotation waits for live members, and for none after `patience_over`. A node that returns with old keys
  gets the new ones from any peer over mutual TLS.
- Before a new CA signs, every live voter and a majority of all voters must have its key on disk. Witnesses get no key.
  With `hurry`, live witnesses count towards the majority, because a region may be down.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from typing import NamedTuple

from msgspec.structs import replace

from node.coordinator.state.cluster.trust import RotationRing, Trust


def trust_fingerprint(secret_or_certificate: bytes) -> bytes:
    """Return the SHA-256 that identifies a key or certificate in reports and in the replicated state."""
    return hashlib.sha256(secret_or_certificate).digest()


class TrustReport(NamedTuple):
    """A node's latest report of its trust data. Keys and CAs are given by `trust_fingerprint`."""

    authorities: tuple[bytes, ...] = ()  # CAs that it trusts
    issuer: bytes = b""  # the CA of its certificate
    gossip: tuple[bytes, ...] = ()  # keys that it accepts; it encrypts with the first
    held: tuple[bytes, ...] = ()  # CAs whose keys it has
    expires_at: float = 0.0  # expiry of its certificate


class MemberTrustState(NamedTuple):
    """One member as the leader sees it. `report` is None if it has not reported to this leader."""

    id: str
    up: bool
    votes: bool
    report: TrustReport | None
    is_witness: bool = False


def next_step(trust: Trust, members: Sequence[MemberTrustState], *, patience_over: bool) -> Trust | None:
    """Return the next trust state, or None if no rotation is running or ready to advance."""
    gossip, authority = trust.gossip, trust.authority
    if (gossip.next or gossip.before) and (patience_over or not without_gossip_key(trust, members)):
        gossip = gossip.switch() if gossip.next else gossip.finish()
    if (authority.next or authority.before) and not without_authority(trust, members):
        authority = authority.switch() if authority.next else authority.finish()
    if (gossip, authority) == (trust.gossip, trust.authority):
        return None
    hurry = trust.hurry and bool(authority.next or authority.before or authority.again)
    return replace(trust, revision=trust.revision + 1, gossip=gossip, authority=authority, hurry=hurry)


def is_rotating(ring: RotationRing) -> bool:
    """Return whether a rotation is running or pending."""
    return bool(ring.next or ring.before or ring.again)


def without_gossip_key(trust: Trust, members: Sequence[MemberTrustState]) -> list[str]:
    """Return the live members that have not completed the current step of the gossip key rotation."""
    return [member.id for member in members if member.up and not _has_gossip_key(trust.gossip, member.report)]


def _has_gossip_key(ring: RotationRing, report: TrustReport | None) -> bool:
    if report is None:
        return False
    return ring.next in report.gossip if ring.next else report.gossip[:1] == (ring.now,)


def without_authority(trust: Trust, members: Sequence[MemberTrustState]) -> list[str]:
    """Return the members that the CA rotation is waiting for, or [] if none is running."""
    ring = trust.authority
    if not ring.next and not ring.before:
        return []
    wanted = trust_fingerprint(ring.next or ring.now)
    lacking = [
        member.id
        for member in members
        if (member.up or not trust.hurry) and not _has_authority(ring, wanted, member.report)
    ]
    if not ring.next:
        return lacking
    voters = [member for member in members if member.votes and not member.is_witness]
    witnesses = [member for member in members if member.votes and member.is_witness and trust.hurry]
    holders = [member.id for member in voters if member.report is not None and wanted in member.report.held]
    unready = [member.id for member in voters if member.up and member.id not in holders]
    agreeing = len(holders) + sum(member.up for member in witnesses)
    if not unready and agreeing <= (len(voters) + len(witnesses)) // 2:
        unready = [member.id for member in voters if member.id not in holders]
    return sorted({*lacking, *unready})


def _has_authority(ring: RotationRing, wanted: bytes, report: TrustReport | None) -> bool:
    if report is None:
        return False
    return wanted in report.authorities if ring.next else report.issuer == wanted


def explain(trust: Trust, members: Sequence[MemberTrustState]) -> str:
    """Describe in one line the running rotation and the members that block it, or return ""."""
    if not is_rotating(trust.authority):
        return "the gossip keys are being rotated" if is_rotating(trust.gossip) else ""
    away = {member.id for member in members if not member.up}
    lacking = [f"{id} (away)" if id in away else id for id in without_authority(trust, members)]
    what = "a certificate from the new CA" if trust.authority.before else "the new CA"
    text = "the cluster's CA is being rotated, and both CAs are trusted"
    if not lacking:
        return text
    text += f"; {', '.join(lacking[:5])}{f' and {len(lacking) - 5} more' if len(lacking) > 5 else ''} "
    text += f"{'lacks' if len(lacking) == 1 else 'lack'} {what}"
    if any(id in away for id in without_authority(trust, members)):
        text += (
            ": start or remove the nodes that are down, or continue without them with `thaiyyal-node cluster "
            "certificates rotate-ca --finish`"
        )
    return text
