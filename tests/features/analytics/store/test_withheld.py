"""Tests which rows lose a fact because of encrypted data, and that responses say so."""

import os
import sqlite3
from contextlib import closing

import pytest

from node.features.analytics.row_builders.facts import EvaluatedFacts
from node.features.analytics.schema import EXECUTIONS, TABLES, ExecutionRow, RowBatch
from node.features.analytics.store import ingestion, jobs, part_writer
from node.features.analytics.store.catalog import REMOVALS_CHECKED, PartCatalog
from node.features.analytics.withheld import withheld_from_query
from node.identity.master_keys import new_key_text
from tests.features.analytics.node_helpers import run_sql, wait_fresh
from tests.features.analytics.rig import tables_with
from tests.features.analytics.store.ingester_rig import DAY_S, voter
from tests.support.nodes.embedded_node import embedded_node, run_cli
from tests.support.rigs.classification_rig import step
from tests.unit.coordinator.storage.test_history_copy import PLAN
from tests.waiting import eventually

pytestmark = pytest.mark.shard("privacy")

TABLES_OF_0_22 = (EXECUTIONS._replace(columns=EXECUTIONS.columns[:-2]), *TABLES[1:])
PRICE = step("price", "expression", expression="100 / inputs.amount") | {
    "policy": {"on_exhausted": "dead_letter"}
}
ORDER = {
    "language": 2,
    "subject": "inputs.email",
    "inputs": {"email": {"type": "string"}, "amount": {"type": "number"}, "items": {"type": "number"}},
    "facts": {"total": "node.price", "items": "node.count", "fee": "node.fee"},
    "nodes": [
        PRICE,
        step("count", "expression", expression="inputs.items"),
        step("fee", "expression", expression="3"),
    ],
    "edges": [{"source": "price", "target": "count"}, {"source": "count", "target": "fee"}],
}
SUMS = "SELECT count(*), sum(figures['total']), sum(figures['items']), sum(figures['fee']) FROM executions"


def assert_same_durations(node, client):
    """Compare the durations on every interface. This shares a node with the test below, because nodes are costly."""
    stored = dict(run_sql(node, "SELECT id, duration_s FROM executions")["rows"])
    assert {each.id: each.duration_s for each in client.list().executions} == stored
    for id, seconds in stored.items():
        assert client.get(id).duration_s == seconds
        query = {"query": f'{{ execution(id: "{id}") {{ durationS }} }}'}
        assert node.request("POST", "/v1/graphql", query)["data"]["execution"]["durationS"] == seconds
    assert f"{seconds:.3f} s" in run_cli("executions", "show", id, node=node).stdout
    assert f"{seconds:.3f} s" in run_cli("executions", "list", node=node).stdout
    [statistics] = node.request("GET", "/v1/statistics")["workflows"]
    insight = client.analytics.time("order")
    assert [statistics["p50_s"], statistics["p95_s"]] == pytest.approx(
        [insight["median_s"], insight["p95_s"]], abs=2e-6
    )


@pytest.mark.timeout(120)
def test_a_correction_withholds_a_fact_from_its_own_row_and_a_classification_from_all_rows(tmp_path):
    def sums():
        wait_fresh(node)
        answer = run_sql(node, SUMS)
        return *answer["rows"][0], {each["name"]: each["executions"] for each in answer["withheld"]}

    def start(amount):
        inputs = {"email": "ann@example.org", "amount": amount, "items": 1}
        return client.start(workflow_id="order", inputs=inputs).id

    (tmp_path / "key").write_text(new_key_text(os.urandom(32)))
    with (
        embedded_node(tmp_path / "n", "--master-key-file", str(tmp_path / "key")) as node,
        node.client() as client,
    ):
        client.register_workflow(ORDER, workflow_id="order")
        last = [client.wait(start(amount)) for amount in (1, 2, 4)][-1]
        assert sums() == (3, 175, 3, 9, {})
        assert_same_durations(node, client)

        client.wait(client.fork(last.id, "count", results={"price": 7}).id)
        failed = start(0)
        eventually(client.dead_letters.groups, what="a dead letter")
        client.dead_letters.resolve("dl-1", 7)
        client.wait(failed)
        assert sums() == (5, 175, 5, 15, {"total": 2})
        assert client.analytics.export(lambda data: None, "order").withheld[0]["executions"] == 2
        assert (
            client.analytics.sql(SUMS).withheld[0]["text"]
            in run_cli("analytics", "sql", SUMS, node=node).stderr
        )

        # Re-encrypting the corrected executions must not remove `total` either.
        assert run_cli("privacy", "classify", "order", "--step", "fee=payment", node=node).returncode == 0
        assert run_cli("privacy", "reclassify", "order", node=node).returncode == 0
        assert sums() == (5, 175, 5, None, {"total": 2, "fee": 5})

        classified = ORDER | {"inputs": ORDER["inputs"] | {"items": {"type": "number", "class": "health"}}}
        client.register_workflow(classified, workflow_id="order")
        client.wait(start(5))
        assert sums() == (6, 195, None, None, {"total": 2, "fee": 6, "items": 6})


@pytest.mark.parametrize("cause", ["correction", "definition", "data mark", "expired version"])
async def test_facts_that_the_last_release_removed_are_restored_unless_they_are_classified(
    tmp_path, monkeypatch, cause
):
    is_classified = cause != "correction"

    def facts_of(x):
        return (
            EvaluatedFacts({}, {}, ("total",))
            if x.id == "corrected"
            else EvaluatedFacts({"total": "5"}, {"total": 5.0})
        )

    async with voter(tmp_path) as node:
        for id in ("expired", "earlier", "corrected"):
            node.run(id, workflow_id="order")
        with monkeypatch.context() as older:
            older.setattr(part_writer, "TABLES", TABLES_OF_0_22)
            await node.take()  # These rows have no facts, as after a removal.
        with closing(sqlite3.connect(node.folder / "catalog.db")) as catalog, catalog:
            plan = b"another plan" if cause == "expired version" else PLAN.hash
            removal = ("default", "order", "total", plan, node.machine.now)
            catalog.execute("INSERT INTO sealed VALUES (?, ?, ?, ?, ?)", removal)
            catalog.execute("DELETE FROM meta WHERE name = ?", (REMOVALS_CHECKED,))
        with closing(sqlite3.connect(node.history)) as history, history:
            history.execute("DELETE FROM executions WHERE id = 'expired'")
        monkeypatch.setattr(ingestion, "fact_reader", lambda payload, plan: facts_of)
        monkeypatch.setattr(ingestion, "has_operator_values", lambda x: cause != "data mark")
        if cause == "definition":
            monkeypatch.setattr(ingestion.FactClassifier, "classified", lambda self, x, facts, **_: facts)

        node.restart_keeper()
        node.run("later", workflow_id="order")
        await node.take()

        assert node.sql("SELECT id, figures['total'], withheld FROM executions ORDER BY number") == [
            ("expired", None, ["total"]),
            ("earlier", None, ["total"]) if is_classified else ("earlier", 5.0, []),
            ("corrected", None, ["total"]),
            ("later", 5.0, []),
        ]
        assert bool(node.look(PartCatalog.suspended_removals)) != is_classified
        node.restart_keeper()
        assert not node.do(jobs.MaintainParts()).wants_history


async def test_files_of_the_last_release_are_copied_and_compacted_with_newer_ones(tmp_path, monkeypatch):
    monkeypatch.setattr(
        ingestion, "fact_reader", lambda payload, plan: lambda x: EvaluatedFacts({"a": "5"}, {"a": 5.0})
    )
    for name in ("old", "new"):
        (tmp_path / name).mkdir()
    async with voter(tmp_path / "old") as old, voter(tmp_path / "new") as new:
        old.run("first", workflow_id="order")
        with monkeypatch.context() as older:
            older.setattr(part_writer, "TABLES", TABLES_OF_0_22)
            await old.take()
        new.do(jobs.MaintainParts())
        with closing(sqlite3.connect(new.folder / "catalog.db")) as catalog, catalog:
            catalog.execute("INSERT INTO sealed VALUES ('default', 'order', 'a', x'00', 1e9)")
        assert new.adopt(old, *old.parts()) == 1
        assert new.sql("SELECT facts, migrated_from, withheld FROM executions") == [({}, None, ["a"])]

        old.run("second", workflow_id="order")
        await old.take()
        old.machine.now += 3 * DAY_S
        old.do(jobs.MaintainParts())
        assert len(old.parts()) == 1
        assert old.sql("SELECT id, figures['a'] FROM executions") == [("first", 5.0), ("second", 5.0)]


def test_a_response_lists_the_withheld_values_that_its_query_may_read_and_its_caller_may_see(tmp_path):
    rows = [
        ExecutionRow(name, number, "default", name, 1, "run", "completed", 0, 1, 0.0, withheld=withheld)
        for number, (name, withheld) in enumerate(
            [("order", ["a", "b", "steps.input_hash"]), ("hidden", ["c"])]
        )
    ]
    with tables_with(tmp_path, RowBatch(rows, [], []), workflows=[("default", "order")]) as tables:
        for sql, expected in {
            "SELECT count(*) FROM executions": [],
            "SELECT sum(figures['b']) FROM executions": ["b"],
            "SELECT facts['other'] FROM executions": [],
            "SELECT map_keys(FACTS) FROM executions": ["a", "b"],
            "FROM executions": ["a", "b"],
            "SELECT e FROM executions e": ["a", "b"],
            "SELECT count(input_hash) FROM steps": ["steps.input_hash"],
            "FROM steps": ["steps.input_hash"],
        }.items():
            result = tables.connection.sql(sql)
            columns = list(zip(result.columns, map(str, result.types), strict=True))
            assert [each.name for each in withheld_from_query(tables, sql, columns)] == expected, sql


async def test_a_classification_removes_a_fact_from_the_compressed_rows_of_its_own_batch(
    tmp_path, monkeypatch
):
    def facts_of(x):
        return (
            EvaluatedFacts({}, {}, ("a",)) if x.id == "classified" else EvaluatedFacts({"a": "5"}, {"a": 5.0})
        )

    monkeypatch.setattr(ingestion, "UNCOMPRESSED_ROWS_MAX", 4)
    monkeypatch.setattr(ingestion, "fact_reader", lambda payload, plan: facts_of)
    monkeypatch.setattr(ingestion.FactClassifier, "classified", lambda self, x, facts, **_: facts)
    async with voter(tmp_path) as node:
        ids = ["compressed", "compressed too", "buffered", "classified", "later"]
        for id in ids:
            node.run(id, workflow_id="order")
        await node.take()
        found = node.sql("SELECT id, facts, withheld FROM executions ORDER BY number")
        assert found == [(id, {}, ["a"]) for id in ids]
