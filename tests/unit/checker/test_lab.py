"""Tests the fault lab's run reports and its rules for combining faults."""

from __future__ import annotations

import random
from pathlib import Path
from typing import Any

import pytest
from lab.availability import gaps, served, slowest_s
from lab.faults import FAULTS, MIX, pairs, single
from lab.switch import HELD_S, QUEUE_S, Fabric
from matrix import Results


def start(at: float) -> dict[str, Any]:
    return {"type": "ok", "f": "start", "workload": "executions", "at": at}


def probed(type: str, value: object) -> dict[str, Any]:
    return {"type": type, "workload": "probe", "value": value, "at": 1.0}


def test_a_second_counts_as_served_if_the_client_start_succeeded():
    events = [probed("served", 0.1), probed("refused", "ApiError"), probed("served", 2.5)]
    assert served(events) == (2, 3)
    assert slowest_s(events) == 2.5


def test_a_gap_lasts_until_the_next_accepted_start_even_after_the_fault_ends():
    strikes = [
        {"type": "strikes", "workload": "faults", "value": "kill-leader", "at": 10.0},
        {"type": "struck", "workload": "faults", "value": "kill-leader", "at": 12.0},
    ]
    events = [start(9.9), strikes[0], start(10.5), strikes[1], start(13.5), start(20.0)]
    assert gaps(events) == {"kill-leader": [3.0]}


@pytest.mark.parametrize(("voters", "bearable"), [(3, 1), (5, 2)])
def test_two_combined_faults_leave_a_majority(voters: int, bearable: int):
    allowed = pairs(list(FAULTS), voters)
    assert ("slow-network", "kill-leader") in allowed
    for pair in allowed:
        first, second = (FAULTS[name] for name in pair)
        assert first.group != second.group
        assert first.takes + second.takes <= bearable or 0 in (first.takes, second.takes)
        assert {"kill-all", "power-all"}.isdisjoint(pair)
    assert (("partition-leader", "kill-random") in allowed) == (voters == 5)


def test_mixed_faults_are_drawn_from_the_requested_ones_or_else_from_all():
    assert single([MIX]) == list(FAULTS)
    assert single([MIX, "clocks", "garbage"]) == ["garbage", "clocks"]
    assert single([]) == []


def test_a_bandwidth_limit_drops_excess_frames_and_reordering_delays_them():
    fabric = Fabric(random.Random(1))
    fabric.set_rules([(1, 2, {"bytes_per_s": 1000.0}), (2, 1, {"reorder": 1.0})])
    taken = [fabric.deliveries(5.0, 1, 2, 100) for _ in range(5)]
    assert [bool(frames) for frames in taken] == [True, True, True, False, False]
    assert max(taken) <= (5.0 + QUEUE_S + 0.1,)
    assert fabric.deliveries(5.0, 2, 1, 100) == (5.0 + HELD_S,)


def test_a_matrix_resumes_and_a_repeated_cell_uses_its_latest_result(tmp_path: Path):
    row = {"fault": "clocks", "nodes": 3, "seed": 7, "verdicts": {"timers": ["too early"]}}
    Results(tmp_path / "cells.jsonl").add(row)
    again = Results(tmp_path / "cells.jsonl")
    assert "**timers**" in again.table()
    again.add({**row, "verdicts": {"timers": []}})
    assert "**" not in Results(tmp_path / "cells.jsonl").table()
