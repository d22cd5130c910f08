"""Tests when a node counts as a standby, and that a standby never relies on its empty or outdated replica."""

from __future__ import annotations

from math import inf
from pathlib import Path

import pytest

from node.authorization.caller import acting_as
from node.authorization.evaluator import TENANT
from node.authorization.permissions import Permission
from node.cluster.leader_watch import LeaderWatch
from node.cluster.membership.standby import StandbyDetector
from node.cluster.rpc.forwarding import ClusterEngine
from node.features.access.policies.background import CallAuthorizationService
from node.features.access.tokens.background import ApiAccess
from node.features.access.tokens.leader import AccessRegistry
from tests.features.access.policies.test_background import ANN, Leader
from tests.unit.coordinator.access.test_api_tokens import Handler, Wire, running


@pytest.mark.parametrize(
    ("is_named", "unheard_s", "unconfirmed_s", "is_one"),
    [
        pytest.param(True, 1.0, 0.0, False, id="a voter of a log that rests"),
        pytest.param(True, 601.0, 600.0, False, id="a voter that is cut off"),
        pytest.param(True, inf, inf, False, id="a voter that starts without a leader"),
        pytest.param(False, inf, inf, True, id="one that never learned"),
        pytest.param(True, 4.0, 0.5, True, id="one that is sent the log no more"),
        pytest.param(True, inf, 0.5, True, id="the same after a restart"),
        pytest.param(True, 700.0, 600.0, True, id="the same when it has lost the leader, too"),
    ],
)
def test_standby_detection(is_named: bool, unheard_s: float, unconfirmed_s: float, is_one: bool) -> None:
    standby = StandbyDetector()
    standby.is_in_configuration = is_named
    standby.unheard_s, standby.unconfirmed_s = lambda: unheard_s, lambda: unconfirmed_s
    assert standby.is_standby() is is_one


async def test_a_standby_gets_tokens_policies_and_reads_from_the_leader(tmp_path: Path) -> None:
    nodes: dict[str, dict[str, Handler]] = {}
    is_standby = False
    watch, own = LeaderWatch(), LeaderWatch()
    own.is_standby = lambda: is_standby
    watch.set("leader", 1)
    own.set("leader", 1)
    for name in ("new", "old"):
        (tmp_path / name).mkdir()
    async with running(tmp_path / "new", {}) as new, running(tmp_path / "old", {}) as old:
        ApiAccess(calls=Wire("leader", nodes), watch=watch, registry=AccessRegistry(new.engine))
        former = ApiAccess(calls=Wire("former", nodes), watch=own, registry=AccessRegistry(old.engine))
        made, _ = await former.create(name="ci", tenant="acme", role="viewer", ttl_s=60.0)
        await AccessRegistry(old.engine).create(made, 60.0)
        await former.revoke(made.id)
        leader = Leader()
        leader.answer = "no"
        rights = CallAuthorizationService(leader.ask, old.engine.authorizer, is_standby=own.is_standby)
        engine = ClusterEngine(node_id="former", local=old.engine, calls=Wire("engine", nodes), watch=own)
        assert await former.find(made.id) is not None
        assert rights.are_given(ANN) is False
        assert engine.freshness() is not None

        is_standby = True
        assert await former.find(made.id) is None
        assert rights.are_given(ANN) is None
        assert not rights.is_known_to_permit(ANN, Permission.READ.value, TENANT)
        with acting_as(ANN):
            assert (await rights.verdict(ANN, Permission.READ, TENANT)).answer == "no"
        assert engine.freshness() is None
