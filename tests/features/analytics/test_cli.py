"""Tests `thaiyyal-node analytics`, `doctor` and `client.analytics` on a real node with real executions."""

from __future__ import annotations

import csv
import io
import json
import os
import re
import signal
import sys
from concurrent.futures import ThreadPoolExecutor
from urllib.request import urlopen

import pytest

from cli.main import main
from tests.features.analytics.node_helpers import QUICK, processes, rows
from tests.features.masking import mask_numbers
from tests.support.nodes import fork_server
from tests.support.nodes.node_process import node
from tests.support.system.terminal import copied, on_terminal
from tests.transcripts import transcribed
from tests.unit.cli.conftest import Result
from tests.waiting import eventually
from thaiyyal.client import ApiError, Start

pytestmark = [pytest.mark.shard("analytics"), pytest.mark.timeout(120)]

SIDE = 48
BY_STATUS = "select status, count(*) n from executions where workflow = 'order' group by all order by 1"
ODD = (
    """select null a, -5 a, '=1+1' "NAME", chr(27) || '[2J[red]x' || chr(10) || 'é,"' e, [1, 2] l, 1 / 3 f"""
)


def order(charge):
    return {
        "language": 2,
        "nodes": [
            {"id": "check", "type": "expression", "data": {"expression": "1 / inputs.items.length()"}},
            {"id": "charge", "type": "delay", "data": {"duration": charge}},
            {"id": "each", "type": "for_each", "data": {"items": "{{ inputs.items }}"}},
            {"id": "item", "type": "delay", "data": {"duration": "1ms"}},
        ],
        "edges": [
            {"source": "check", "target": "charge"},
            {"source": "charge", "target": "each"},
            {"source": "each", "sourceHandle": "item", "target": "item"},
        ],
    }


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    with node(tmp_path_factory.mktemp("cli") / "n", "--slots", "1") as running:
        yield running


@pytest.fixture(scope="module")
def orders(served):
    with served.client() as client:
        client.register_workflow(QUICK, workflow_id="tell-the-team")
        items = [[], *([1] * (2 + each % 2) for each in range(SIDE - 1))]
        for charge in ("10ms", "3s"):
            client.register_workflow(order(charge), workflow_id="order")
            for started in client.batch(
                [Start(workflow_id="order", inputs={"items": some}) for some in items]
            ):
                client.wait(started.id)
    count = "select count(*) from executions"
    eventually(lambda: rows(served, count) == [[2 * SIDE]], what="all are taken over")


@pytest.fixture
def command(served, capsys, monkeypatch):
    monkeypatch.setenv("THAIYYAL_NODE", served.address)

    def run(*arguments, given=b""):
        monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(given)))
        with pytest.raises(SystemExit) as ended:
            main(arguments)
        return Result(ended.value.code, *capsys.readouterr())

    return run


@pytest.fixture
def analytics(command, orders):
    return lambda *arguments, **more: command("analytics", *arguments, **more)


def checks(command, name):
    return [each for each in json.loads(command("doctor", "--json").out)["findings"] if each["check"] == name]


def test_doctor_starts_no_process_if_there_are_no_slos(served, command):
    before = processes(served, "reader")
    assert checks(command, "goals") == checks(command, "analytics") == []
    assert set(processes(served, "reader")) <= set(before)


def test_a_comparison_says_first_that_it_is_slower_and_then_in_which_step(analytics):
    status, out, err = analytics("compare", "order", "--versions", "1,2")
    first, second = out.splitlines()[:2]
    assert status == 0
    failed = next(line for line in out.splitlines() if line.startswith("failed"))
    assert re.search(r"\b2\b.*\border\b", first)
    assert mask_numbers(first) == transcribed()
    assert mask_numbers(second) == transcribed("charge")
    assert failed == transcribed()
    assert err == transcribed()
    assert err.splitlines()[-1] not in out


def test_time_and_paths_name_the_step_and_fold_the_loop(analytics):
    lines = analytics("time", "order", "--last", "1h", "--version", "2").out.splitlines()
    assert lines[0] == transcribed("order", 2, SIDE)
    steps = lines[next(at for at, line in enumerate(lines) if line.startswith("STEP")) + 1 :]
    assert (steps[0].split()[0], mask_numbers(steps[0])) == ("charge", transcribed())
    _, out, err = analytics("paths", "order", "--limit", "1")
    usual, rare = (line.split("\t") for line in out.splitlines())
    assert (usual[0], usual[-1]) == (str(2 * SIDE - 2), "check > charge > each > item ×2–3")
    assert (rare[0], rare[2], rare[-1]) == ("2", "2", transcribed(1))
    assert "thaiyyal-node analytics paths order --limit 2" in err


@pytest.mark.parametrize(
    ("arguments", "hint"),
    [
        ("time Ordr", transcribed("'order'")),
        ("compare ordr", transcribed("'order'")),
        ("anomalies ordr", transcribed("'order'")),
        ("paths order@2", transcribed("order --version 2")),
        ("paths order --before 2020-01-01", transcribed("order", 2 * SIDE)),
        ("time order --version 7", transcribed("--version")),
        ("compare order --periods 2019-11,2019-12", transcribed("2019-11-01", "2019-12-01")),
    ],
)
def test_an_empty_result_suggests_what_to_try(analytics, arguments, hint):
    status, out, err = analytics(*arguments.split())
    assert (status, out) == (0, "")
    assert err == hint


def test_anomalies_without_enough_history_point_to_a_comparison(analytics):
    status, out, err = analytics("anomalies", "order")
    assert (status, out) == (0, "")
    assert "thaiyyal-node analytics compare" in err


def test_a_query_file_is_read_as_windows_saves_it(analytics, tmp_path):
    content = "-- Größe\r\nselect 'café', $n + 1;\r\n\r\n\x1a".encode("utf-8-sig")
    (tmp_path / "a query.SQL").write_bytes(content)
    for source in (["--file", str(tmp_path / "a query.SQL")], [str(tmp_path / "a query.SQL")], ["-"]):
        assert analytics("sql", *source, "--param", "n=2", given=content)[:2] == (0, "café\t3\n")


@pytest.mark.parametrize("comment", ["-- which ones", "--which", "----", "-- a=b"])
def test_a_query_may_start_with_a_comment_and_retains_its_description(analytics, comment):
    sql = f"{comment}\nselect 1"
    assert analytics("sql", sql)[:2] == (0, "1\n")
    analytics("queries", "set", "one", "select 2", "--about", "the first")
    kept = json.loads(analytics("queries", "set", "one", sql, "--json").out)
    assert json.loads(analytics("queries", "delete", "one", "--json").out) == {"deleted": "one"}
    assert (kept["sql"], kept["about"]) == (sql, "the first")


def test_a_period_may_start_in_the_year_1(analytics):
    assert analytics("time", "order", "--since", "0001-01-01")[0] == 0
    found = json.loads(analytics("time", "order", "--since", "0001-01-01", "--json").out)
    assert found["since"] == "0001-01-01T00:00:00.000Z"


def test_cells_stay_text_in_every_output_format(analytics):
    assert analytics("sql", ODD).out == '\t-5\t=1+1\t [2J[red]x é,"\t[1, 2]\t0.3333333333333333\n'
    text = '\x1b[2J[red]x\né,"'
    assert list(csv.reader(io.StringIO(analytics("sql", ODD, "--csv").out))) == [
        ["a", "a", "NAME", "e", "l", "f"],
        ["", "-5", "'=1+1", text, "[1, 2]", "0.3333333333333333"],
    ]
    _, out, err = analytics("sql", ODD, "--json")
    assert (json.loads(out)["rows"], err) == ([[None, -5, "=1+1", text, [1, 2], 1 / 3]], "")


def test_a_narrow_terminal_shows_whole_cells_without_escape_sequences(served):
    command = [*fork_server.AS_SCRIPT, "analytics", "sql", ODD, "--node", served.address]
    status, screen = on_terminal(command, columns=30)
    assert (status, "\x1b[2J" in screen) == (0, False)
    assert copied(screen)[:2] == [
        "   a   a  NAME  e               l              f",
        'NULL  -5  =1+1   [2J[red]x é,"  [1, 2]  0.333333',
    ]


@pytest.mark.parametrize(
    ("arguments", "expected", "text"),
    [
        (["sql"], 2, transcribed()),
        (["sql", "select 1", "--saved", "x"], 2, transcribed()),
        (["sql", "-"], 2, transcribed()),
        (["sql", "missing.sql"], 2, transcribed("missing.sql")),
        (["sql", "select 1", "--csv", "--json"], 2, transcribed()),
        (["sql", "select $w"], 4, transcribed("--param NAME=VALUE")),
        (["sql", "select (chr(27) || '[2J')::int"], 4, transcribed("Could not convert")),
        (["sql", "from range(10001)"], 4, transcribed("answer_rows_max")),
        (["sql", "--saved", "none"], 4, transcribed("thaiyyal-node analytics queries list")),
        (["tables", "step"], 2, transcribed("steps")),
        (["compare", "order", "--versions", "3"], 2, transcribed("3,4")),
        (["time", "order", "--last", "7"], 4, transcribed("--last")),
        (["slos", "set", "order", "--share", "99"], 2, transcribed("99%", "0.99")),
        (["slos", "set", "order", "--share", "100%"], 2, transcribed()),
        (["slos", "set", "order", "--share", "99%", "--over", "28"], 2, transcribed("1h", "366d")),
        (["slos", "delete", "order", "--all-tenants"], 2, transcribed("--all-tenants")),
    ],
)
def test_errors_have_a_message_and_an_exit_status(analytics, arguments, expected, text):
    status, out, err = analytics(*arguments)
    assert (status, out, "\x1b" in err) == (expected, "", False)
    assert err == text


def test_the_tables_workflows_and_status_commands_list_the_available_data(analytics):
    assert [line.split("\t")[0] for line in analytics("tables").out.splitlines()] == [
        "executions",
        "steps",
        "waits",
    ]
    columns = analytics("tables", "Steps").out.splitlines()
    assert [line for line in columns if line.startswith("queued_s\tDOUBLE\t")] == [transcribed()]
    assert f"order\t{2 * SIDE}\t" in analytics("workflows").out
    assert "more: " not in analytics("workflows").err
    [voter] = analytics("status").out.splitlines()
    assert int(voter.split("\t")[2]) >= 2 * SIDE


def test_a_burning_slo_is_listed_and_doctor_reports_it(analytics, command):
    terms = ("--within", "500ms", "--share", "99,9 %", "--over", "4w", "--notify", "tell-the-team")
    goal = json.loads(analytics("slos", "set", "order", *terms, "--json").out)
    assert (goal["within_s"], goal["share"], goal["over_s"]) == (0.5, 0.999, 28 * 86400)
    assert analytics("slos").out.split("\t")[:3] == ["order", "burning", "99.9 % in 500ms, 28d"]
    assert re.search(rf"\b{2 * SIDE}\b", analytics("slos", "show", "order").out)
    [found] = checks(command, "goals")
    assert (found["verdict"], mask_numbers(found["text"])) == ("warn", transcribed("order"))
    assert "thaiyyal-node analytics slos show order" in found["what_to_do"]
    assert json.loads(analytics("slos", "delete", "order", "--json").out) == {"deleted": "order"}
    assert analytics("slos", "list").err == transcribed()


def test_a_rejected_panel_does_not_affect_the_other_panels_of_a_dashboard(analytics, tmp_path):
    assert analytics("queries", "set", "ends", "-", "--about", "How", given=BY_STATUS.encode()).status == 0
    assert analytics("queries", "show", "ends").out == f"{BY_STATUS}\n"
    assert analytics("sql", "--saved", "ends").out == f"completed\t{2 * SIDE - 2}\nfailed\t2\n"
    panels = [
        {"title": "Bad", "sql": "select step::int from steps", "show": "table"},
        {"title": "[red]Ends", "query": "ends", "show": "bars"},
    ]
    file = tmp_path / "week.json"
    file.write_text(json.dumps({"titel": "Week", "panels": panels}))
    assert analytics("dashboards", "set", "week", str(file)).err == transcribed("title")
    file.write_text(json.dumps({"title": "Week", "panels": panels}))
    assert analytics("dashboards", "set", "week", str(file)).status == 0
    assert json.loads(analytics("dashboards", "show", "week", "--definition").out) == json.loads(
        file.read_text()
    )
    status, out, _ = analytics("dashboards", "show", "week")
    assert (status, "refused: Conversion Error" in out) == (1, True)
    assert out.splitlines()[-4:-1] == ["[red]Ends", "status      n", f"completed  {2 * SIDE - 2}  {'━' * 30}"]
    assert analytics("dashboards", "list").out.startswith("week\t2\t")
    assert json.loads(analytics("dashboards", "delete", "week", "--json").out) == {"deleted": "week"}
    assert analytics("queries", "delete", "ends").status == 0
    assert analytics("queries", "list").err == transcribed()


def test_the_client_fetches_all_pages_of_a_list(served, orders, monkeypatch):
    monkeypatch.setattr("thaiyyal.api.analytics.queries._PAGE_SIZE", "1")
    with served.client() as client:
        for name in "ab":
            client.analytics.put_query(name, "select 1")
            client.analytics.put_slo(name, workflow="tell-the-team", share=0.5)
        assert [each["name"] for each in client.analytics.queries()] == ["a", "b"]
        assert [each["name"] for each in client.analytics.slos()["items"]] == ["a", "b"]
        for name in "ab":
            client.analytics.delete_query(name)
            client.analytics.delete_slo(name)


def test_a_query_whose_process_died_is_not_retried(served):
    def is_running():
        with urlopen(served.address + "/metrics") as answer:
            return b"thaiyyal_analytics_queries_running 1" in answer.read()

    with served.client() as client, ThreadPoolExecutor() as threads:
        client.analytics.sql("select 1")
        readers = processes(served, "reader")
        for pid in readers:
            os.kill(pid, signal.SIGSTOP)
        doomed = threads.submit(client.analytics.sql, "select 2")
        eventually(is_running, what="it runs")
        for pid in readers:
            os.kill(pid, signal.SIGKILL)
        with pytest.raises(ApiError, check=transcribed()):
            doomed.result()
