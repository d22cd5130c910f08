"""Tests how a node without a replica caches the leader's authorization decisions."""

from __future__ import annotations

import asyncio
from typing import Any

from msgspec.structs import replace

from node.authorization.caller import Caller, acting_as, current_caller
from node.authorization.evaluator import TENANT, AuthorizationDecision, PolicyResource
from node.authorization.permissions import Permission
from node.features.access.policies.background import CACHE_TTL_S, CallAuthorizationService
from node.features.access.policies.queries import AuthorizeCall, HasPoliciesOrGrants
from tests.sim.coordinator.runtime.virtual_loop import run

ANN = Caller("jwt:ann", "acme", "viewer", "jwt", "10.1.2.3", login_at=1000.0)


class Leader:
    """A mock leader that records the queries it receives."""

    def __init__(self) -> None:
        self.given = True
        self.answer = "yes"
        self.asked: list[tuple[Any, str]] = []

    async def ask(self, question: Any, *, stale: bool = False) -> Any:
        caller = current_caller()
        self.asked.append((question, caller.subject if caller is not None else ""))
        return self.given if isinstance(question, HasPoliciesOrGrants) else AuthorizationDecision(self.answer)  # type: ignore[arg-type]


async def answer(rights: CallAuthorizationService, caller: Caller, thing: PolicyResource = TENANT) -> str:
    with acting_as(caller):
        return (await rights.verdict(caller, Permission.READ, thing)).answer


def test_a_decision_is_cached_briefly_per_caller_and_resource() -> None:
    async def story() -> None:
        leader = Leader()
        rights = CallAuthorizationService(leader.ask, None)
        assert [await answer(rights, replace(ANN, request_id=id)) for id in ("r1", "r2")] == ["yes", "yes"]
        assert leader.asked == [(AuthorizeCall(Permission.READ, TENANT), "jwt:ann")]
        leader.answer = "no"
        others = (
            replace(ANN, subject="jwt:bob"),
            replace(ANN, address="10.9.9.9"),
            replace(ANN, tenant="other"),
            replace(ANN, groups=("support",)),
            replace(ANN, agreed=("door",)),
        )
        assert {await answer(rights, caller) for caller in others} == {"no"}
        assert await answer(rights, ANN, PolicyResource("Workflow", "refund")) == "no"
        await asyncio.sleep(CACHE_TTL_S - 0.1)
        assert await answer(rights, ANN) == "yes"
        await asyncio.sleep(0.2)
        assert await answer(rights, ANN) == "no"

    run(story())


def test_whether_a_tenant_has_policies_is_cached_briefly() -> None:
    async def story() -> None:
        leader = Leader()
        rights = CallAuthorizationService(leader.ask, None)
        assert rights.are_given(ANN) is None
        assert await rights.learn("acme")
        assert (rights.are_given(ANN), rights.are_given(replace(ANN, tenant="other"))) == (True, None)
        await asyncio.sleep(CACHE_TTL_S + 0.1)
        assert rights.are_given(ANN) is None

    run(story())
