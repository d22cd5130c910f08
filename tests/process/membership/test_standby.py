"""Tests that a standby node relies on the leader, as a worker does, because its own replica is empty or stale."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from tests.process.access.test_policies import Person, workflow
from tests.process.upgrade.test_rolling_upgrade import LONG_RUN
from tests.support.nodes.cluster_process import Cluster, running_cluster
from tests.support.nodes.node_process import NodeProcess
from tests.waiting import eventually

pytestmark = [pytest.mark.timeout(220), LONG_RUN]

FORBID = 'forbid (principal, action == Action::"executions:start", resource == Workflow::"{}");'


class TokenHolder(Person):
    """A caller with an operator's API token."""

    def __init__(self, cluster: Cluster) -> None:
        made = cluster.leader().request("POST", "/v1/access/tokens", {"name": "ci", "role": "operator"})
        self.id, self.token = made["id"], made["text"]

    def starts(self, node: NodeProcess, name: str) -> tuple[int, Any]:
        return self.ask(node, "POST", "/v1/executions", {"workflow_id": name, "wait_s": 5})


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with running_cluster(tmp_path_factory.mktemp("standby"), voters=3, workers=0) as cluster:
        cluster.add("fourth")
        cluster.wait_formed(voters=3, up=4)
        for id in ("refund", "payout"):
            cluster.leader().request("POST", "/v1/workflows", {"id": id, "workflow": workflow("1")})
        cluster.leader().request("PUT", "/v1/access/rules", {"text": FORBID.format("payout")})
        yield cluster


def check_follows_leader_policies(cluster: Cluster, node: NodeProcess, forbidden: str, free: str) -> None:
    holder = TokenHolder(cluster)
    eventually(
        lambda: holder.starts(node, forbidden)[0] == 403, timeout_s=15, what="the rule holds", every_s=0.5
    )
    status, execution = holder.starts(node, free)
    assert status == 200, execution
    assert holder.ask(node, "GET", f"/v1/executions/{execution['id']}?consistency=stale")[0] == 200


def test_policies_apply_on_a_standby_that_never_voted(cluster: Cluster) -> None:
    assert cluster.members()["fourth"]["vote"] == "standby"
    check_follows_leader_policies(cluster, cluster.nodes["fourth"], "payout", "refund")


def test_a_standby_accepts_changes_that_need_the_cluster_feature_level(cluster: Cluster) -> None:
    cluster.nodes["fourth"].request("PUT", "/v1/access/rules", {"text": FORBID.format("payout")})


def test_a_demoted_voter_stops_using_a_revoked_token_and_old_policies(cluster: Cluster) -> None:
    holder = TokenHolder(cluster)
    name = next(name for name, each in cluster.members().items() if each["vote"] == "voter")
    former, drain = cluster.nodes[name], f"/v1/cluster/members/{cluster.ids[name]}/drain"
    assert holder.starts(former, "refund")[0] == 200
    cluster.leader().request("POST", drain, {"give_up_vote": True})
    eventually(lambda: cluster.members()[name]["vote"] == "standby", what="its vote has moved")
    cluster.leader().request("DELETE", f"/v1/access/tokens/{holder.id}")
    cluster.leader().request("PUT", "/v1/access/rules", {"text": FORBID.format("refund")})
    eventually(
        lambda: holder.ask(former, "GET", "/v1/executions")[0] == 401,
        timeout_s=15,
        what="the token is refused",
    )
    check_follows_leader_policies(cluster, former, "refund", "payout")
