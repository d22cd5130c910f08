"""Tests that the CA and gossip keys rotate in phases, and that no phase locks out a node that finished the last."""

from __future__ import annotations

from msgspec.structs import replace

from node.cluster.pki.rotation import (
    MemberTrustState,
    TrustReport,
    explain,
    next_step,
    trust_fingerprint,
    without_authority,
)
from node.coordinator.state.cluster.trust import RotationRing, Trust
from tests.transcripts import transcribed

OLD, NEW = b"old CA", b"new CA"
K1, K2 = trust_fingerprint(b"k1"), trust_fingerprint(b"k2")
STEADY = Trust(5, RotationRing(OLD), RotationRing(K1))


def follows(trust: Trust, *, issuer: bytes = OLD) -> TrustReport:
    """Return the status of a node that has fully applied `trust`."""
    authorities = tuple(trust_fingerprint(each) for each in trust.authority.accepted())
    return TrustReport(authorities, trust_fingerprint(issuer), tuple(trust.gossip.accepted()), authorities)


def seen(id: str, standing: TrustReport | None, *, up: bool = True, votes: bool = True) -> MemberTrustState:
    return MemberTrustState(id, up, votes, standing)


def test_nothing_happens_without_a_rotation() -> None:
    assert next_step(STEADY, [seen("a", None)], patience_over=True) is None
    assert explain(STEADY, [seen("a", None)]) == ""


def test_a_ca_rotates_in_three_phases_that_each_wait_for_all_members() -> None:
    trust = replace(STEADY, authority=STEADY.authority.begin(NEW))
    behind, ready = follows(STEADY), follows(trust)
    assert next_step(trust, [seen("a", ready), seen("b", behind)], patience_over=False) is None
    signs = next_step(trust, [seen("a", ready), seen("b", ready)], patience_over=False)
    assert signs is not None
    assert (signs.revision, signs.authority) == (6, RotationRing(NEW, b"", OLD))
    both = [seen("a", follows(signs, issuer=NEW)), seen("b", follows(signs, issuer=OLD))]
    assert next_step(signs, both, patience_over=False) is None
    assert without_authority(signs, both) == ["b"]
    assert explain(signs, both) == transcribed("b")
    done = next_step(signs, [seen(id, follows(signs, issuer=NEW)) for id in "ab"], patience_over=False)
    assert done is not None
    assert done.authority == RotationRing(NEW)


def test_an_offline_member_blocks_the_new_ca_until_the_operator_forces_it() -> None:
    trust = replace(STEADY, authority=STEADY.authority.begin(NEW))
    members = [seen("a", follows(trust)), seen("b", follows(trust)), seen("w", None, up=False, votes=False)]
    assert next_step(trust, members, patience_over=True) is None
    assert explain(trust, members) == transcribed("w")
    assert "--finish" in explain(trust, members)
    hurried = replace(trust, hurry=True)
    step = next_step(hurried, members, patience_over=False)
    assert step is not None
    assert step.hurry
    last = next_step(
        step,
        [seen("a", follows(step, issuer=NEW)), seen("w", None, up=False, votes=False)],
        patience_over=False,
    )
    assert last is not None
    assert not last.hurry, "the next replacement waits for everybody again"


def test_a_new_ca_signs_only_when_its_key_would_survive_the_leader() -> None:
    trust = replace(STEADY, authority=STEADY.authority.begin(NEW), hurry=True)
    ready = follows(trust)
    without = ready._replace(held=(trust_fingerprint(OLD),))
    assert next_step(trust, [seen("a", ready), seen("b", without)], patience_over=False) is None
    away = [seen("a", ready), seen("b", None, up=False), seen("c", None, up=False)]
    assert next_step(trust, away, patience_over=False) is None, "one of three voters is no majority"
    assert without_authority(trust, away) == ["b", "c"]
    assert next_step(trust, [*away[:2], seen("c", ready)], patience_over=False) is not None


def test_gossip_key_rotation_waits_a_limited_time_for_live_members() -> None:
    trust = replace(STEADY, gossip=STEADY.gossip.begin(K2))
    slow = [seen("a", follows(trust)), seen("b", follows(STEADY)), seen("c", None, up=False)]
    assert next_step(trust, slow, patience_over=False) is None
    used = next_step(trust, slow, patience_over=True)
    assert used == next_step(trust, [slow[0], slow[2]], patience_over=False)
    assert used is not None
    assert used.gossip == RotationRing(K2, b"", K1)
    assert next_step(used, [seen("a", follows(trust))], patience_over=False) is None, (
        "it seals with the old one"
    )
    gone = next_step(used, [seen("a", follows(used))], patience_over=False)
    assert gone is not None
    assert gone.gossip == RotationRing(K2)


def test_a_key_known_to_a_node_revoked_during_the_rotation_is_rotated_again() -> None:
    ring = replace(RotationRing(K2, b"", K1), again=True)
    assert ring.finish().again
    assert not ring.finish().begin(trust_fingerprint(b"k3")).again


def test_a_witness_needs_no_ca_key_and_counts_in_a_forced_rotation_with_a_region_lost() -> None:
    trust = replace(STEADY, authority=STEADY.authority.begin(NEW))
    ready, keyless = follows(trust), follows(trust)._replace(held=())
    witness = seen("w", keyless)._replace(is_witness=True)
    assert without_authority(trust, [*(seen(id, ready) for id in "abcd"), witness]) == []
    two_away = [seen("a", ready), seen("b", ready), *(seen(id, keyless, up=False) for id in "cd")]
    assert without_authority(trust, [*two_away, witness]) == ["c", "d"]
    hurry = replace(trust, hurry=True)
    assert without_authority(hurry, [*two_away, witness]) == []
    assert without_authority(hurry, [*two_away, witness._replace(up=False)]) == ["c", "d"]
