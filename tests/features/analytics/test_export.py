"""Tests table exports: every format contains the selected executions and escapes text correctly."""

import csv
import json
import math
from xml.etree import ElementTree

import pytest

from node.errors import TooLarge
from node.features.analytics.exchange import limits
from node.features.analytics.exchange.analytics_queries import ExportExecutions
from node.features.analytics.schema import TABLES
from tests.features.analytics.exchange_rig import DAY_US, NASTY, START_US, imported, shop
from tests.features.analytics.rig import tables_with

pytestmark = [pytest.mark.also_in("analytics"), pytest.mark.needs("pm4py")]

XES = "{http://www.xes-standard.org/}"


@pytest.fixture(scope="module")
def tables(tmp_path_factory):
    with tables_with(tmp_path_factory.mktemp("export"), shop()) as tables:
        yield tables


def export(tables, form, workflow="order", since=-math.inf, until=math.inf, **more):
    out = tables.work / "out"
    out.unlink(missing_ok=True)
    exported = ExportExecutions(form, workflow, since, until, **more).answer(tables)
    assert exported.bytes == out.stat().st_size
    return exported.counts, out.absolute()


def attributes(element):
    return {each.get("key"): each.get("value") for each in element if "key" in each.attrib}


@pytest.mark.parametrize("table", TABLES, ids=lambda table: table.name)
def test_parquet_has_the_rows_of_the_workflow_without_test_runs(tables, table):
    counts, _ = export(tables, "parquet", table=table.name)
    wanted = f"FROM {table.name} WHERE workflow = 'order' AND kind = 'run'"
    assert tables.rows(f"SELECT count(*) {wanted}") == [(counts["rows"],)]
    as_text = "SELECT each::VARCHAR FROM ({}) each ORDER BY 1"
    assert tables.rows(as_text.format("FROM read_parquet('work/out')")) == tables.rows(as_text.format(wanted))


def test_csv_escapes_formulas_and_preserves_large_numbers(tables):
    with export(tables, "csv")[1].open(newline="") as file:
        first, _, last = csv.DictReader(file)
    assert (first["number"], first["ended_at"], first["parent"]) == (
        str(2**60),
        "2024-10-04T00:00:03.000000Z",
        "",
    )
    assert (last["label"], json.loads(last["tags"])) == ("'-1+1", {"shop": NASTY})
    with export(tables, "csv", table="steps")[1].open(newline="") as file:
        steps = [(row["step"], row["critical"], row["ran_s"]) for row in csv.DictReader(file)]
    assert steps[-2:] == [(f"'{NASTY}", "false", "0.25"), ("ship", "false", "0.25")]


@pytest.mark.parametrize(("form", "what"), [("parquet", "rows"), ("csv", "rows"), ("xes", "cases")])
def test_a_period_includes_its_start_and_excludes_its_end(tables, form, what):
    second, third = ((START_US + day * DAY_US) / 1e6 + 2 for day in (1, 2))
    assert export(tables, form, since=second, until=third)[0][what] == 1
    assert export(tables, form, None)[0][what] == 9
    assert export(tables, form, "' OR true OR '")[0][what] == 0


def test_xes_has_a_trace_for_each_execution_and_an_event_for_each_attempt(tables):
    counts, file = export(tables, "xes")
    log = ElementTree.parse(file).getroot()
    traces = log.findall(f"{XES}trace")
    assert (
        counts
        == {"cases": len(traces), "events": len(log.findall(f".//{XES}event"))}
        == {"cases": 3, "events": 7}
    )
    assert [each.get("prefix") for each in log.findall(f"{XES}extension")] == [
        "concept",
        "time",
        "lifecycle",
        "org",
    ]
    assert attributes(traces[0]).items() >= {"concept:name": "o0", "tag_lane": "a", "fact_sum": "9.0"}.items()
    keys = ("concept:name", "lifecycle:transition", "org:resource", "start_timestamp", "time:timestamp")
    assert [tuple(map(attributes(event).get, keys)) for event in traces[0].findall(f"{XES}event")][:2] == [
        ("pay", "ate_abort", "n1", "2024-10-04T00:00:00.750000+00:00", "2024-10-04T00:00:01.000000+00:00"),
        ("pay", "complete", "n1", "2024-10-04T00:00:01.750000+00:00", "2024-10-04T00:00:02.000000+00:00"),
    ]
    pictured = NASTY.translate({0: "␀", 0x1B: "␛", 0xFFFF: "\ufffd"})
    assert (
        attributes(traces[2].find(f"{XES}event"))["concept:name"]
        == attributes(traces[2])["tag_shop"]
        == pictured
    )


@pytest.mark.parametrize("starts", [False, True])
def test_an_export_that_is_imported_has_the_same_steps(tables, tmp_path, starts):
    steps = "SELECT step, status = 'completed', epoch(ended_at), ran_s, node FROM steps WHERE {} ORDER BY ended_at"
    wanted = tables.rows(steps.format("execution_id IN ('o0', 'o1')"))
    counts, file = export(tables, "xes", starts=starts)
    with imported(tmp_path, file.read_bytes()) as (converted, again):
        assert again.rows(steps.format("execution_id <> 'log/x/o2'")) == wanted
        assert again.rows("SELECT id FROM executions WHERE status = 'failed'") == [("log/x/o2",)]
    assert converted.events == counts["events"] == (14 if starts else 7)


def test_in_ocel_parents_children_and_chosen_tags_are_objects_with_events(tables):
    counts, file = export(tables, "ocel", tags=("shop", "none"))
    log = json.loads(file.read_bytes())
    assert (
        counts
        == {"objects": len(log["objects"]), "events": len(log["events"])}
        == {"objects": 12, "events": 10}
    )
    types = {each["id"]: each["type"] for each in log["objects"]}
    assert types == {
        **dict.fromkeys(["o0", "o1", "o2"], "execution"),
        **dict.fromkeys(["s0", "s1", "s2", "m0", "m1", "m2"], "child"),
        **dict.fromkeys(["tag:shop=berlin", f"tag:shop={NASTY}"], "tag:shop"),
        "batch": "parent",
    }
    related = {each["id"]: [one["objectId"] for one in each["relationships"]] for each in log["events"]}
    assert related["o1#1"] == ["o1", "batch", "tag:shop=berlin"]
    assert related["o1#2"] == ["o1", "batch", "s1", "tag:shop=berlin"]
    assert {id for ids in related.values() for id in ids} == types.keys()
    assert {each["name"] for each in log["objectTypes"]} == set(types.values())
    assert {each["name"] for each in log["eventTypes"]} == {each["type"] for each in log["events"]}


def test_in_ocel_a_child_that_is_exported_too_is_one_object(tables):
    objects = json.loads(export(tables, "ocel", None)[1].read_bytes())["objects"]
    assert sorted(each["type"] for each in objects) == ["execution"] * 9 + ["parent"]


def test_an_empty_export_is_a_valid_file(tables):
    assert ElementTree.parse(export(tables, "xes", "none")[1]).getroot().tag == f"{XES}log"
    assert json.loads(export(tables, "ocel", "none")[1].read_bytes())["events"] == []
    assert export(tables, "csv", "none")[1].read_text().count("\n") == 1


@pytest.mark.parametrize("form", ["parquet", "csv", "xes", "ocel"])
def test_an_export_that_takes_too_much_disk_is_refused(tables, monkeypatch, form):
    monkeypatch.setattr(limits, "export_bytes_max", 600)
    with pytest.raises(TooLarge, match="export_bytes_max"):
        export(tables, form)
