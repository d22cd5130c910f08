"""Rules for member sites: a member keeps its region, a witness stays a witness, and there are at most seven
regions.
"""

from __future__ import annotations

import msgspec
import pytest

from node.coordinator.run import commands as c
from node.identity.sites import NO_SITE, Site, site_of
from node.schema.feature_levels import LEVEL_0_24
from tests.transcripts import Transcribed, transcribed
from tests.unit.coordinator.cluster.test_members import HASH, answer, member, refusal, token, up
from tests.unit.coordinator.plans import Machine

EU, US, WITNESS = Site("eu"), Site("us"), Site("ap", is_witness=True)


def described(site: Site) -> dict[str, object]:
    return {"labels": site.labels(), "slots": 0 if site.is_witness else 4}


def joins(id: str, site: Site, hash: bytes = HASH) -> c.AdmitMember:
    return c.AdmitMember(hash, member(id, level=LEVEL_0_24, **described(site)))


def reports(id: str, site: Site = NO_SITE, **fields: object) -> c.MemberUp:
    return msgspec.structs.replace(up(id, **(described(site) | fields)), level=LEVEL_0_24)


def cluster(*sites: Site, level: int = LEVEL_0_24) -> Machine:
    """Return a machine with members n0, n1, … and a join token with one use left."""
    machine = Machine()
    machine.do(token(uses=len(sites) + 1), *(joins(f"n{at}", site) for at, site in enumerate(sites)))
    machine.do(c.RaiseLevel(level))
    return machine


def site_in(machine: Machine, id: str) -> Site:
    return site_of(machine.state.membership.members[id].labels)


@pytest.mark.parametrize(
    ("before", "now", "told"),
    [
        (EU, US, transcribed("eu", "us")),
        (EU, NO_SITE, transcribed("eu")),
        (WITNESS, Site("ap"), transcribed("--role")),
        (Site("ap"), WITNESS, transcribed("--role")),
        (NO_SITE, WITNESS, transcribed()),
    ],
)
def test_a_member_that_returns_with_a_different_site_is_rejected_with_a_remedy(
    before: Site, now: Site, told: Transcribed
):
    machine = cluster(before, EU)
    assert refusal(machine, reports("n0", now)) == "member_site"
    assert answer(machine, reports("n0", now)).message == told
    assert refusal(machine, joins("n0", now)) == "member_site", "nor by a repetition of its join"


def test_a_member_may_set_its_first_region_and_change_its_preferred_home_region():
    machine = cluster(NO_SITE, EU)
    machine.do(reports("n0", US), reports("n1", Site("eu", home="us")))
    assert (site_in(machine, "n0"), site_in(machine, "n1").home) == (US, "us")


def test_an_eighth_region_is_refused_at_a_join_without_spending_the_token_and_at_a_report():
    machine = cluster(NO_SITE, *(Site(f"r{number}") for number in range(7)))
    assert refusal(machine, joins("new", EU)) == refusal(machine, reports("n0", EU)) == "member_site"
    assert "regions_max=7): r0, r1, r2, r3, r4, r5, r6" in answer(machine, joins("new", EU)).message
    assert refusal(machine, joins("new", EU, hash=b"guessed")) == "token_unknown", "strangers learn no names"
    assert answer(machine, joins("new", Site("r3"))).id == "new"
    machine.do(c.RemoveMember("n1"), reports("n0", EU))
    assert site_in(machine, "n0") == EU


@pytest.mark.parametrize(
    "fields",
    [
        {"labels": {"=region": "EU\x1b[2J"}},
        {"labels": {"=region": ""}},
        {"labels": {"=region": "eu", "=home": "x" * 33}},
        {"labels": {"=home": "eu"}},
        {"labels": WITNESS.labels(), "slots": 1},
        {"labels": WITNESS.labels(), "slots": 0, "role": "worker"},
    ],
)
def test_site_labels_that_no_options_can_produce_are_rejected(fields: dict[str, object]):
    machine = cluster(NO_SITE, EU)
    assert refusal(machine, c.AdmitMember(HASH, member("new", level=LEVEL_0_24, **fields))) == "member_site"
    assert "\x1b" not in answer(machine, reports("n0", **fields)).message


def test_below_the_feature_level_site_labels_are_unchecked_and_bad_names_are_ignored():
    machine = cluster(EU, EU, level=1)
    machine.do(reports("n0", US), reports("n1", labels={"=region": "EU\x1b[2J"}))
    assert (site_in(machine, "n0"), site_in(machine, "n1")) == (US, NO_SITE)


def test_a_witness_that_is_the_only_member_may_become_a_voter_and_keeps_its_region():
    machine = cluster(WITNESS)
    assert refusal(machine, reports("n0", EU)) == "member_site"
    machine.do(reports("n0", Site("ap")))
    assert site_in(machine, "n0") == Site("ap")
