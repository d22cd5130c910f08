"""Tests the fault lab's multi-region support: the simulated network, the options and the workload checkers."""

from __future__ import annotations

import random
from pathlib import Path
from typing import Any

import matrix
import pytest
import run
import soak
from lab.faults import AFTER_GONE, FAULTS, GONE, KINDS, REGION_FAULTS, pairs
from lab.layout import Layout
from lab.report import page
from lab.switch import Fabric
from workloads.base import Event
from workloads.decisions import Decisions
from workloads.placed import Placed
from workloads.reads import Reads
from workloads.values import Values
from workloads.verdicts import judge, word


def apart() -> Fabric:
    fabric = Fabric(random.Random(1))
    fabric.set_distances([(1, 2, 0.04), (2, 1, 0.04)])
    return fabric


def test_a_fault_adds_to_the_base_latency_which_remains_after_the_fault():
    fabric = apart()
    assert fabric.deliveries(1.0, 1, 2, 100) == (1.04,)
    assert fabric.deliveries(1.0, 1, 3, 100) == (1.0,)
    fabric.set_rules([(1, 2, {"delay_s": 0.1}), (2, 1, {"loss": 1.0})])
    assert fabric.deliveries(2.0, 1, 2, 100) == (pytest.approx(2.14),)
    assert fabric.deliveries(2.0, 2, 1, 100) == ()
    fabric.set_rules([(1, 2, None), (2, 1, None)])
    assert fabric.deliveries(3.0, 1, 2, 100) == fabric.deliveries(3.0, 2, 1, 100) == (3.04,)


def test_frames_between_regions_stay_in_order_when_a_delay_ends():
    fabric = apart()
    fabric.set_rules([(1, 2, {"delay_s": 0.5})])
    slow = fabric.deliveries(1.0, 1, 2, 100)
    fabric.set_rules([(1, 2, None)])
    assert fabric.deliveries(1.01, 1, 2, 100) >= slow


def test_a_powered_off_host_sends_and_receives_nothing():
    fabric = apart()
    fabric.dark = frozenset({2})
    fabric.set_rules([(1, 2, None)])
    assert fabric.deliveries(1.0, 1, 2, 100) == fabric.deliveries(1.0, 2, 3, 100) == ()
    assert fabric.deliveries(1.0, 1, 3, 100)


def test_a_single_voter_in_the_third_region_is_a_witness_without_workers():
    layout = Layout((2, 2, 1), (80, 150, 200))
    assert layout.witness == "ap-south"
    assert layout.places(3)[3:] == ["us-east", "ap-south", "eu-west", "us-east", "eu-west"]
    assert layout.round_trips() == {
        ("eu-west", "us-east"): 80,
        ("eu-west", "ap-south"): 150,
        ("us-east", "ap-south"): 200,
    }
    assert Layout((2, 1)).witness == Layout((1, 2, 2)).witness == ""


@pytest.mark.parametrize(
    ("options", "said"),
    [
        ("--regions 2,2", "2-2 are 4 voters; 1, 3, 5 or 7"),
        ("--regions 2,x", "is not numbers with commas, such as 2,2,1"),
        ("--regions 3,0", "each with one voter or more"),
        ("--regions 1,1,1,1,1,1,1,1,1", "1 to 7 regions"),
        ("--regions 2,2,1 --delays 80,150", "for each pair (1-2, 1-3, 2-3): 3, not 2"),
        ("--regions 2,2,1 --delays 80,150,nan", "0 to 1000 ms"),
        ("--regions 2,2,1 --nodes 5", "leave out --nodes"),
        ("--regions 3,1,1", "the autopilot gives none a majority"),
        ("--delays 80", "give --regions too"),
        ("--faults region-lost", "there must be several regions"),
        ("--regions 3 --faults region-cut", "there must be several regions"),
        ("--regions 2,2,1 --faults region-lots", "no 'region-lots'; there are"),
    ],
)
@pytest.mark.parametrize("command", [run, matrix, soak])
def test_incompatible_options_are_rejected_before_anything_is_created(
    command: Any, options: str, said: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
):
    with pytest.raises(SystemExit):
        command.main([*options.split(), "--out", str(tmp_path / "out")])
    assert said in capsys.readouterr().err
    assert not (tmp_path / "out").exists()


def test_regions_enable_extra_faults_and_workloads_and_always_check_decisions():
    plain, spread = run.read_arguments([]), run.read_arguments(["--regions", "2,2,1"])
    assert (plain.nodes, spread.nodes) == (3, 5)
    assert set(spread.faults) - set(plain.faults) == set(REGION_FAULTS) - {GONE}
    assert set(spread.workloads) - set(plain.workloads) == {"values", "placed", "reads", "decisions"}
    few = run.read_arguments(["--regions", "2,2,1", "--workloads", "effects"])
    assert few.workloads == ["effects", "decisions"]


def test_no_voter_fault_is_combined_with_the_loss_of_a_region():
    allowed = pairs([*FAULTS, *REGION_FAULTS], 5)
    assert ("slow-network", "region-lost") in allowed
    for pair in allowed:
        assert GONE not in pair
        if {"region-lost", "region-cut"} & set(pair):
            assert min(KINDS[name].takes for name in pair) == 0
    assert {KINDS[name].takes for name in AFTER_GONE} == {0}


# ---- verdicts -----------------------------------------------------------------------------------------------------


def wait(began: float, seconds: float, type: str = "decided", client: int = 0) -> Event:
    return {
        "workload": "decisions", "type": type, "began": began, "at": began + seconds, "value": seconds, "load": 1.0,
        "client": client,
    }  # fmt: skip


def test_each_outage_is_reported_once_with_its_longest_wait():
    assert judge(Decisions, [wait(1, 0.1), wait(2, 10.0, client=1)]) == []
    assert (
        "through the Python client waited 31.0 s" in judge(Decisions, [wait(1, 2), wait(1, 31, client=1)])[0]
    )
    first, second = judge(Decisions, [wait(5, 11), wait(4, 12), wait(6, 10.1), wait(40, 60, "undecided")])
    assert "asked at 4.0 s at one node after the other waited 12.0 s;" in first
    assert "60.0 s in vain" in second
    assert word(judge(Decisions, [])) == "UNKNOWN"


def test_the_report_shows_long_waits_and_the_region_that_led():
    events = [wait(1, 12.0), {"workload": "membership", "type": "leads", "at": 2.0, "node": 3, "term": 4}]
    shown = page(events, {"decisions": []}, title="", about="", regions={1: "eu-west", 3: "us-east"})
    assert "node 3 in us-east, term 4" in shown
    assert "<title>12.0 s</title>" in shown


def line(type: str, key: str = "k", **more: Any) -> Event:
    return {"type": type, "key": key, **more}


def ran(key: str, status: str = "completed") -> list[Event]:
    return [line("ok", key, f="start", value="e"), line("end", key, id="e", status=status, error=None)]


def test_a_missing_changed_or_unfetched_large_value_is_detected():
    good = [
        *ran("result"),
        *(line(type, key, value="ab") for type in ("expected", "fetched") for key in ("up", "result")),
    ]
    assert judge(Values, good) == []
    lost = line("expected", value="cd")
    assert "read as 404" in judge(Values, [*good, lost, line("fetched", value="404 not_found")])[0]
    assert "read as ef" in judge(Values, [*good, line("early", "up", value="ef")])[0]
    assert "nobody fetched it" in judge(Values, [*good, lost])[0]


def worked(attempt: int, region: str, begin: float, end: float) -> Event:
    return line("worked", attempt=attempt, region=region, value=[begin, end])


@pytest.mark.parametrize(
    ("asked", "attempts", "said"),
    [
        ({"region": "a"}, [worked(1, "a", 0, 2), worked(2, "a", 3, 4)], ""),
        ({"prefer": ["a"]}, [worked(1, "a", 0, 2), worked(2, "b", 3, 4)], ""),
        ({"region": "a"}, [worked(1, "b", 0, 2)], "requires a, and attempt 1 ran in b"),
        (
            {"prefer": ["a"]},
            [worked(2, "b", 3, 4), worked(1, "a", 0, 3.5)],
            "attempt 1 went on in a for 0.50 s",
        ),
        ({"prefer": ["a"]}, [worked(1, "a", 0, 2), worked(1, "b", 3, 4)], "ran on two nodes"),
        ({"prefer": ["a"]}, [], "completed, and never ran"),
    ],
)
def test_a_step_runs_where_it_must_and_one_attempt_at_a_time(asked: Any, attempts: list[Event], said: str):
    wrong = Placed.check([line("asked", value=asked), *ran("k"), *attempts])
    assert len(wrong) == bool(said)
    assert said in "".join(wrong)


def test_only_a_step_that_requires_a_lost_region_may_end_without_running():
    events = [line("asked", value={"region": "a"}), *ran("k", "cancelled")]
    assert Placed.check(events)
    assert not Placed.check([*events, line("stranded")])


def read(at: float, node: int, value: Any, kind: str = "near") -> Event:
    return line("read", began=at - 0.1, at=at, node=node, kind=kind, value=value)


@pytest.mark.parametrize(
    ("reads", "said"),
    [
        ([read(1.5, 1, [0, 0]), read(4, 2, [0, 0]), read(5, 1, [1, 1]), read(6, 2, [1, 1], "strong")], ""),
        ([read(1.5, 1, [1, 0]), read(1.55, 2, [0, 0], "strong")], ""),
        ([read(4, 2, None)], "does not find it"),
        ([read(4, 1, [1, 0])], "node 1 acknowledged the cancel"),
        ([read(4, 2, [1, 0], "strong")], "node 1 acknowledged the cancel"),
        ([read(1.5, 2, [0, 1])], "shows [0, 1] after signal"),
        ([read(1.5, 2, [1, 0]), read(4, 1, [0, 1], "strong")], "a strong one after it only [0, 1]"),
    ],
)
def test_a_region_local_read_may_lag_but_sees_its_own_nodes_writes_and_no_future_ones(
    reads: list[Event], said: str
):
    changes = [
        line("invoke", f="signal", at=1),
        line("invoke", f="cancel", at=2),
        line("ok", f="cancel", at=3, node=1),
    ]
    wrong = Reads.check([*changes, *reads])
    assert len(wrong) == bool(said)
    assert said in "".join(wrong)
