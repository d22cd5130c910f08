"""Tests the `analytics` step, and facts that read encrypted values, on a real node."""

import json
import re
import sqlite3
from contextlib import closing
from urllib.error import HTTPError

import pytest

from node.coordinator.compiler import language_compiler
from node.coordinator.payload_validation import check_payload
from node.coordinator.state.executions.execution import decode_execution
from node.coordinator.state.state import decode_control
from node.errors import Overloaded, RequestInvalid, TooLarge, Unavailable
from node.features.analytics.analytics_queries import Select
from node.features.analytics.row_builders.facts import EvaluatedFacts, fact_reader
from node.features.analytics.schema import RowBatch
from node.language.catalogue.steps import ENTRIES
from node.language.steps.base import StepType
from node.worker.broker.access_broker import (
    AccessBroker,
    AccessSession,
    StepRefused,
    is_retryable_broker_error,
)
from node.worker.messages import SegmentKind, TaskFrame
from node.worker.python_steps.user_steps import BUILTIN_NAMES
from tests.features.analytics.rig import tables_with
from tests.process.privacy.test_encryption import found_in_files
from tests.support.nodes.cluster_process import running_cluster
from tests.support.nodes.node_process import node, run_cli
from tests.support.rigs.classification_rig import options, person, register, run, step
from tests.support.rigs.language_v2_rig import output, v2
from tests.transcripts import transcribed
from tests.waiting import eventually

pytestmark = pytest.mark.shard("analytics")

EMAIL = "xyzzy48211@example.org"
COUNT = "SELECT count(*) AS n FROM executions WHERE workflow = $name"


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    folder = tmp_path_factory.mktemp("step")
    with node(folder / "n", *options(folder)) as running:
        yield running


def query_workflow(**data):
    return {"language": 2, "nodes": [step("ask", "analytics", **data)]}


def run_inline(request, workflow, **inputs):
    return request("POST", "/v1/executions", {"workflow": workflow, "inputs": inputs, "wait_s": 30})


def facts_in_history(served, id):
    def read():
        with closing(
            sqlite3.connect(f"file:{next(served.data_dir.rglob('history.db'))}?mode=ro", uri=True)
        ) as db:
            for (record,) in db.execute("SELECT record FROM executions").fetchall():
                if (x := decode_execution(record)).id == id:
                    [(control, payload)] = db.execute(
                        "SELECT control, payload FROM plans WHERE hash = ?", (x.plan,)
                    )
                    return fact_reader(payload, decode_control(control))(x)
        return None

    served.request("POST", "/v1/analytics/sql", {"sql": "SELECT 1"})  # A query flushes the history.
    return eventually(read, what="its record")


def test_the_catalogue_example_returns_its_documented_result(served):
    example = ENTRIES["analytics"].example
    assert (
        run_inline(served.request, query_workflow(**example.data))["final_output"]["rows"]
        == example.has["rows"]
    )


def test_a_step_gets_rows_with_facts_of_its_own_tenant_alone(served):
    register(
        served, "sale", step("one", "number", value=1), facts={"amount": "inputs.amount", "to": "inputs.to"}
    )
    for amount in (5, 7):
        run(served, "sale", amount=amount, to="TH", big="x" * 100_000)
    sql = "SELECT facts['to'] AS land, sum(figures['amount']) AS sum FROM executions WHERE workflow = $w GROUP BY 1;"
    workflow = query_workflow(sql=sql, params={"w": "{{ inputs.w }}"})
    found = run_inline(served.request, workflow, w="sale")["final_output"]
    assert found.pop("complete_until")
    columns = [{"name": "land", "type": "VARCHAR"}, {"name": "sum", "type": "DOUBLE"}]
    assert found == {"rows": [{"land": "TH", "sum": 12}], "columns": columns, "gaps": []}
    assert run_inline(served.request, workflow, w="x' OR '' = '")["final_output"]["rows"] == []
    assert run_inline(person(served, "author", "other"), workflow, w="sale")["final_output"]["rows"] == []


def test_a_step_runs_a_saved_query_of_its_tenant(served):
    served.request("PUT", "/v1/analytics/queries/count", {"sql": COUNT})
    workflow = query_workflow(query="count", params={"name": "counted"})
    assert run_inline(served.request, workflow)["final_output"]["rows"] == [{"n": 0}]
    assert run_inline(person(served, "admin", "other"), workflow)["error"]["code"] == "not_found"


@pytest.mark.parametrize(
    ("sql", "code", "text"),
    [
        ("SELECT nope FROM executions", "query_invalid", transcribed("nope")),
        ("SELECT 1 AS a, 2 AS a", "query_invalid", transcribed("'a'")),
        ("FROM range(10001)", TooLarge.code, transcribed("answer_rows_max")),
    ],
)
def test_an_invalid_query_is_not_retried(served, sql, code, text):
    workflow = query_workflow(sql=sql)
    workflow["nodes"][0]["policy"] = {"retry": {"max_attempts": 2, "initial_interval_s": 60, "jitter": 0}}
    error = run_inline(served.request, workflow)["error"]
    assert (error["code"], error["message"].splitlines()[0]) == (code, text)


def test_overloaded_and_unavailable_errors_are_retryable():
    assert is_retryable_broker_error(Overloaded("busy", limit="queries_waiting_max"))
    assert is_retryable_broker_error(Unavailable("no voter"))


def test_a_classified_parameter_appears_in_no_file_and_in_no_error_shown_to_viewers(served):
    ask = step("ask", "analytics", sql="SELECT $who::INTEGER", params={"who": "{{ inputs.who }}"})
    register(served, "marked", ask, subject="inputs.who")
    id = run(served, "marked", who=EMAIL)["id"]
    assert EMAIL in served.request("GET", f"/v1/executions/{id}")["error"]["message"]
    assert EMAIL not in json.dumps(person(served, "viewer")("GET", f"/v1/executions/{id}?steps=1"))
    assert (found_in_files(served.data_dir, EMAIL), EMAIL in served.log_text()) == ([], False)


def test_facts_of_classified_values_are_withheld_even_after_reencryption(served):
    steps = (
        step("card", "number", "payment", value=4),
        step("hello", "expression", expression="'hi ' + inputs.who"),
    )
    facts = {
        "card": "node.card ?? 0",
        "who": "inputs.who ?? ''",
        "hello": "length(node.hello)",
        "n": "inputs.n",
    }
    register(served, "late", *steps, facts=facts)
    id = run(served, "late", who="ann", n=1)["id"]
    assert facts_in_history(served, id) == EvaluatedFacts(
        {"who": "ann", "hello": "6", "n": "1"}, {"hello": 6, "n": 1}, ("card",)
    )
    with served.client() as client:
        client.classification.put("late", subjects=["inputs.who"])
        assert client.classification.reclassify("late").encrypted == 1
    assert facts_in_history(served, id) == EvaluatedFacts({"n": "1"}, {"n": 1}, ("card", "who", "hello"))


@pytest.mark.slow
def test_with_payload_encryption_there_are_no_facts_but_the_step_works(tmp_path):
    with node(tmp_path / "n", *options(tmp_path), "--encrypt-payloads") as encrypting_node:
        workflow = query_workflow(sql="SELECT $a AS a", params={"a": "{{ inputs.a }}"})
        view = run_inline(
            encrypting_node.request, workflow | {"facts": {"a": "inputs.a", "b": "inputs.b ?? 1"}}, a=2
        )
        assert view["final_output"]["rows"] == [{"a": 2}]
        assert facts_in_history(encrypting_node, view["id"]) == EvaluatedFacts({}, {}, ("a", "b"))


def test_policies_that_hide_a_workflow_deny_the_step_to_its_author_and_its_starter(served):
    admin, author, starter = (person(served, role, "ruled") for role in ("admin", "author", "operator"))
    report = {"id": "report", "workflow": query_workflow(sql="SELECT 1 AS one")}
    start = {"workflow_id": "report", "wait_s": 30}
    hiding = (
        'forbid (principal, action == Action::"executions:read", resource == Workflow::"salaries") '
        'unless { principal in Role::"admin" };'
    )
    admin("POST", "/v1/workflows", report)
    admin("PUT", "/v1/access/rules", {"text": hiding.replace("executions:read", "executions:start")})
    assert starter("POST", "/v1/executions", start)["status"] == "completed"
    admin("PUT", "/v1/access/rules", {"text": hiding})
    error = starter("POST", "/v1/executions", start)["error"]
    assert error["code"] == "step_refused"
    permit = re.search(r"permit \(.*", error["message"])[0]
    admin("PUT", "/v1/access/rules", {"text": hiding + permit})
    assert starter("POST", "/v1/executions", start)["final_output"]["rows"] == [{"one": 1}]
    assert run_inline(admin, report["workflow"])["error"]["code"] == "step_refused"
    with pytest.raises(HTTPError) as refused:
        author("POST", "/v1/workflows", report | {"workflow": query_workflow(sql="FROM executions")})
    detail = refused.value.read().decode()
    assert (refused.value.code, "salaries" in detail) == (403, False)
    assert json.loads(detail)["detail"] == transcribed()
    with pytest.raises(HTTPError, match="403") as refused:
        run_inline(author, report["workflow"])
    refused.value.close()
    admin("POST", "/v1/workflows", report | {"workflow": query_workflow(sql="SELECT 2")})


@pytest.mark.slow
def test_a_step_on_a_node_without_a_history_is_answered_by_a_voter(tmp_path):
    with running_cluster(tmp_path, voters=3) as cluster:
        worker = cluster.add("w0", options=("--labels", "at=worker"))
        cluster.wait_formed(voters=3, up=4)
        worker.request("PUT", "/v1/analytics/queries/count", {"sql": COUNT})
        register(worker, "counted", step("one", "number", value=1))
        run(worker, "counted")
        workflow = query_workflow(query="count", params={"name": "counted"}) | {
            "policy": {"labels": {"at": "worker"}}
        }
        view = run_inline(worker.request, workflow)
        assert view["error"] is None
        assert view["final_output"]["rows"] == [{"n": 1}]


async def test_the_access_broker_gives_rows_only_to_analytics_steps_and_nothing_else_to_them():
    kind = SegmentKind(True, "ask", "analytics", 2, 2, python_steps=("own",), analytics_steps=("ask",))
    visit = AccessSession(TaskFrame(None), ("x", 0, (), 1), kind)
    for name, what in (("own", "rows"), ("ask", "secret")):
        with pytest.raises(StepRefused, check=transcribed()):
            await AccessBroker(None).handle_request(visit, name, what, "{}")


def test_without_a_node_it_says_that_it_needs_one(tmp_path):
    (tmp_path / "w.json").write_text(json.dumps(query_workflow(sql="SELECT 1")))
    done = run_cli("run", "--local", str(tmp_path / "w.json"))
    assert (done.returncode, done.stdout) == (1, transcribed())


@pytest.mark.parametrize(
    ("data", "problem"),
    [
        ({"sql": "SELECT {{ inputs.a }}"}, transcribed("params")),
        ({"sql": "SELECT 1", "query": "q"}, transcribed()),
        ({}, transcribed("sql", "query")),
        ({"sql": "SELECT $a", "params": {"$a": 1}}, transcribed("$")),
        ({"sql": "SELECT $a", "params": {"a": {"b": 1}}}, transcribed("object")),
        ({"sql": "SELECT $a", "params": {"a": "{{ secrets.KEY }}"}}, transcribed()),
    ],
)
def test_an_invalid_step_is_rejected_by_validation(data, problem):
    [found] = check_payload(json.dumps(query_workflow(**data))).problems
    assert found.message == problem


async def test_the_step_does_not_replace_a_custom_type_of_its_name():
    own = StepType("analytics", (), "write", lambda step, *_: dict(step.data), needs_data=False)
    async with v2(step_types={"analytics": own}) as it:
        view = await it.run(query_workflow(event="paid", sql="{{ inputs.a }}"), {"a": 1})
    assert output(view) == {"event": "paid", "sql": 1}
    assert "analytics" not in BUILTIN_NAMES


def test_with_node_labels_the_data_distinguishes_the_step_from_a_python_step():
    def python_steps(**data):
        payload = query_workflow(**data) | {"policy": {"labels": {"at": "there"}}}
        return [each.name for each in language_compiler()(json.dumps(payload).encode()).python_steps]

    assert (python_steps(sql="SELECT 1"), python_steps(event="paid")) == ([], ["analytics"])


def test_a_test_run_in_the_editor_runs_the_query(served):
    workflow = query_workflow(sql="SELECT $a AS a", params={"a": 1})
    started = served.request("POST", "/v1/trials", {"workflow": workflow, "step": "ask", "wait_s": 30})
    assert '"rows": [{"a": 1}]' in json.dumps(started)


def test_parameters_are_bound_with_their_types_and_the_statement_is_still_validated(tmp_path):
    params = {"T": "'); --", "n": 2, "f": 0.5, "b": True, "z": None, "all": ["a", "b"], "unused": 1}
    sql = "/* ; */ SELECT 'é;', $t, $f, $b, $z, 'b' IN $all, to_days($n) FROM range(9) LIMIT $n ; -- (the end"
    with tables_with(tmp_path, RowBatch()) as tables:
        rows = json.loads(Select(sql, params=params).answer(tables).rows)
        assert rows == [["é;", "'); --", 0.5, True, None, True, 172_800]] * 2
        assert Select("SELECT $n -- no end", params=params).answer(tables).count == 1
        for wrong, text in [
            ("SELECT $other", transcribed("$other")),
            ("SELECT ?", transcribed()),
            ("FROM read_text($t)", transcribed()),
            ("FROM query($t)", transcribed()),
            ("SELECT $n; SELECT 2", transcribed(2)),
        ]:
            with pytest.raises(RequestInvalid, check=text):
                Select(wrong, params=params).answer(tables)
