"""How a CA and gossip's keys are replaced without a node being cut off: the next step, and whom it waits for. Pure.

The steps are in node/coordinator/state/trust.py. Whoever leads looks at what the members have said of themselves, and
takes the next step when all that count are ready for it:

- of the CA every member counts, also one that is away: without the new CA it could not come back. Unless the operator
  is in a hurry: then only those that are up;
- of gossip's keys those that are up, and after `patience_over` nobody: who comes back with old keys only is given the
  new ones by any node, over mutual TLS;
- before a new CA signs, a majority of the voters has its key on disk, and every voter that is up. Witnesses get no
  key. In a hurry those that are up count for that majority: a region may be lost just then.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from typing import NamedTuple

from msgspec.structs import replace

from node.coordinator.state.cluster.trust import RotationRing, Trust


def trust_fingerprint(secret_or_certificate: bytes) -> bytes:
    """What a key or a certificate is called in reports and in the replicated state."""
    return hashlib.sha256(secret_or_certificate).digest()


class TrustReport(NamedTuple):
    """What a node said of itself last; names as `name_of` gives them."""

    authorities: tuple[bytes, ...] = ()  # CAs that it trusts
    issuer: bytes = b""  # the CA of its certificate
    gossip: tuple[bytes, ...] = ()  # keys that it accepts; it seals with the first
    held: tuple[bytes, ...] = ()  # CAs whose keys it has
    expires_at: float = 0.0  # its certificate


class MemberTrustState(NamedTuple):
    """One member, as the leader sees it now. `standing`: None when it has not told this leader."""

    id: str
    up: bool
    votes: bool
    report: TrustReport | None
    is_witness: bool = False


def next_step(trust: Trust, members: Sequence[MemberTrustState], *, patience_over: bool) -> Trust | None:
    """What should be so next; None: wait, or nothing is being replaced."""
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
    """Is it being replaced, or about to be?"""
    return bool(ring.next or ring.before or ring.again)


def without_gossip_key(trust: Trust, members: Sequence[MemberTrustState]) -> list[str]:
    """Members that are up and have not done what the present step of gossip's keys is for."""
    return [member.id for member in members if member.up and not _has_gossip_key(trust.gossip, member.report)]


def _has_gossip_key(ring: RotationRing, report: TrustReport | None) -> bool:
    if report is None:
        return False
    return ring.next in report.gossip if ring.next else report.gossip[:1] == (ring.now,)


def without_authority(trust: Trust, members: Sequence[MemberTrustState]) -> list[str]:
    """Members that the replacement of the CA waits for now; [] also when none is going on."""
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
    """One line for people: what is being replaced and who lacks it; "" when nothing is."""
    if not is_rotating(trust.authority):
        return "gossip's keys are being replaced" if is_rotating(trust.gossip) else ""
    away = {member.id for member in members if not member.up}
    lacking = [f"{id} (away)" if id in away else id for id in without_authority(trust, members)]
    what = "a certificate of the new CA" if trust.authority.before else "the new CA"
    text = "the cluster's CA is being replaced, both are trusted"
    if not lacking:
        return text
    text += f"; {', '.join(lacking[:5])}{f' and {len(lacking) - 5} more' if len(lacking) > 5 else ''} "
    text += f"{'lacks' if len(lacking) == 1 else 'lack'} {what}"
    if any(id in away for id in without_authority(trust, members)):
        text += ": start or remove who is away, or go on without with `thaiyyal-node cert rotate-ca --finish`"
    return text
