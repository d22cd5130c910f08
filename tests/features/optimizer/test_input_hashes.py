"""Tests input hashes, which distinguish the requests of read attempts and reveal nothing else."""

from __future__ import annotations

import json
import os
import sqlite3
from contextlib import closing

import duckdb
import pytest
from msgspec.structs import replace

from node.coordinator.state.cost.usage import decode_usage, encode_usage
from node.features.analytics.store.catalog import INPUT_HASHES
from node.identity.master_keys import new_key_text
from node.language.loading.loader import load
from node.language.messages import Usage
from node.language.plan import compile_plan
from node.language.runtime.input_digest import compute_input_digest
from node.language.steps.base import HttpResponse, RunState, Services
from node.language.steps.registry import V1_STEP_TYPES
from tests.features.analytics.node_helpers import rows, wait_fresh
from tests.features.analytics.store.ingester_rig import voter
from tests.features.optimizer.patch_rig import STEPS, TYPES, formula, get
from tests.features.optimizer.rig import flow, step
from tests.process.privacy.test_encryption import found_in_files
from tests.support.nodes.embedded_node import embedded_node, run_cli
from tests.support.rigs.language_v2_rig import v2
from tests.unit.coordinator.plans import done
from tests.unit.coordinator.storage.test_history_copy import PLAN

pytestmark = pytest.mark.shard("optimizer")


def digest(asking, *, inherited=1.0, secret="one", id="x", **inputs):
    plan = compile_plan(load(flow(formula("before", "1"), asking), registry={**V1_STEP_TYPES, **TYPES}))
    state = RunState(id)
    state.inputs, state.results["before"] = inputs, inherited
    return compute_input_digest(plan, plan.steps[-1], state, Services(secrets={"KEY": secret}))


def test_the_digest_of_a_request_depends_only_on_what_is_sent():
    quote = get("quote", "{{ inputs.sku }}", headers={"x-for": "{{ inputs.by }}", "key": "{{ secrets.KEY }}"})
    same = digest(quote, sku="a", by="ann")
    assert same == digest(quote, sku="a", by="ann", other=1.0, inherited=2.0, id="y", secret="two")
    assert len({same, digest(quote, sku="b", by="ann"), digest(quote, sku="a", by="bob"), ""}) == 4
    assert digest(quote, sku="a") == ""


def test_the_digest_of_a_function_includes_its_edge_input_only_if_it_takes_it():
    assert digest(step("a", "price_of"), inherited=1.0) != digest(step("a", "price_of"), inherited="1")
    assert digest(step("a", "rate_of", of=1), inherited=1.0) == digest(
        step("a", "rate_of", of=1), inherited=2.0
    )
    assert digest(formula("a", "inputs.n", {"effect": "read"}), n=1.0) == ""


async def recorded(method, *, workflow_id="order", secret=b"k"):
    """Return the hash that is recorded when a runner reports a digest for every task."""

    async def service(_):
        return HttpResponse(200, {}, b"")

    async with v2(http=service) as cluster:
        cluster.engine.leader.reports.input_hashes.secret = lambda: secret
        finish = cluster.workers.finish
        cluster.workers.finish = lambda task, result: finish(
            task,
            type(result)(result.outputs, result.live, None, result.timings, usage=Usage(input_hash="abc")),
        )
        ended = []
        cluster.engine.replica.on_applied, applied = (
            lambda *given: (ended.extend(cluster.engine.replica.state.executions.values()), applied(*given)),
            cluster.engine.replica.on_applied,
        )
        await cluster.run(json.loads(flow(get("a", method=method), workflow_id=workflow_id)))
    [usage] = [decode_usage(entry.usage) for entry in ended[0].journal if entry.usage]
    return usage.input_hash


async def test_the_leader_keys_the_digest_of_a_read_and_drops_any_other():
    kept = await recorded("GET")
    assert len(bytes.fromhex(kept)) == 8
    assert len({kept, await recorded("GET", workflow_id="other"), await recorded("GET", secret=b"j")}) == 3
    assert await recorded("POST") == ""


ORDER = json.loads(
    flow(
        formula("sku", "inputs.email"),
        step("quote", "price_of"),
        step("keep", "put_away"),
        formula("end", "1"),
    )
)


@pytest.mark.timeout(120)
def test_hashes_are_removed_from_tables_and_history_when_the_workflow_is_classified(tmp_path):
    def hashes(workflow):
        wait_fresh(served)
        found = rows(
            served,
            f"SELECT step, input_hash FROM steps WHERE workflow = '{workflow}' AND input_hash IS NOT NULL "
            "ORDER BY execution_ended_at",
        )
        assert {name for name, _ in found} <= {"quote"}
        return [each for _, each in found]

    def run(workflow, *emails):
        for number, email in enumerate(emails):
            client.wait(client.start(workflow_id=workflow, inputs={"email": email, "n": number}).id)

    (tmp_path / "key").write_text(new_key_text(os.urandom(32)))
    options = "--slots", "1", "--load", STEPS, "--master-key-file", str(tmp_path / "key")
    with embedded_node(tmp_path / "n", *options) as served, served.client() as client:
        for id in ("order", "other"):
            client.register_workflow(ORDER, workflow_id=id)
            run(id, "ann", "bob", "ann")
        (ann, bob, again), others = hashes("order"), hashes("other")
        assert ann == again
        assert len({ann, bob, *others}) == 4
        assert (
            run_cli("privacy", "classify", "order", "--subject", "inputs.email", node=served).returncode == 0
        )
        assert run_cli("privacy", "reclassify", "order", node=served).returncode == 0
        run("order", "ann")
        assert (hashes("order"), hashes("other")) == ([], others)
        assert found_in_files(tmp_path / "n", ann) == []
        for file in (tmp_path / "n" / "analytics").rglob("*.steps.parquet"):
            assert (ann,) not in duckdb.execute(
                "SELECT input_hash FROM read_parquet(?)", [str(file)]
            ).fetchall()


async def test_a_part_copied_from_another_voter_does_not_restore_a_removed_hash(tmp_path):
    async with voter(tmp_path / "a") as first, voter(tmp_path / "b") as second:
        x = first.machine.start(PLAN, "x1", workflow_id="order")
        first._report(x, replace(done(PLAN, 0), usage=Usage(input_hash="0123456789abcdef")), 1.0)
        await first.take()
        assert first.sql("SELECT input_hash FROM steps") == [("0123456789abcdef",)]
        second.run("x0")
        await second.take()
        with closing(sqlite3.connect(second.folder / "catalog.db")) as catalog, catalog:
            catalog.execute("INSERT INTO sealed VALUES ('default', 'order', ?, x'', 1e9)", (INPUT_HASHES,))
        first.run("x2", workflow_id="order")
        x = first.machine.start(PLAN, "x3", workflow_id="order")
        first._report(x, replace(done(PLAN, 0), usage=Usage(input_hash="0123456789abcdef")), 1.0)
        await first.take()
        assert sum(second.adopt(first, part) for part in first.parts()) == 2
        assert second.sql("SELECT DISTINCT input_hash FROM steps") == [(None,)]


@pytest.mark.slow
def test_a_tenant_with_encrypted_values_has_no_hashes(tmp_path):
    (tmp_path / "key").write_text(new_key_text(os.urandom(32)))
    options = (
        "--slots",
        "1",
        "--load",
        STEPS,
        "--master-key-file",
        str(tmp_path / "key"),
        "--encrypt-payloads",
    )
    with embedded_node(tmp_path / "n", *options) as served, served.client() as client:
        client.register_workflow(ORDER, workflow_id="order")
        client.wait(client.start(workflow_id="order", inputs={"email": "ann"}).id)
        wait_fresh(served)
        assert rows(served, "SELECT status, input_hash FROM steps WHERE step = 'quote'") == [
            ["completed", None]
        ]


def test_a_usage_without_a_hash_has_the_bytes_that_earlier_releases_write():
    assert encode_usage(Usage(1, 2, 3, 4, 5, 6)) == b"\x98\x01\x02\x03\x04\x05\x06\x90\x90"
    assert decode_usage(encode_usage(Usage(input_hash="ab"))).input_hash == "ab"
