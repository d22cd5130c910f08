"""`thaiyyal-node workflows optimizations`, against a node in this process."""

import asyncio
import json
import subprocess
import sys

import pytest
from msgspec.structs import replace

from cli.main import _run
from cli.optimizer import experiments as trying_command
from node.features.optimizer.analysis import recent_usage
from node.features.optimizer.analytics_queries import FindSuggestions, RuleResult
from node.features.optimizer.rows import AnalysisSummary
from node.features.optimizer.state import RecordAnalysis
from node.features.optimizer.suggestion import Evidence
from tests.features.masking import mask_numbers
from tests.features.optimizer.experiment_rig import KEY, WRITE, experiment_rig, found, order
from tests.features.optimizer.rig import SINCE
from tests.features.optimizer.simulation.rig import slot_columns
from tests.support.rigs.approvals_rig import approvals_node, token
from tests.transcripts import note_command, transcribed

pytestmark = pytest.mark.shard("optimizer")

QUICK = ("--steps", "30%,60%", "--every", "1m", "--min", "10")


@pytest.fixture
async def rig(tmp_path):
    async with experiment_rig(tmp_path) as rig:
        yield rig


@pytest.fixture
def typed(capsys, monkeypatch, tmp_path):
    """Return a function that runs the command and returns (status, stdout, stderr). `columns` is the
    terminal width.
    """
    monkeypatch.setenv("THAIYYAL_API_TOKEN", token("art", "authors"))
    monkeypatch.setenv("NO_COLOR", "1")
    monkeypatch.chdir(tmp_path)

    async def run(node, *words, columns=0):
        monkeypatch.setenv("THAIYYAL_NODE", node.address)
        monkeypatch.setenv("COLUMNS", str(columns or 80))
        monkeypatch.setenv("TTY_COMPATIBLE", "0")
        monkeypatch.setattr(sys.stdout, "isatty", lambda: bool(columns))
        status = await asyncio.to_thread(_run, ["workflows", "optimizations", *words])
        out, err = capsys.readouterr()
        note_command(["workflows", "optimizations"], out, err)
        return status, out, err

    return run


async def listed(rig, *suggestions):
    """Record the suggestions as the result of an up-to-date analysis."""
    seen = AnalysisSummary(
        1, recent_usage(rig.leader.state, KEY, rig.leader.cluster_clock.now())[0], 1000, 1.0
    )
    await rig.leader.commands.propose(RecordAnalysis(KEY, seen, list(suggestions), []))


async def test_the_list_is_a_table_where_that_fits_and_has_the_cost_of_each(rig, typed):
    await listed(rig, found("a", costs=("3 % more calls to the service that it asks",)), found("b"))
    status, out, err = await typed(rig.node, "list", "order")
    assert (status, out.splitlines()) == (
        0,
        [
            "#  CHANGE                    PROMISES (90 %)  EVIDENCE",
            "1  a: policy.timeout_s -> 4  -0.5 s           seen",
            transcribed("3 %"),
            "2  b: policy.timeout_s -> 4  -0.5 s           seen",
        ],
    )
    assert err == transcribed("order 1")
    narrow = (await typed(rig.node, "list", "order", columns=45))[1]
    assert max(map(len, narrow.splitlines())) <= 45
    assert "   promises (90 %)  -0.5 s\n" in narrow
    assert json.loads((await typed(rig.node, "list", "order", "--json"))[1])["suggestions"][1]["number"] == 2


async def test_an_empty_list_says_why(rig, typed):
    for count, says in (
        (0, transcribed("order@1")),
        (3, transcribed(20)),
        (30, transcribed(33)),
    ):
        if count:
            await rig.run(count)
            rig.wait(10)
        status, out, err = await typed(rig.node, "list", "order")
        assert (status, err) == (0, says), out + err


async def test_an_incomplete_analysis_is_not_reported_as_having_no_suggestions(rig, typed, monkeypatch):
    await rig.run(1)
    for findings in (RuleResult(is_cut=True), RuleResult(has_raised=True)):
        monkeypatch.setattr(FindSuggestions, "answer", lambda *_, findings=findings: findings)
        rig.wait(100)
        err = (await typed(rig.node, "list", "order"))[2]
        assert err == transcribed()


async def test_lagging_tables_are_not_mistaken_for_a_workflow_without_faults(rig, typed):
    await rig.run(1)
    rig.tables.behind_s = 10.0
    assert (await typed(rig.node, "list", "order"))[2] == transcribed()


async def test_without_analytics_it_says_what_is_missing(tmp_path, typed):
    async with approvals_node(tmp_path) as node, node.client("art", "authors") as art:
        await art.register_workflow(order(), workflow_id="order")
        status, _, err = await typed(node, "list", "order")
    assert (status, err) == (4, transcribed())


@pytest.mark.parametrize("sql", ["SELECT 'a b' AS n", "SELECT '$HOME `x` \\ \"it''s\"!'\nAS n"])
async def test_show_prints_the_diff_and_a_shell_quoted_query(rig, typed, sql):
    evidence = Evidence("seen\x1b[2J", sql, ("n",), '[["\\u001b[2J"]]', 1)
    await rig.find(replace(found("a", assumes=("it stays so",), could_differ=("prices",)), evidence=evidence))
    _, out, _ = await typed(rig.node, "show", "order", "1")
    assert out == transcribed('{"timeout_s": 4}', "it stays so", "prices")
    assert "\x1b" not in out
    pasted = out.partition("thaiyyal-node analytics sql ")[2].partition("\n\n")[0]
    assert subprocess.check_output(["sh", "-c", f"printf %s {pasted}"], text=True) == sql


async def test_stdout_contains_only_the_patch(rig, typed, tmp_path):
    await rig.find(found("a"))
    (tmp_path / "mine.json").write_text(json.dumps(order(), indent=1))
    _, out, _ = await typed(rig.node, "show", "order", "1", "--patch", "mine.json")
    subprocess.run(["git", "apply"], input=out.encode(), check=True)
    assert (
        json.loads((tmp_path / "mine.json").read_text()) == (await rig.calls.suggestion("order", 1))["after"]
    )


@pytest.mark.parametrize(("seconds", "status", "says"), [(0.45, 0, "kept"), (3, 1, "worse")])
async def test_try_says_how_long_it_takes_and_is_followed_to_its_end(
    rig, typed, monkeypatch, seconds, status, says
):
    monkeypatch.setattr(trying_command, "_POLL_INTERVAL_S", 0.02)
    await rig.find(found("a"))
    await rig.run(20)
    rig.wait(60)
    assert mask_numbers((await typed(rig.node, "try", "order", "1", "--dry-run"))[1]) == transcribed()
    assert rig.book.trying is None
    following = asyncio.create_task(typed(rig.node, "try", "order", "1", *QUICK, "--follow"))
    while not following.done() and not (rig.book.trying and rig.book.trying.release):
        await asyncio.wait([following], timeout=0.01)
    await rig.to_the_end(a=seconds)
    ended, out, err = await following
    assert (ended, f"   {says} " in out, "1 → 2 for 30 %" in err) == (status, True, True), out + err


async def test_try_waits_for_four_eyes_approval(rig, typed):
    await rig.find(found("a"))
    await rig.rules(f'@id("two") @agree("1 of finance") forbid (principal, {WRITE}, resource);')
    status, out, _ = await typed(rig.node, "try", "order", "1")
    assert (status, out, rig.book.trying) == (7, transcribed("1"), None)


async def test_the_list_shows_declined_suggestions_and_auto_mode(rig, typed):
    await listed(rig, found("a"), found("b", needs_person="its failure is caught"))
    assert "declined 1" in (await typed(rig.node, "decline", "order", "1", "--reason", "month\x1b[2J end"))[2]
    assert (await typed(rig.node, "auto", "order", "on"))[1] == transcribed()
    _, out, err = await typed(rig.node, "list", "order")
    assert ("by jwt:art: month [2J end" in out, err) == (True, transcribed())
    assert (await typed(rig.node, "auto", "order", "off"))[1] == transcribed("order")


async def test_what_if_shows_actual_and_simulated_figures(rig, typed, tmp_path):
    began = rig.leader.cluster_clock.now() - 3600 - SINCE
    for at in range(40):
        rig.tables.history.add(("a", 0.0, {"node": "n1"}), ("b", 1.0, slot_columns(1.0)), at=began + 10 * at)
    status, out, _ = await typed(
        rig.node, "what-if", "order", "--slots", "2", "--rate", "x0.5", "--last", "2h"
    )
    assert status == 0
    assert out == transcribed("order@1", 40, 2, "0.5")
    assert (await typed(rig.node, "what-if", "order", "--last", "10m"))[1] == transcribed()
    (tmp_path / "new.yaml").write_text("language: 2\nnodes: []\nedges: [{source: a, target: none}]\n")
    assert "workflow_invalid" in (await typed(rig.node, "what-if", "order", "--patch", "new.yaml"))[2]


async def test_a_workflow_may_share_a_subcommand_name_and_usage_errors_are_explained(rig, typed):
    await rig.art.register_workflow(order(), workflow_id="show")
    for words, status, says in (
        ("list show", 0, transcribed("show@1")),
        ("show", 2, transcribed("WORKFLOW")),
        ("shwo order 1", 2, transcribed("optimizations show")),
        ("list order@1", 2, transcribed("order")),
        ("list none", 4, transcribed("workflows list")),
        ("show order 9", 4, transcribed(9)),
        ("what-if order --rate twice", 2, transcribed("x2")),
        ("what-if order --rate x200", 4, transcribed("--rate", 100)),
        ("what-if order 1 --patch a.json", 2, transcribed()),
        ("try order 1 --every 9d", 4, transcribed("--every", 3, 27)),
    ):
        ended, _, err = await typed(rig.node, *words.split())
        assert (ended, err) == (status, says), f"{words}: {err}"
