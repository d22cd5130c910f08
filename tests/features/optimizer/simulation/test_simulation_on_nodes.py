"""Tests what-if simulations through the API of real nodes."""

from __future__ import annotations

import json
import os
import time

import pytest

from node.features.access.policies.background import CACHE_TTL_S
from tests.features.analytics.node_helpers import wait_fresh
from tests.support.nodes.cluster_process import running_cluster
from tests.transcripts import transcribed
from thaiyyal import ApiError, SyncClient

pytestmark = [pytest.mark.shard("optimizer"), pytest.mark.smoke]

IS_SOAK = bool(os.environ.get("THAIYYAL_SOAK"))


def sleeps(seconds):
    data = {"step": "busy_for", "args": {"seconds": seconds}}
    return {"language": 2, "nodes": [{"id": "work", "type": "task", "data": data}]}


def test_work_of_other_tenants_is_simulated_but_hidden_and_a_forbidden_workflow_is_rejected(tmp_path):
    """A soak run sends the requests to a worker that runs none of the tasks."""
    with running_cluster(
        tmp_path, voters=1, options=["--slots", "1", "--load", "benchmarks.steps"]
    ) as cluster:
        voter = cluster.nodes["v0"]
        asked = cluster.add("w0", options=["--queues", "none"]) if IS_SOAK else voter
        with voter.client() as own:
            token = own.access.create_token("boss", role="admin", tenant="acme").text
            with SyncClient(asked.address, token=token) as acme:
                acme.register_workflow(sleeps(0.001), workflow_id="order")
                blocking = own.start(sleeps(1.0) | {"workflow_id": "merger"})
                for each in [acme.start(workflow_id="order") for _ in range(20)]:
                    acme.wait(each.id)
                own.wait(blocking.id)
                wait_fresh(voter)
                answer = acme.optimizer.what_if("order", slots=2)
                assert (answer["executions"], answer["workers"]) == (20, 1 + IS_SOAK), answer
                waited_s = answer["replayed"]["p95_s"]
                assert waited_s > 0.5 or waited_s > answer["recorded"]["p95_s"] / 2, answer
                assert not [word for word in ("merger", blocking.id) if word in json.dumps(answer)]
                acme.access.put_rules(
                    '@id("no") forbid (principal, action == Action::"executions:read", resource == Workflow::"order");'
                )
                # A voter applies new rules at once. A worker caches the old ones for up to REMEMBER_S.
                time.sleep(0 if asked is voter else CACHE_TTL_S)
                with pytest.raises(ApiError, check=transcribed()):
                    acme.optimizer.what_if("order", slots=2)
