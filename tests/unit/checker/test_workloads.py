"""Tests the workload checkers of jepsen-style/ with short valid and invalid histories."""

from __future__ import annotations

import json
import random
from typing import Any

import pytest
from lab.switch import Fabric
from workloads.base import Event
from workloads.cancel import CHILD_STEPS, STEPS, Cancel
from workloads.due_times import text_of
from workloads.effects import Effects
from workloads.executions import Executions
from workloads.graphs import CHILD, KINDS, Stage, random_graph, result_of, workflow_of
from workloads.history import History
from workloads.membership import Membership
from workloads.queue import ORDERED, Queue
from workloads.register import Register
from workloads.schedules import Schedules
from workloads.signals import EACH, SENDERS, Signals
from workloads.timers import Timers
from workloads.verdicts import Undecided, exit_status, judge, word

from cli.executions.local_run import run_locally
from node.features.triggers.planner import ALREADY_DECIDED
from node.worker.http_steps.proxies import Proxies


def started(key: str, id: str = "e1") -> list[Event]:
    return [
        {"type": "invoke", "process": key, "f": "start", "key": key, "at": 1.0},
        {"type": "ok", "process": key, "f": "start", "key": key, "value": id, "at": 1.1},
    ]


def end(
    key: str, status: str = "completed", *, id: str = "e1", value: Any = None, error: Any = None
) -> Event:
    return {"type": "end", "key": key, "id": id, "status": status, "value": value, "error": error, "at": 9.0}


def effect(key: str, attempt: int, *, first: bool, name: str = "k") -> Event:
    return {"type": "effect", "key": key, "idempotency_key": name, "attempt": attempt, "first": first}


def paid(key: str, part: str, *moments: float) -> list[Event]:
    """Return one `paid` event for each timestamp, with steps numbered from 0."""
    return [
        {"type": "paid", "key": key, "part": part, "step": step, "moment": moment}
        for step, moment in enumerate(moments)
    ]


def cancelled(key: str, *, answer: str = "cancelling") -> list[Event]:
    """Return a cancellation that is requested at 3 s, acknowledged at 3.1 s, and seen as complete at 4 s."""
    call = {"process": key, "f": "cancel", "key": key}
    return [
        *started(key),
        {"type": "invoke", **call, "at": 3.0},
        {"type": "ok", **call, "at": 3.1, "value": answer},
        {"type": "seen", "key": key, "value": "cancelled", "at": 4.0},
    ]


def child(key: str, status: str) -> Event:
    return {"type": "child", "key": key, "id": "e2", "value": status}


MINUTE = 1_700_000_040  # the start of a minute
LIST = "list4.0"  # Version 1 runs 11 s after each minute, and version 2 runs 18 s after it.


def schedule_request(act: str, at: float, value: Any = None, *, told: str = "ok", **more: Any) -> list[Event]:
    """Return a request event, and its response 0.1 s later."""
    call = {"f": act, "key": LIST, "value": value}
    return [{"type": "invoke", **call, "at": at}, {"type": told, **call, "at": at + 0.1, **more}]


def scheduled(*log: dict[str, Any], changes: list[Event] | None = None, clocks: Any = ()) -> list[Event]:
    """Return the history of a schedule that is created at 1 s and whose log is read at 80 s."""
    return [
        {"type": "wall", "value": MINUTE, "at": 0.0},
        *({"type": "clock", "key": host, "value": wrong, "at": 80.0} for host, wrong in clocks),
        *schedule_request("put", 1.0, 1),
        *(changes or []),
        {"type": "looked", "key": LIST, "value": 80.0, "error": "", "at": 80.1},
        {"type": "log", "key": LIST, "value": list(log), "at": 80.2},
    ]


def wrong_clocks(count: int) -> list[Any]:
    """Return clock faults that put `count` of the three voters one minute ahead, starting at 5 s."""
    return [(host, [5.0, 60.0 if host <= count else 0.0, 0.0]) for host in (1, 2, 3)]


def changed_after_clocks_were_ahead(*lines: dict[str, Any]) -> list[Event]:
    """Return a history in which version 1 was evaluated two minutes into the future and is replaced at 62 s."""
    return scheduled(
        due(11, "missed", until=text_of(MINUTE + 131), count=3),
        *lines,
        changes=schedule_request("put", 62.0, 2),
        clocks=[(host, jump) for host in (1, 2, 3) for jump in ([12.0, 180.0, 0.0], [14.0, 0.0, 0.0])],
    )


def early_while_voting(voters: int, *, at: float, leader: int = 1) -> list[Event]:
    """Return a history with one fast clock out of three, an early run, and only `voters` voters at time `at`."""
    seen = {"type": "voters", "key": leader, "value": voters, "at": at}
    return [*scheduled(due(11, **RUN), due(71), changes=[seen], clocks=wrong_clocks(1)), *ran(11, at=9.0)]


def due(second: int, what: str = "skipped", **more: Any) -> dict[str, Any]:
    return {"what": what, "time": text_of(MINUTE + second), **more}


def ran(
    second: int, *, id: str = "e1", at: float = 0.0, paid: int = 1, time: int | None = None
) -> list[Event]:
    """Return the events of an execution that was scheduled for `second`."""
    by = {"name": LIST, "time": text_of(MINUTE + second)}
    value = text_of(MINUTE + (second if time is None else time))
    found: list[Event] = [
        {"type": "end", "id": id, "status": "completed", "by": by, "value": value, "at": 90.0}
    ]
    return found + [{"type": "paid", "id": id, "moment": at or second + 0.1, "at": 90.0}] * paid


RUN = {"what": "started", "execution_id": "e1"}
PAID = {"receipt": 1, "attempt": 1}
HEARD = [[sender, position] for position in range(EACH) for sender in range(SENDERS)]
FIRED: Event = {"type": "fired", "key": "t", "moment": 3.5, "first": True}
BEGUN: Event = {"type": "begun", "key": "t", "value": 2.0, "at": 1.0}
SLOTS_TAKEN: list[Event] = [{"type": "enter", "value": n, "moment": n} for n in range(4)] + [
    {"type": "leave", "value": n, "moment": 9 + n} for n in range(1, 4)
]
CANCELLED: list[Event] = [
    {"type": "invoke", "f": "cancel", "key": "t", "at": 1.5},
    {"type": "seen", "key": "t", "value": "cancelled", "at": 2.0},
]


@pytest.mark.parametrize(
    ("workload", "events", "complaint"),
    [
        (Executions, [*started("x"), end("x")], ""),
        (Executions, [*started("x"), *started("x", "e2"), end("x")], "one key, 2 executions"),
        (Executions, [*started("x"), end("x", "running")], "is running"),
        (Executions, [*started("x")], "nobody looked"),
        (Executions, [*started("x"), end("x"), {"type": "counts", "value": {}}], "not in the list"),
        (
            Executions,
            [*started("x"), end("x", value=4), {"type": "expected", "key": "x", "value": 5}],
            "gave 4, not 5",
        ),
        (Effects, [*started("once1"), end("once1", value=PAID), effect("once1", 1, first=True)], ""),
        (Effects, [*started("once1"), end("once1", "failed", error="outcome_unknown")], ""),
        (Effects, [*started("once1"), end("once1", value=PAID)], "has no such payment"),
        (
            Effects,
            [
                *started("many1"),
                end("many1", value=PAID),
                effect("many1", 1, first=True),
                effect("many1", 2, first=False),
            ],
            "the result is that of attempt 1, after attempt 2 had begun",
        ),
        (
            Effects,
            [
                *started("once1"),
                end("once1", value=PAID),
                effect("once1", 1, first=True),
                effect("once1", 1, first=False),
            ],
            "attempts [1, 1]",
        ),
        (Effects, [*started("many1"), end("many1", "failed", error="outcome_unknown")], "failed with"),
        (Signals, [*started("g"), end("g", value=HEARD)], ""),
        (Signals, [*started("g"), end("g", value=HEARD[::-1])], "heard"),
        (Signals, [*started("g"), end("g", value=[*HEARD, HEARD[0]])], "heard"),
        (Timers, [BEGUN, *started("t"), end("t"), FIRED], ""),
        (Timers, [BEGUN, *started("t"), end("t"), {**FIRED, "moment": 2.9}], "0.100 s early"),
        (Timers, [BEGUN, *started("t"), end("t")], "never fired"),
        (Timers, [BEGUN, *started("t"), *CANCELLED, end("t", "cancelled"), FIRED], "after it was cancelled"),
        (Timers, [BEGUN, *started("t"), end("t", "cancelled")], "nobody asked"),
        (Schedules, [*scheduled(due(11, **RUN), due(71)), *ran(11)], ""),
        (Schedules, scheduled(due(11, until=text_of(MINUTE + 71), count=2)), ""),
        (Schedules, scheduled(due(11)), "was never decided"),
        (Schedules, scheduled(due(11), due(71), due(71, "missed")), "was decided 2 times"),
        (Schedules, scheduled(due(11), due(71, until=text_of(MINUTE + 131), count=2)), "where 1 were due"),
        (Schedules, scheduled(due(11), due(18), due(71)), "where 0 were due"),
        (Schedules, scheduled(due(11), due(78), changes=schedule_request("put", 30.0, 2)), ""),
        (Schedules, scheduled(due(78), changes=schedule_request("put", 30.0, 2)), "was never decided"),
        (Schedules, scheduled(due(78), changes=[*schedule_request("delete", 30.0), *schedule_request("put", 35.0, 2)]),
         ""),
        (Schedules, scheduled(due(11), changes=schedule_request("delete", 30.0, told="info")), ""),
        (Schedules, scheduled(due(11), due(71), clocks=[(1, [5.0, 7200.0, 0.0])]), ""),
        (Schedules, scheduled(due(11, **RUN), due(71)), "there is no execution e1"),
        (Schedules, [*scheduled(due(11), due(71)), *ran(11)], "is in no log"),
        (Schedules, [*scheduled(due(11, **RUN), due(71, **RUN)), *ran(11)], "e1 stands for 2 due times"),
        (Schedules, [*scheduled(due(11, **RUN), due(71)), *ran(11, paid=2)], "has paid 2 times"),
        (Schedules, [*scheduled(due(11, **RUN), due(71)), *ran(11, time=71)], "is completed with"),
        (Schedules, [*scheduled(due(11, **RUN), due(71)), *ran(11, at=9.0)], "ran 2.000 s early"),
        (
            Schedules,
            [*scheduled(due(11, **RUN), due(71), clocks=wrong_clocks(2)), *ran(11, at=9.0)],
            "",
        ),
        (
            Schedules,
            [*scheduled(due(11, **RUN), due(71), clocks=wrong_clocks(1)), *ran(11, at=9.0)],
            "ran 2.000 s early",
        ),
        (
            Schedules,
            scheduled(
                due(11, "missed", until=text_of(MINUTE + 131), count=3),
                due(78),
                changes=schedule_request("put", 62.0, 2),
                clocks=[(host, jump) for host in (1, 2, 3) for jump in ([12.0, 120.0, 0.0], [14.0, 0.0, 0.0])],
            ),
            "",
        ),
        (Schedules, changed_after_clocks_were_ahead(), "was never decided"),
        (
            Schedules,
            changed_after_clocks_were_ahead(
                due(78, "skipped", until=text_of(MINUTE + 138), count=2, reason=ALREADY_DECIDED)
            ),
            "",
        ),
        (Schedules, early_while_voting(1, at=8.0), ""),
        (Schedules, early_while_voting(1, at=8.0, leader=2), "ran 2.000 s early"),
        (Schedules, [{"type": "used_up", "key": LIST, "at": 80.1}], "nothing is due any more"),
        (Schedules, early_while_voting(2, at=8.0), "ran 2.000 s early"),
        (Schedules, early_while_voting(1, at=30.0), "ran 2.000 s early"),
        (
            Schedules,
            [
                *scheduled(due(11), due(71), due(40, by="x", **RUN),
                           changes=schedule_request("run", 40.0, "k", id="e1")),
                *ran(40),
            ],
            "",
        ),
        (Schedules, [*scheduled(due(11), due(71), due(40, by="x", **RUN)), *ran(40)], "0 runs were asked for"),
        (Schedules, scheduled(due(11), due(71), changes=schedule_request("run", 40.0, "k", id="e1")),
         "its log lacks e1"),
        (Cancel, [*cancelled("along"), end("along", "cancelled"), *paid("along", "own", 2.0, 3.2)], ""),
        (
            Cancel,
            [*cancelled("along"), end("along", "cancelled"), *paid("along", "own", 3.2, 3.3)],
            "it began a step after the cancel was answered",
        ),
        (
            Cancel,
            [*cancelled("along"), end("along", "cancelled"), *paid("along", "child", 3.2, 3.3)],
            "its child began a step after",
        ),
        (
            Cancel,
            [*cancelled("along"), end("along", "cancelled"), *paid("along", "own", 4.1)],
            "paid after it was cancelled",
        ),
        (Cancel, [*cancelled("along"), end("along"), *paid("along", "own", *range(STEPS))], "in the end is completed"),
        (Cancel, [*started("along"), end("along", "cancelled")], "nobody asked"),
        (Cancel, [*started("along"), end("along"), *paid("along", "own", 2.0)], "completed with the payments [0]"),
        (Cancel, [*cancelled("along"), end("along", "cancelled"), child("along", "cancelled")], ""),
        (
            Cancel,
            [
                *cancelled("alone"),
                end("alone", "cancelled"),
                child("alone", "completed"),
                *paid("alone", "child", *range(CHILD_STEPS)),
            ],
            "",
        ),
        (
            Cancel,
            [*cancelled("alone"), end("alone", "cancelled"), child("alone", "cancelled")],
            "which it started, is cancelled",
        ),
        (
            Cancel,
            [*cancelled("alone"), end("alone", "cancelled"), child("alone", "completed")],
            "completed with 0 payments of 3",
        ),
        (
            Queue,
            [*started("curable1"), end("curable1"), {"type": "cured", "key": "curable1"}],
            "",
        ),
        (
            Queue,
            [*started("curable1"), end("curable1"), *[{"type": "cured", "key": "curable1"}] * 2],
            "took effect 2 times",
        ),
        (Queue, [{"type": "ordered", "value": [("a", 5)] * ORDERED}], ""),
        (Queue, [{"type": "ordered", "value": [("a", 1)] * (ORDERED - 1) + [("a", 9)]}], "lower priority ran before"),
        (Queue, [{"type": "ordered", "value": [("a", 1)] * (ORDERED - 1) + [("b", 9)]}], ""),
        (Queue, [*started("poison1"), end("poison1", "failed"), {"type": "letters", "value": []}], "no letter"),
        (
            Queue,
            [*SLOTS_TAKEN, {"type": "leave", "value": 0, "moment": 9}],
            "4 steps had one of 3 slots",
        ),
        (History, [{"type": "read", "key": "h", "node": 1, "value": [[1, "a", None, 1], [3, "b", None, 1]]}], "gaps"),
        (
            History,
            [{"type": "read", "key": "h", "node": 0, "parts": 2, "value": [[1, "a", None, 1], [1, "a", None, 1]]}],
            "a stream in 2 parts has gaps or repetitions",
        ),
        (
            History,
            [{"type": "read", "key": "h", "node": 1, "value": [[1, kind, None, 1]]} for kind in "ab"],
            "event 1 was",
        ),
        (Membership, [{"type": "leads", "term": 3, "node": node} for node in (1, 2)], "term 3 had 2 leaders"),
        (
            Register,
            [
                {"process": 1, "type": "invoke", "f": "write", "key": "r", "value": 5},
                {"process": 1, "type": "ok", "f": "write", "key": "r", "value": 5},
                {"process": 1, "type": "invoke", "f": "read", "key": "r", "value": None},
                {"process": 1, "type": "ok", "f": "read", "key": "r", "value": 4},
            ],
            "not linearizable",
        ),
        (
            Register,
            [
                {"process": 1, "type": "invoke", "f": "write", "key": "r", "value": 5},
                {"process": 1, "type": "ok", "f": "write", "key": "r", "value": 5},
            ],
            "",
        ),
        (Membership, [{"type": "leads", "term": term, "node": 1} for term in (3, 4)], ""),
        (Membership, [{"type": "views", "value": False, "views": []}], "do not agree"),
    ],
)  # fmt: skip
def test_violations_are_reported_and_valid_histories_pass(workload: Any, events: list[Event], complaint: str):
    found = workload.check(events)
    if complaint:
        assert any(complaint in line for line in found), found
    else:
        assert found == []


def test_a_history_with_nothing_to_check_is_unknown():
    good, stuck = judge(Executions, [*started("x"), end("x")]), judge(Executions, started("x"))
    empty = judge(Executions, [])
    assert [word(verdict) for verdict in (good, stuck, empty)] == ["held", "BROKEN", "UNKNOWN"]
    assert word(judge(Timers, [BEGUN, *started("t"), *CANCELLED, end("t", "cancelled")])) == "UNKNOWN"
    assert exit_status({"a": good}) == 0
    assert exit_status({"a": good, "b": empty}) == 2
    assert exit_status({"a": stuck, "b": empty}) == 1


def test_a_checker_that_ran_out_of_time_has_not_passed():
    class Slow(Executions):
        @staticmethod
        def check(events: list[Event]) -> list[str]:
            raise Undecided("the time limit ended the search")

    assert word(judge(Slow, [*started("x"), end("x")])) == "UNKNOWN"


def run_alone(workflow: dict[str, Any], n: int) -> Any:
    """Run the workflow in one process without faults, and return its output."""
    text = json.dumps(workflow)
    return run_locally(
        text,
        inputs={"n": n},
        modules=("lab_steps",),
        allow_http=False,
        allow_localhost=False,
        proxies=Proxies(),
    ).final_output


def test_the_expected_result_matches_a_fault_free_local_run():
    graphs = [random_graph(random.Random(seed)) for seed in range(20)]
    graphs += [[Stage(kind, adds, []), Stage("sum", 1, [0])] for kind in set(KINDS) for adds in (1, 2)]
    for n, graph in enumerate(graphs):
        if all(station.kind != "child" for station in graph):  # needs a workflow that is registered
            assert run_alone(workflow_of(graph), n) == result_of(graph, n)
    assert run_alone(CHILD, 7) == result_of([Stage("child", 0, [])], 7)


def test_the_network_applies_the_rules_of_each_host_pair():
    fabric = Fabric(random.Random(1))
    assert fabric.deliveries(5.0, 1, 2, 100) == (5.0,)
    fabric.set_rules([(1, 2, {"loss": 1.0}), (2, 1, {"delay_s": 0.5, "duplicate": 1.0})])
    assert fabric.deliveries(5.0, 1, 2, 100) == ()
    assert fabric.deliveries(5.0, 2, 1, 100) == (5.5, 5.5)
    fabric.set_rules([(1, 2, {"bytes_per_s": 800.0})])
    assert [fabric.deliveries(5.0, 1, 2, 100) for _ in range(2)] == [(5.125,), (5.25,)]
    fabric.set_rules([(1, 2, None)])
    assert fabric.deliveries(5.0, 1, 2, 100) == (5.0,)
    lost = Fabric(random.Random(1))
    lost.set_rules([(1, 2, {"loss": 0.2})])
    assert 150 < sum(not lost.deliveries(0.0, 1, 2, 1) for _ in range(1000)) < 250
