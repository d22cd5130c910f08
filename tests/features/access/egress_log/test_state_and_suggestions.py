"""Tests how the egress log is stored and which policies it suggests, without processes."""

from __future__ import annotations

import random

import pytest

from node.authorization.evaluator import AuthorizationDecision
from node.authorization.policies import parse_policies
from node.authorization.step_evaluator import StepPolicyEvaluator, StepPrincipal
from node.features.access.egress_log import state
from node.features.access.egress_log.buffer import RESET_INTERVAL_S, EgressBuffer, EgressKey, EgressStats
from node.features.access.egress_log.queries import EgressLogEntry
from node.features.access.egress_log.report import current_decisions, merge_entries, suggest_policies
from node.features.access.egress_log.state import (
    OTHERS,
    RETENTION_S,
    EgressLogRows,
    EgressObservation,
    EgressRecord,
    step_resources_max,
)
from node.features.access.egress_log.suggestions import redact_secrets, suggest_fix
from node.worker.broker.access_broker import NODE_REFUSAL_PREFIX
from tests.transcripts import transcribed


def seen(thing: str, *, tenant="shop", workflow="w", step="s", refused=False, count=1) -> EgressObservation:
    return EgressObservation(
        tenant, workflow, step, "connect", refused, thing, thing, (), "", 0.0, count, "x"
    )


def test_frequent_hosts_of_a_crawler_are_retained_and_the_rest_are_counted():
    rows = EgressLogRows()
    rows.record(seen("db:5432", count=2), 0.0)
    for number in range(500):
        rows.record(seen(f"h{number}:443"), 1.0 + number)
    kept = {row.thing: row.count for row in rows.values()}
    assert (len(kept), kept["db:5432"], kept[OTHERS]) == (step_resources_max + 1, 2, 401)
    assert "h499:443" in kept
    rows.check_invariants()


@pytest.mark.parametrize("made_up", ["step", "workflow", "tenant"])
def test_a_flood_of_invented_names_does_not_evict_the_entries_of_others(monkeypatch, made_up):
    for bound, most in {
        "workflow_resources_max": 20,
        "tenant_resources_max": 40,
        "resources_max": 80,
    }.items():
        monkeypatch.setattr(state, bound, most)
    rows = EgressLogRows()
    rows.record(seen("old:1"), 0.0)
    for number in range(600):
        rows.record(seen(f"h{number}:443", **{made_up: f"n{number % 8}"}), 1.0 + number)
    rows.record(seen("new:1", **{made_up: "late"}), 1000.0)
    assert {"old:1", "new:1"} <= {row.thing for row in rows.values()}
    assert len(rows) == {"step": 20, "workflow": 40, "tenant": 80}[made_up]
    rows.check_invariants()


def test_a_replica_that_has_read_its_rows_from_disk_drops_the_same_ones(monkeypatch):
    monkeypatch.setattr(state, "tenant_resources_max", 30)
    rng, steady, restarted = random.Random(1), EgressLogRows(), EgressLogRows()
    for number in range(400):
        each = seen(f"h{rng.randrange(50)}:1", workflow=rng.choice("abcdef"), step=rng.choice("xyz"))
        rows, restarted = sorted(restarted.items()), EgressLogRows()
        restarted.load(rows)
        for replica in (steady, restarted):
            replica.record(each, float(number // 50))
    assert dict(steady) == dict(restarted)


def test_long_unused_entries_are_dropped():
    rows = EgressLogRows()
    for thing, at in [("old:1", 0.0), ("used:1", 0.0), ("used:1", 10.0)]:
        rows.record(seen(thing), at)
    rows.prune(RETENTION_S + 5)
    assert list(rows.values()) == [EgressRecord("used:1", (), "", 0.0, 10.0, 2, "x")]
    rows.check_invariants()


def test_a_node_reports_new_uses_immediately_and_batches_repetitions():
    tally, what = EgressBuffer(), EgressKey("shop", "w", "s", "connect", False, "db:5432")
    tally.add(what, EgressStats(1, 0.0, (), "", "x0"))
    assert list(tally.take()) == [what]
    for number in range(1, 1000):
        tally.add(what, EgressStats(1, float(number), (), "", f"x{number}"))
    assert not tally.has_due
    tally.make_due()
    tally.requeue(tally.take())
    assert tally.take() == {what: EgressStats(999, 999.0, (), "", "x999")}
    tally.add(what, EgressStats(1, RESET_INTERVAL_S + 1, (), "", "x"))
    assert tally.has_due


def test_invented_names_cause_a_limited_number_of_log_entries():
    tally, reported = EgressBuffer(), 0
    for number in range(5000):
        tally.add(
            EgressKey("shop", "w", "s", "connect", False, f"h{number}:443"), EgressStats(1, 0.0, (), "", "x")
        )
        reported += len(tally.take())
    assert reported == step_resources_max + 1
    assert tally.add(
        EgressKey("shop", "w", "other", "connect", False, "db:5432"), EgressStats(1, 0.0, (), "", "x")
    )


def use(
    thing: str, *, action="connect", workflow="w", step="s", refused=False, at=1.0, problem=""
) -> EgressLogEntry:
    return EgressLogEntry(workflow, step, action, refused, EgressRecord(thing, (), problem, at, at, 1, "x"))


def text_of(*uses: EgressLogEntry, by_step: bool = False) -> str:
    return suggest_policies("shop", merge_entries(uses), [None] * len(uses), by_step=by_step)


@pytest.mark.parametrize("end", ["\n", "\r", "\u2028", "\x1b[2J\u202e", '");', "\\"])
def test_a_name_cannot_inject_a_policy(end):
    name = f"a{end}permit (principal, action, resource); //"
    text = text_of(
        use("db", action="secret", step=name), use(name, action="identity", step=name, refused=True)
    )
    assert len(parse_policies(text)) == 1
    assert all(line.isprintable() for line in text.split("\n"))
    assert (
        StepPolicyEvaluator([text]).decide(StepPrincipal("shop", "w", name), "secret", "db").answer == "yes"
    )


def test_a_target_that_no_policy_can_name_becomes_a_comment():
    text = text_of(use("[secret key].example:443"), use("db:*"), use(OTHERS), use("ok.example:443"))
    assert len(parse_policies(text)) == 1
    assert text == transcribed()


def test_hosts_are_permitted_per_workflow_but_not_for_all_inline_workflows():
    def others_may(text: str, workflow: str) -> bool:
        return (
            StepPolicyEvaluator([text]).decide(StepPrincipal("shop", workflow, "t"), "connect", "db:1").answer
            == "yes"
        )

    assert others_may(text_of(use("db:1")), "w")
    assert not others_may(text_of(use("db:1"), by_step=True), "w")
    assert not others_may(text_of(use("db:1", workflow="inline")), "")


def test_hosts_are_grouped_when_they_exceed_the_policy_limit():
    hosts = [f"h{number}.example:443" for number in range(400)]
    text = text_of(*map(use, hosts))
    judge, who = StepPolicyEvaluator([text]), StepPrincipal("shop", "w", "s")
    assert len(parse_policies(text)) == 10
    assert [judge.decide(who, "connect", host).answer for host in (hosts[0], hosts[-1], "x.example:443")] == [
        "yes",
        "yes",
        "no",
    ]
    assert judge.permissions_for([who]).ports == (443,)


def test_a_denial_by_the_node_is_resolved_by_a_later_successful_use():
    judge = StepPolicyEvaluator([text_of(use("db:1"))])
    refusals = [use("db:1", refused=True, problem=f"{NODE_REFUSAL_PREFIX}private"), use("db:*", refused=True)]
    assert current_decisions(judge, "shop", refusals) == [None, None]
    assert current_decisions(judge, "shop", [*refusals, use("db:1", at=2.0)]) == ["yes"] * 3


def test_a_name_that_only_looks_public_is_not_reported_as_now_permitted():
    judge = StepPolicyEvaluator(
        ['permit (principal, action == Action::"connect", resource in Domain::":443");']
    )
    refusal = use("db.shop.example:443", refused=True)  # denied because its address is private
    assert current_decisions(judge, "shop", [refusal]) == [None]
    assert current_decisions(judge, "shop", [refusal, use("db.shop.example:443", at=2.0)]) == ["yes"] * 2


@pytest.mark.parametrize(
    ("problem", "advice"),
    [
        ("localhost addresses are blocked", transcribed("--allow-localhost")),
        (
            "private IP addresses are blocked (set allow_private_ips=true to permit)",
            transcribed("--allow-private"),
        ),
        ("the attempt has asked for 64 hosts already (limit: names_max=64)", transcribed()),
        ("domain not in allowlist: db", transcribed()),
    ],
)
def test_a_denial_by_the_node_suggests_a_setting_instead_of_a_policy(problem, advice):
    verdict = AuthorizationDecision("no", problem=NODE_REFUSAL_PREFIX + problem)
    assert suggest_fix(StepPrincipal("shop", "w", "s"), "connect", "db:1", verdict) == advice
    text = text_of(use("db:1", refused=True, problem=verdict.problem))
    assert (text, "db:1" in text, "permit (" in text) == (advice, True, False)


def test_the_suggestion_for_a_folder_names_the_required_node_option():
    assert "--sandbox-write" in suggest_fix(
        StepPrincipal("shop", "w", "s"), "write", "/out", AuthorizationDecision("no")
    )


def test_the_suggestion_for_an_inline_step_mentions_registering_the_workflow():
    assert (
        suggest_fix(StepPrincipal("shop", "", "s"), "connect", "db:1", AuthorizationDecision("no"))
        == transcribed()
    )
    assert (
        suggest_fix(StepPrincipal("shop", "w", "s"), "connect", "db:1", AuthorizationDecision("no"))
        == transcribed()
    )


def test_a_secret_in_a_host_name_is_redacted_when_lowercased_or_encoded():
    secrets = [("hook", "AbCdEf123\n"), ("db", {"password": "Pass-word1", "port": 5432})]
    assert redact_secrets("abcdef123.example:443", secrets) == "[secret hook].example:443"
    assert redact_secrets(f"{b'Pass-word1'.hex()}.example:53", secrets) == "[secret db.password].example:53"
    assert redact_secrets("db.example:5432", secrets) == "db.example:5432"
