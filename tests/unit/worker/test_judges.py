"""The door compiles the rules of a tenant once, and again when they change."""

from __future__ import annotations

from node.worker.broker.access_broker import AccessBroker


class Texts(dict):
    def rule_texts(self, tenant):
        return (self[tenant],) if tenant in self else ()


def permitting(secret):
    return f'permit (principal, action == Action::"secret", resource == Secret::"{secret}");'


def test_hundreds_of_tenants_that_take_turns_keep_their_compiled_rules():
    texts = Texts({f"t{number}": permitting(f"s{number}") for number in range(300)})
    door = AccessBroker(texts)
    first = [door.policy_evaluator(tenant) for tenant in texts]
    assert all(door.policy_evaluator(tenant) is judge for tenant, judge in zip(texts, first, strict=True))


def test_rules_that_are_changed_or_taken_away_count_at_once():
    texts = Texts(shop=permitting("db"))
    door = AccessBroker(texts)
    assert not door.has_egress_policy("shop")
    texts["shop"] = 'permit (principal, action == Action::"connect", resource in Domain::":443");'
    assert door.has_egress_policy("shop")
    del texts["shop"]
    assert door.policy_evaluator("shop") is None
