"""Tests for step policies: errors for rules that could never match, and the decisions of valid rules."""

from __future__ import annotations

import pytest

from node.authorization import policies
from node.authorization.caller import Caller
from node.authorization.evaluator import TENANT, PolicyEvaluator
from node.authorization.hosts import HostInvalid, normalize_endpoint
from node.authorization.permissions import Permission
from node.authorization.policies import PoliciesInvalid, parse_policies
from node.authorization.step_evaluator import StepPolicyEvaluator, StepPrincipal
from tests.transcripts import Transcribed, transcribed

PAY_OUT = StepPrincipal("shop", "refund", "pay_out")
ANY_HOST = 'permit (principal, action == Action::"connect", resource);'


def rule(
    resource: str, action: str = "connect", who: str = "", effect: str = "permit", rest: str = ""
) -> str:
    return f'{effect} (principal {who}, action == Action::"{action}", resource {resource}) {rest};\n'


def make_evaluator(*texts: str) -> StepPolicyEvaluator:
    for text in texts:
        parse_policies(text)
    return StepPolicyEvaluator(texts)


def error_message(text: str) -> str:
    with pytest.raises(PoliciesInvalid) as caught:
        parse_policies(text)
    return str(caught.value)


@pytest.mark.parametrize(
    ("written", "meant"),
    [
        ('== Host::"api.example"', 'Host::"api.example:443"'),
        ('== Host::"API.example:443"', 'Host::"api.example:443"'),
        ('== Host::"api.example.:443"', 'Host::"api.example:443"'),
        ('== Host::" api.example:0443"', 'Host::"api.example:443"'),
        ('== Host::"http://api.example/v1?a"', 'Host::"api.example:80"'),
        ('== Host::"postgresql://db.example"', 'Host::"db.example:5432"'),
        ('== Host::"*.example:443"', 'resource in Domain::"example:443"'),
        ('== Host::":443"', 'resource in Domain::":443"'),
        ('in Domain::".example:443"', 'Domain::"example:443"'),
        ('in Domain::"*:443"', 'Domain::":443"'),
        ('in Domain::"10.1.2.3:443"', 'Host::"10.1.2.3:443"'),
        ('== Host::"bücher.example:443"', 'Host::"xn--bcher-kva.example:443"'),
        ('== Host::"[2001:DB8:0::1]:443"', 'Host::"[2001:db8::1]:443"'),
        ('== Host::"[::ffff:10.1.2.3]:443"', 'Host::"10.1.2.3:443"'),
        ('== Host::"012.1.2.3:443"', 'Host::"10.1.2.3:443"'),
    ],
)
def test_a_host_that_cannot_match_is_rejected_with_a_valid_suggestion(written: str, meant: str) -> None:
    assert error_message(rule(written)) == transcribed(meant)
    parse_policies(rule("in " + meant.rpartition(" ")[2]))


@pytest.mark.parametrize(
    ("text", "words"),
    [
        (rule('== Host::"a.example:0"'), transcribed()),
        (rule('== Host::"a.example:65536"'), transcribed()),
        (rule('== Host::"a.example:8000-8100"'), transcribed()),
        (rule('== Host::"a.example:https"'), transcribed()),
        (rule('== Host::"2001:db8::1:443"'), transcribed()),
        (rule('== Host::"10.0.0.0/8:443"'), transcribed()),
        (rule('== Host::"10.1.2.300:443"'), transcribed()),
        (rule('== Host::"0.0.0.0:443"'), transcribed()),
        (rule('== Host::"api-*.example:443"'), transcribed()),
        (rule('== Host::"a b.example:443"'), transcribed()),
        (rule("", rest='unless { resource == Host::"A.example:1" }'), transcribed('Host::"a.example:1"')),
        (rule('== Domain::"example:443"'), transcribed('write resource in Domain::"example:443"')),
        (rule("is Domain"), transcribed("Domain")),
        (rule("", rest='when { [Domain::"example:443"].contains(resource) }'), transcribed("Domain")),
        (rule("", who='== Workflow::"refund"'), transcribed()),
        (rule("", rest='when { Workflow::"refund" != principal }'), transcribed()),
        (rule("", who='in Group::"support"'), transcribed()),
        (rule("", who='== Step::"refund"'), transcribed()),
        (rule("", who='== Step::"refund/*"'), transcribed()),
        (rule("", who='== Step::"refund/a/b"'), transcribed('Step::"refund/a%2Fb"')),
        (rule("", who='in Workflow::"refund/pay_out"'), transcribed('write Step::"refund/pay_out"')),
        (rule("", who='in Workflow::"refund (inline)"'), transcribed()),
        (rule('== Secret::"db"'), transcribed("connect", "Secret")),
        (rule('== Secret::"refund-db"', "secret"), transcribed()),
        (rule('== Audience::"thaiyyal:store:vault"', "identity"), transcribed()),
        (rule('in Folder::"out"', "write"), transcribed()),
        (rule('in Folder::"/data/../etc/"', "write"), transcribed('Folder::"/etc"')),
        (rule('in Folder::"//data"', "write"), transcribed('Folder::"/data"')),
        (rule("", "look", 'in Workflow::"refund"'), transcribed("look")),
        ('forbid (principal in Workflow::"refund", action, resource);', transcribed()),
        ('permit (principal in Tenant::"shop", action, resource);', transcribed()),
        ('permit (principal, action in [Action::"look", Action::"secret"], resource);', transcribed()),
        ('forbid (principal, action, resource) when { action == Action::"connect" };', transcribed()),
        ('forbid (principal, action, resource == Host::"a.example:1");', transcribed()),
        ('@id("a") @agree("1 of finance") ' + rule("", effect="forbid"), transcribed()),
        (rule("", rest="when { context.login_age > 1 }"), transcribed("`login_age`")),
        ("".join(rule(f'== Host::"a:{n + 1}"') for n in range(65)), transcribed("rule_ports_max=64")),
        ("".join(rule(f'== Host::"10.0.0.{n}:1"') for n in range(65)), transcribed("rule_addresses_max=64")),
        (
            "".join(rule(f'in Folder::"/{n}"', "write") for n in range(101)),
            transcribed("rule_folders_max=100"),
        ),
    ],
    ids=lambda value: value[:70] if isinstance(value, str) else None,
)
def test_a_mistake_is_reported_with_a_correction(text: str, words: Transcribed) -> None:
    assert error_message(text) == words


def test_mixed_step_and_user_rules_are_validated_in_few_passes(monkeypatch: pytest.MonkeyPatch) -> None:
    checked: list[str] = []
    check = policies.validation_errors
    monkeypatch.setattr(
        policies, "validation_errors", lambda text, schema: checked.append(text) or check(text, schema)
    )
    pair = rule('== Host::"a.example:1"') + rule("", "look", 'in Group::"g"')
    assert [each.step_actions for each in parse_policies(pair * 40)] == [("connect",), ()] * 40
    assert len(checked) == 4


def test_user_rules_and_step_rules_are_independent() -> None:
    people = make_evaluator("permit (principal, action, resource); forbid (principal, action, resource);")
    assert not people.requires_sandbox
    assert [people.decide(PAY_OUT, each, "x").answer for each in ("secret", "identity")] == ["yes", "no"]
    steps = PolicyEvaluator([rule("", effect="forbid") + rule("", "secret", 'in Workflow::"refund"')])
    admin = Caller("token:a", "shop", "admin", "token")
    assert steps.decide(admin, "admin", Permission.ACCESS, TENANT, 0.0).answer == "yes"
    assert not steps.named_resources


@pytest.mark.parametrize(
    "place",
    [
        "Evil.Example.:443",
        "a.EVIL.example:0443",
        "evil。example:443",
        "10.1.2.3:443",
        "0x0a010203:443",
        "012.1.515:443",
        "[::ffff:a01:203]:443",
        "[64:ff9b::a01:203]:443",
        "no host:443",
    ],
)
def test_no_spelling_and_no_permit_of_a_tenant_gets_past_a_forbid_of_the_cluster(place: str) -> None:
    forbids = rule('in Domain::"evil.example:443"', effect="forbid") + rule(
        '== Host::"10.1.2.3:443"', effect="forbid"
    )
    both = make_evaluator(forbids, ANY_HOST * 2)  # each text has a `rule 1` and a `rule 2`
    assert both.decide(PAY_OUT, "connect", place).answer == "no"
    assert both.decide(PAY_OUT, "connect", "notevil.example:443").answer == "yes"


def test_only_a_forbid_that_names_an_address_bars_the_names_that_lead_there() -> None:
    only = rule("", effect="forbid", rest='unless { resource in Domain::"internal:1" }')
    found = make_evaluator(ANY_HOST + only + '@id("db")' + rule('== Host::"10.1.2.3:1"', effect="forbid"))
    barred = found.denial_for_address(PAY_OUT, "10.1.2.3", 1)
    assert barred is not None
    assert barred.rules == ("db",)
    assert found.denial_for_address(PAY_OUT, "10.1.2.4", 1) is None
    assert found.permissions_for([PAY_OUT]).ports == (1,)


@pytest.mark.parametrize("text", ["a", "a:", "a:-1", "a:٤", ":1", "a..b:1", "a" * 64 + ":1", "a@b:1", "[a:1"])
def test_an_invalid_host_and_port_cannot_be_normalized(text: str) -> None:
    with pytest.raises(HostInvalid):
        normalize_endpoint(text)


def test_permitting_a_folder_permits_its_contents() -> None:
    found = make_evaluator(rule('== Folder::"/data"', "write") + rule('in Folder::"/data/out"', "write"))
    assert found.permissions_for([PAY_OUT]).folders == ("/data",)
    answers = [found.decide(PAY_OUT, "write", each).answer for each in ("/data/a/", "/data2", "/data/../etc")]
    assert answers == ["yes", "no", "no"]


@pytest.mark.parametrize("kept", ['in Folder::"/data/keys"', '== Folder::"/data/keys"'])
def test_a_folder_that_contains_a_forbidden_path_is_denied(kept: str) -> None:
    permits = "".join(
        rule(f'in Folder::"{each}"', "write") for each in ("/data", "/data/out", "/data/keys/a")
    )
    found = make_evaluator('@id("keys")' + rule(kept, "write", effect="forbid"), permits)
    assert found.permissions_for([PAY_OUT]).folders == ("/data/out",)
    assert found.decide(PAY_OUT, "write", "/data/other").rules == ("keys",)
    assert found.decide(PAY_OUT, "write", "/data/out/a").answer == "yes"


def test_a_workflow_registered_as_inline_has_the_permissions_of_inline_workflows() -> None:
    found = make_evaluator(rule("", "secret", 'in Workflow::"inline"'))
    assert found.permissions_for([StepPrincipal("shop", "inline", "a")]) == found.permissions_for(
        [StepPrincipal("shop", "", "a")]
    )


def test_a_step_whose_id_has_a_slash_is_no_other_step() -> None:
    found = make_evaluator(rule("", "secret", '== Step::"refund/a%2Fb"'))
    steps = ("a/b", "a%2Fb")
    assert [found.decide(StepPrincipal("shop", "refund", id), "secret", "x").answer for id in steps] == [
        "yes",
        "no",
    ]
