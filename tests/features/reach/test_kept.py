"""What is kept of uses, and how it is worded: without processes."""

from __future__ import annotations

import random

import pytest

from node.features.reach import state
from node.features.reach.questions import UseView
from node.features.reach.report import answers_now, merged, rules_text
from node.features.reach.state import KEEP_S, OTHERS, Reached, ReachedRows, Sighting, step_things_max
from node.features.reach.tally import NEW_AFTER_S, Seen, Tally, What
from node.features.reach.wording import to_change, without_secrets
from node.rights.judge import Verdict
from node.rights.rules import read
from node.rights.steps import StepJudge, StepName
from node.worker.door import BY_THE_NODE
from tests.transcripts import transcribed


def seen(thing: str, *, tenant="shop", workflow="w", step="s", refused=False, count=1) -> Sighting:
    return Sighting(tenant, workflow, step, "connect", refused, thing, thing, (), "", 0.0, count, "x")


def test_a_crawler_keeps_what_it_uses_often_and_the_rest_is_counted():
    rows = ReachedRows()
    rows.note(seen("db:5432", count=2), 0.0)
    for number in range(500):
        rows.note(seen(f"h{number}:443"), 1.0 + number)
    kept = {row.thing: row.count for row in rows.values()}
    assert (len(kept), kept["db:5432"], kept[OTHERS]) == (step_things_max + 1, 2, 401)
    assert "h499:443" in kept
    rows.check_invariants()


@pytest.mark.parametrize("made_up", ["step", "workflow", "tenant"])
def test_whoever_makes_names_up_crowds_out_nobody_else(monkeypatch, made_up):
    for bound, most in {"workflow_things_max": 20, "tenant_things_max": 40, "things_max": 80}.items():
        monkeypatch.setattr(state, bound, most)
    rows = ReachedRows()
    rows.note(seen("old:1"), 0.0)
    for number in range(600):
        rows.note(seen(f"h{number}:443", **{made_up: f"n{number % 8}"}), 1.0 + number)
    rows.note(seen("new:1", **{made_up: "late"}), 1000.0)
    assert {"old:1", "new:1"} <= {row.thing for row in rows.values()}
    assert len(rows) == {"step": 20, "workflow": 40, "tenant": 80}[made_up]
    rows.check_invariants()


def test_a_replica_that_has_read_its_rows_from_disk_drops_the_same_ones(monkeypatch):
    monkeypatch.setattr(state, "tenant_things_max", 30)
    rng, steady, restarted = random.Random(1), ReachedRows(), ReachedRows()
    for number in range(400):
        each = seen(f"h{rng.randrange(50)}:1", workflow=rng.choice("abcdef"), step=rng.choice("xyz"))
        rows, restarted = sorted(restarted.items()), ReachedRows()
        restarted.load(rows)
        for replica in (steady, restarted):
            replica.note(each, float(number // 50))
    assert dict(steady) == dict(restarted)


def test_what_is_not_used_for_long_is_forgotten():
    rows = ReachedRows()
    for thing, at in [("old:1", 0.0), ("used:1", 0.0), ("used:1", 10.0)]:
        rows.note(seen(thing), at)
    rows.forget(KEEP_S + 5)
    assert list(rows.values()) == [Reached("used:1", (), "", 0.0, 10.0, 2, "x")]
    rows.check_invariants()


def test_a_node_tells_what_is_new_at_once_and_repetitions_in_one_go():
    tally, what = Tally(), What("shop", "w", "s", "connect", False, "db:5432")
    tally.add(what, Seen(1, 0.0, (), "", "x0"))
    assert list(tally.take()) == [what]
    for number in range(1, 1000):
        tally.add(what, Seen(1, float(number), (), "", f"x{number}"))
    assert not tally.has_due
    tally.make_due()
    tally.give_back(tally.take())
    assert tally.take() == {what: Seen(999, 999.0, (), "", "x999")}
    tally.add(what, Seen(1, NEW_AFTER_S + 1, (), "", "x"))
    assert tally.has_due


def test_names_that_a_step_makes_up_cost_the_log_only_so_much():
    tally, told = Tally(), 0
    for number in range(5000):
        tally.add(What("shop", "w", "s", "connect", False, f"h{number}:443"), Seen(1, 0.0, (), "", "x"))
        told += len(tally.take())
    assert told == step_things_max + 1
    assert tally.add(What("shop", "w", "other", "connect", False, "db:5432"), Seen(1, 0.0, (), "", "x"))


def use(
    thing: str, *, action="connect", workflow="w", step="s", refused=False, at=1.0, problem=""
) -> UseView:
    return UseView(workflow, step, action, refused, Reached(thing, (), problem, at, at, 1, "x"))


def text_of(*uses: UseView, by_step: bool = False) -> str:
    return rules_text("shop", merged(uses), [None] * len(uses), by_step=by_step)


@pytest.mark.parametrize("end", ["\n", "\r", "\u2028", "\x1b[2J\u202e", '");', "\\"])
def test_no_name_becomes_a_rule_of_its_own(end):
    name = f"a{end}permit (principal, action, resource); //"
    text = text_of(
        use("db", action="secret", step=name), use(name, action="identity", step=name, refused=True)
    )
    assert len(read(text)) == 1
    assert all(line.isprintable() for line in text.split("\n"))
    assert StepJudge([text]).decide(StepName("shop", "w", name), "secret", "db").answer == "yes"


def test_what_no_rule_can_name_is_a_comment():
    text = text_of(use("[secret key].example:443"), use("db:*"), use(OTHERS), use("ok.example:443"))
    assert len(read(text)) == 1
    assert text == transcribed()


def test_connections_are_permitted_to_a_workflow_but_not_to_all_that_is_sent_along():
    def others_may(text: str, workflow: str) -> bool:
        return StepJudge([text]).decide(StepName("shop", workflow, "t"), "connect", "db:1").answer == "yes"

    assert others_may(text_of(use("db:1")), "w")
    assert not others_may(text_of(use("db:1"), by_step=True), "w")
    assert not others_may(text_of(use("db:1", workflow="inline")), "")


def test_more_hosts_than_a_tenant_has_rules_are_put_together():
    hosts = [f"h{number}.example:443" for number in range(400)]
    text = text_of(*map(use, hosts))
    judge, who = StepJudge([text]), StepName("shop", "w", "s")
    assert len(read(text)) == 10
    assert [judge.decide(who, "connect", host).answer for host in (hosts[0], hosts[-1], "x.example:443")] == [
        "yes",
        "yes",
        "no",
    ]
    assert judge.rights([who]).ports == (443,)


def test_what_the_node_has_refused_is_over_when_the_step_has_had_it_since():
    judge = StepJudge([text_of(use("db:1"))])
    refusals = [use("db:1", refused=True, problem=f"{BY_THE_NODE}private"), use("db:*", refused=True)]
    assert answers_now(judge, "shop", refusals) == [None, None]
    assert answers_now(judge, "shop", [*refusals, use("db:1", at=2.0)]) == ["yes"] * 3


def test_a_name_that_only_looks_public_is_not_said_to_be_permitted_since():
    judge = StepJudge(['permit (principal, action == Action::"connect", resource in Domain::":443");'])
    refusal = use("db.shop.example:443", refused=True)  # for its private address
    assert answers_now(judge, "shop", [refusal]) == [None]
    assert answers_now(judge, "shop", [refusal, use("db.shop.example:443", at=2.0)]) == ["yes"] * 2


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
def test_what_the_node_refuses_is_told_with_what_opens_it_and_with_no_rule(problem, advice):
    verdict = Verdict("no", problem=BY_THE_NODE + problem)
    assert to_change(StepName("shop", "w", "s"), "connect", "db:1", verdict) == advice
    text = text_of(use("db:1", refused=True, problem=verdict.problem))
    assert (text, "db:1" in text, "permit (" in text) == (advice, True, False)


def test_the_rule_for_a_folder_is_told_with_the_offer_that_it_needs():
    assert "--wall-write" in to_change(StepName("shop", "w", "s"), "write", "/out", Verdict("no"))


def test_a_step_that_was_sent_along_is_told_that_a_registered_workflow_has_its_own_rights():
    assert to_change(StepName("shop", "", "s"), "connect", "db:1", Verdict("no")) == transcribed()
    assert to_change(StepName("shop", "w", "s"), "connect", "db:1", Verdict("no")) == transcribed()


def test_a_secret_is_found_in_a_host_in_small_letters_and_in_its_disguises():
    secrets = [("hook", "AbCdEf123\n"), ("db", {"password": "Pass-word1", "port": 5432})]
    assert without_secrets("abcdef123.example:443", secrets) == "[secret hook].example:443"
    assert without_secrets(f"{b'Pass-word1'.hex()}.example:53", secrets) == "[secret db.password].example:53"
    assert without_secrets("db.example:5432", secrets) == "db.example:5432"
