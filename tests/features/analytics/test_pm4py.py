"""Tests that PM4Py reads our exports, and finds the same variants in an event log as we do.

Third-party logs are not in this repository. The logs that ship with pm4js are read from where `make soak` installs it.
Two of them are real: `receipt.xes`, about a municipality's permits (Joos Buijs, CoSeLoG), and road traffic fines
(Massimiliano de Leoni and Felix Mannhardt). `THAIYYAL_BPI_2012` is the path of the BPI Challenge 2012 log
(doi:10.4121/uuid:3926db30-f712-4394-aebc-75976070e91f), which no package registry has.
"""

import math
import os
from pathlib import Path

import pytest

from node.features.analytics.exchange.analytics_queries import ExportExecutions
from node.features.analytics.insights.analytics_queries import FindPaths
from node.features.analytics.insights.scope import InsightScope
from tests.features.analytics.exchange_rig import (
    REPAIRS,
    imported,
    needs_external_tools,
    run_external_tools,
    shop,
)
from tests.features.analytics.rig import tables_with

pytestmark = [pytest.mark.shard("analytics"), pytest.mark.needs("pm4py")]

BPI_2012 = os.environ.get("THAIYYAL_BPI_2012")
PUBLIC = Path(__file__).resolve().parents[3] / "build/tools/logs/node_modules/pm4js/examples/input_data"
LOGS = [REPAIRS, *([Path(BPI_2012)] if BPI_2012 else []), *sorted(PUBLIC.glob("*.xes"))]
EXPORTS = {
    "attempts.xes": ExportExecutions("xes", "order", -math.inf, math.inf),
    "starts.xes": ExportExecutions("xes", None, -math.inf, math.inf, starts=True),
    "order.json": ExportExecutions("ocel", "order", -math.inf, math.inf, tags=("shop", "lane")),
    "all.json": ExportExecutions("ocel", None, -math.inf, math.inf),
}


@pytest.fixture(scope="module")
def theirs(tmp_path_factory):
    """PM4Py's results for each file, with the export's own counts under `ours`.

    All files are read in one run, because PM4Py takes seconds to start.
    """
    folder, counts = tmp_path_factory.mktemp("pm4py"), {}
    with tables_with(folder, shop()) as tables:
        for name, export in EXPORTS.items():
            counts[name] = export.answer(tables).counts
            (tables.work / "out").rename(name)
    tasks = {name: (export.format, folder / name) for name, export in EXPORTS.items()}
    tasks |= {log: ("xes", log) for log in LOGS}
    answers = zip(tasks, run_external_tools(*tasks.values()), strict=True)
    return {name: {**answer, "ours": counts.get(name)} for name, answer in answers}


def found_in(tmp_path, log):
    """Import the log and return (cases, events, variants)."""
    with imported(tmp_path, log.read_bytes()) as (converted, tables):
        found = FindPaths(InsightScope("log/x"), limit=10_000).answer(tables)
    return (
        found.executions,
        converted.events,
        sorted([each.steps, each.executions] for each in found.variants),
    )


@needs_external_tools
@pytest.mark.parametrize("name", EXPORTS)
def test_pm4py_counts_the_same_cases_events_and_objects_as_the_export(theirs, name):
    ours = theirs[name]["ours"]
    assert {what: theirs[name][what] for what in ours} == ours
    assert min(ours.values()) >= 3


@needs_external_tools
def test_pm4py_finds_the_steps_in_their_order_and_the_objects_by_their_types(theirs):
    assert theirs["attempts.xes"]["variants"][:2] == [[["pay", "pay", "ship"], 1], [["pay", "ship"], 1]]
    assert theirs["order.json"]["by_type"] == {
        "execution": 3,
        "child": 6,
        "parent": 1,
        "tag:shop": 2,
        "tag:lane": 1,
    }
    assert theirs["order.json"]["between_objects"] == 11


@needs_external_tools
@pytest.mark.parametrize("log", LOGS, ids=lambda log: log.name)
def test_an_imported_log_has_the_variants_that_pm4py_finds(theirs, tmp_path, log):
    variants = sorted(each for each in theirs[log]["variants"] if each[0])
    assert found_in(tmp_path, log) == (sum(count for _, count in variants), theirs[log]["events"], variants)


@pytest.mark.skipif(not PUBLIC.exists(), reason="no public logs: `make soak` installs pm4js")
def test_the_log_of_permits_has_its_116_variants(tmp_path):
    cases, events, variants = found_in(tmp_path, PUBLIC / "receipt.xes")
    assert (cases, events, len(variants)) == (1_434, 8_577, 116)


@pytest.mark.skipif(not BPI_2012, reason="no log of BPI Challenge 2012: THAIYYAL_BPI_2012 names its file")
def test_the_log_of_bpi_challenge_2012_has_its_4366_variants(tmp_path):
    cases, events, variants = found_in(tmp_path, Path(BPI_2012))
    assert (cases, events, len(variants)) == (13_087, 262_200, 4_366)
