"""Tests signing key rotation, the keys in the replicated state, and the SPIFFE IDs of steps."""

from __future__ import annotations

import itertools

import pytest
from msgspec.structs import replace
from spiffe import SpiffeId

from node.authorization.step_evaluator import StepPrincipal
from node.cluster.workload_identity_settings import NameSettings
from node.coordinator.run import commands as c
from node.coordinator.state.effects import CommandRefused
from node.errors import RequestInvalid
from node.features.access.workload_identity.rotation import (
    RETIRED_KEYS_MAX,
    needs_new_key,
    next_step,
    with_key,
)
from node.features.access.workload_identity.spiffe_ids import common_name, spiffe_id
from node.features.access.workload_identity.state import (
    SetWorkloadIssuerState,
    WorkloadIssuerState,
    WorkloadPublicKey,
    get_issuer_state,
)
from node.features.backup.state import PauseAfterRestore
from tests.transcripts import transcribed
from tests.unit.coordinator.plans import Machine

TIMES = NameSettings(life_s=300, notice_s=2400, key_life_s=6000)
LONG_UP = 1e9


def key(id: str, since: float = 0.0) -> WorkloadPublicKey:
    return WorkloadPublicKey(id, b"", "", TIMES.life_s, since)


def simulate_rotation(times: NameSettings, seconds: int, every: int) -> list[tuple[int, WorkloadIssuerState]]:
    """Return the key state over time under a leader that checks it every `every` seconds."""
    names, seen = WorkloadIssuerState(), []
    for now in range(0, seconds, every):
        names = next_step(names, now, times, uptime_s=LONG_UP) or names
        if needs_new_key(names, now, times, is_needed=True):
            names = with_key(names, key(f"made at {now}"), now)
        seen.append((now, names))
    return seen


@pytest.mark.parametrize("times", [TIMES, NameSettings(notice_s=20, key_life_s=20)])
def test_a_key_is_published_from_its_notice_to_the_end_of_its_last_token(times):
    seen = simulate_rotation(times, 20_000, 20)
    published = {now: {each.id for each in names.published()} for now, names in seen}
    for now, names in seen[:-20]:
        span = range(max(now - int(times.notice_s), 0), now + int(times.life_s) + 1, 20)
        assert all(names.now.id in published[moment] for moment in span), now
    assert len({names.now.id for _, names in seen}) > 3
    assert max(map(len, published.values())) <= RETIRED_KEYS_MAX + 2
    assert "made at 0" not in published[seen[-1][0]]


def test_keys_are_created_only_on_demand_and_a_lifetime_of_zero_disables_rotation():
    assert not needs_new_key(WorkloadIssuerState(), 1e9, TIMES, is_needed=False)
    names, for_ever = WorkloadIssuerState(now=key("a")), NameSettings(key_life_s=0)
    assert not needs_new_key(names, 1e9, for_ever, is_needed=True)
    assert needs_new_key(replace(names, is_new_wanted=True), 1, for_ever, is_needed=False)


def test_a_key_is_not_activated_right_after_a_cluster_restart():
    names = WorkloadIssuerState(now=key("a"), next=key("b"))
    assert next_step(names, 1e6, TIMES, uptime_s=5) is None
    assert next_step(names, 1e6, TIMES, uptime_s=100).now.id == "b"


@pytest.mark.parametrize(("lost", "signs", "old"), [("a", "b", ["a"]), ("b", "a", []), ("ab", None, ["a"])])
def test_a_key_that_no_voter_has_is_replaced_and_its_tokens_stay_good(lost, signs, old):
    found = next_step(
        WorkloadIssuerState(now=key("a"), next=key("b")), 10, TIMES, uptime_s=LONG_UP, lost=list(lost)
    )
    assert (found.now and found.now.id, found.next, [each.id for each in found.before]) == (signs, None, old)
    assert needs_new_key(found, 10, TIMES, is_needed=True) == ("b" in lost)


def with_names(**fields) -> Machine:
    machine = Machine()
    machine.do(
        SetWorkloadIssuerState(
            WorkloadIssuerState(1, "domain", "https://flows.example.org", now=key("a"), **fields)
        )
    )
    return machine


def test_the_second_update_from_the_same_revision_is_rejected():
    machine = with_names()
    assert isinstance(
        machine.do(SetWorkloadIssuerState(WorkloadIssuerState(1, now=key("b")))).answers[0], CommandRefused
    )
    assert get_issuer_state(machine.state).now.id == "a"


@pytest.mark.parametrize(("node", "issuer"), [("", "https://flows.example.org"), ("n1", "")])
def test_a_restored_cluster_has_no_keys_but_retains_its_domain_and_configured_issuer(node, issuer):
    machine = with_names(issuer_node=node, next=key("b"), before=(key("c"),))
    machine.do(PauseAfterRestore())
    names = get_issuer_state(machine.state)
    assert (names.published(), names.domain, names.issuer) == ([], "domain", issuer)


@pytest.mark.parametrize(
    ("role", "revoked", "left"), [("voter", True, 0), ("voter", False, 1), ("worker", True, 1)]
)
def test_the_keys_are_withdrawn_with_a_voter_that_is_revoked(role, revoked, left):
    machine = with_names()
    machine.do(c.MemberUp("n2", "a:1", "a:2", role, "1", 1, None, {}, 7))
    assert machine.do(c.RemoveMember("n2", revoked)).answers == [None]
    assert len(get_issuer_state(machine.state).published()) == left


def test_no_two_steps_have_the_same_name_and_each_is_a_spiffe_id():
    texts = [
        "",
        ".",
        "..",
        ".-",
        "a",
        "A",
        "a/b",
        "a.2Fb",
        "a%2Fb",
        "ä",
        "a\u0308",
        "*",
    ]
    texts += ["x" * 70, "x" * 71]
    steps = [StepPrincipal(*each) for each in itertools.product(["a", "a/b"], texts, texts)]
    ids = {spiffe_id("domain", who) for who in steps}
    assert len(ids) == len({common_name(who) for who in steps}) == len(steps)
    assert all(str(SpiffeId(id)) == id and id.count("/") == 5 for id in ids)
    assert max(len(common_name(who)) for who in steps) == 64
    assert (
        spiffe_id("domain", StepPrincipal("shop", "", "pay_out-2")) == "spiffe://domain/shop/inline/pay_out-2"
    )
    with pytest.raises(RequestInvalid, check=transcribed()):
        spiffe_id("domain", StepPrincipal("shop", "refund", "ä" * 400))


@pytest.mark.parametrize(
    ("given", "words"),
    [
        ({"issuer": "flows.example.org"}, transcribed()),
        ({"issuer": "https://flows.example.org:port"}, transcribed()),
        ({"issuer": "https://ann:secret@flows.example.org"}, transcribed()),
        (
            {"issuer": "https://a.example/b/.well-known/openid-configuration"},
            transcribed("https://a.example/b"),
        ),
        ({"life_s": 301}, transcribed("2s")),
        ({"key_life_s": 3600}, transcribed("--identity-notice")),
    ],
)
def test_settings_that_would_not_work_are_refused(given, words):
    with pytest.raises(ValueError, check=words):
        NameSettings(**given)
