"""Tests that the occupied resources and meters in the `steps` table match the usage totals."""

from __future__ import annotations

import contextlib
from collections import Counter
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from node.coordinator.run import commands as c
from node.coordinator.state.cluster.members import ClusterMember
from node.coordinator.state.feature_levels import LEVEL
from node.coordinator.state.state import Limits
from node.features.analytics.process.engine import connect, select_from_parts
from node.features.analytics.schema import EXECUTIONS, STEPS, WAITS
from node.features.analytics.store import part_writer
from node.language.messages import Resources, ResourceSize, StepPolicy, Usage
from node.language.policies.resources import GIB
from tests.features.analytics.rig import tables_with, write_parts
from tests.features.analytics.store.test_rows import LOOP, kinds, machine_of, ran, rows_of
from tests.property.coordinator.test_state_machine import Driver, plans
from tests.seeds import examples
from tests.unit.coordinator.plans import chain, failed, spawns

S = 10**6
BIG = StepPolicy(resources=Resources(ResourceSize(2000, 3 * GIB, (("gpu", 1),)), 12 * GIB))


def with_spot(machine):
    worker = ClusterMember("n2", "b:1", "b:2", "worker", "1", 1, None, {"class": "spot"}, level=LEVEL)
    machine.do(c.CreateToken(b"t" * 32, "worker", 1e9, 1, ""), c.AdmitMember(b"t" * 32, worker))
    return machine


def report(machine, x, segment, result, held_s, node="n1", path=()):
    number = machine.attempt(x, segment, path).number
    machine.do(c.Completed(x.id, segment, path, number, result, None, node, held_s * S), after=held_s)


def in_tables(steps):
    sums = Counter()
    for row in steps:
        for kind, quantities in (row.occupied_by_class or {row.node_class: row.occupied}).items():
            sums.update({(kind, name): amount for name, amount in quantities.items()})
        sums.update(row.meters)
    return dict(sums)


def in_usage(machine):
    sums = Counter()
    for row in machine.state.usage.rows.values():
        for kind, quantities in row.occupied.items():
            sums.update({(kind, name): amount for name, amount in quantities.items()})
        sums.update(row.meters)
    return dict(sums)


def test_each_attempt_records_its_reservation_and_a_lost_one_has_no_run_time():
    plan = chain(1, level=2, policy=BIG)
    machine = with_spot(machine_of(plan))
    x = machine.start(plan)
    machine.do(c.Lost(x.id, 0, (), 1, "worker_lost", "gone", False, None, "n2", 5 * S), after=5)
    no_memory = failed("s0")
    report(machine, x, 0, replace(no_memory, error=replace(no_memory.error, code="out_of_memory")), 2)
    report(machine, x, 0, replace(ran(plan, 0), usage=Usage(S, meters=(("tokens", 7.0),))), 1)
    steps = rows_of(x, plan).steps
    assert [(row.node_class, row.lost, row.reserved["memory"], row.occupied) for row in steps] == [
        ("spot", True, 3, {"cpu": 10, "memory": 15, "gpu": 5}),
        ("", False, 3, {"cpu": 4, "memory": 6, "gpu": 2}),
        ("", False, 6, {"cpu": 2, "memory": 6, "gpu": 1}),
    ]
    assert (steps[0].ran_s, kinds(steps[2]), steps[2].meters) == (0, {"ran": 1}, {"tokens": 7})
    assert in_tables(steps) == in_usage(machine)


def summed_loop():
    machine = with_spot(machine_of(LOOP))
    machine.do(c.Configure(Limits(journal_max=40)))
    x = machine.start(LOOP)
    report(machine, x, 0, spawns(LOOP, 0, [b"\x01"] * 50, at_once=1), 1)
    for item in range(50):
        report(machine, x, 1, ran(LOOP, 1), 2, "n2" if item < 20 else "n1", (item,))
    report(machine, x, 0, ran(LOOP, 0), 1)
    report(machine, x, 2, ran(LOOP, 2), 1)
    return machine, rows_of(x, LOOP)


def test_a_summarized_loop_separates_its_items_by_node_class(tmp_path):
    machine, rows = summed_loop()
    assert in_tables(rows.steps) == in_usage(machine)
    with tables_with(tmp_path, rows) as tables:
        assert tables.rows("SELECT occupied, occupied_by_class FROM steps ORDER BY seq") == [
            ({"slots": 102}, {"": {"slots": 62}, "spot": {"slots": 40}}),
            ({"slots": 1}, {}),
        ]


def test_a_file_without_the_columns_has_null_there_and_is_merged_with_others(tmp_path, monkeypatch):
    _, rows = summed_loop()
    earlier = STEPS._replace(
        columns=STEPS.columns[: [each.name for each in STEPS.columns].index("node_class")]
    )
    with contextlib.chdir(tmp_path), contextlib.closing(connect()) as connection:
        with monkeypatch.context() as patch:
            patch.setattr(part_writer, "TABLES", (EXECUTIONS, earlier, WAITS))
            parts = write_parts(rows)
        parts += write_parts(rows)
        merged = part_writer.rewrite_parts(connection, Path("work"), parts)
        part_writer.move_into_place(merged)
        for some in (parts, [merged.part]):
            sql = f"SELECT count(*), count(lost), sum(occupied['slots']) FROM ({select_from_parts(STEPS, some)})"
            assert connection.execute(sql).fetchall() == [(4, 2, 103)]


class Occupying(Driver):
    """A driver that adds a duration and a node to every attempt report."""

    def __init__(self, plan, script):
        super().__init__(plan, b"\x03" + script)
        do = with_spot(self.machine).do

        def held(command):
            if isinstance(command, c.Completed):
                result = replace(command.result, usage=Usage(meters=(("tokens", 1.0),)))
                command = replace(command, result=result)
            if isinstance(command, c.Completed | c.Lost):
                return replace(command, node=f"n{1 + len(self.machine.log) % 2}", held_us=S)
            return command

        self.machine.do = lambda *commands, **more: do(*map(held, commands), **more)


@given(plans(), st.binary(min_size=40, max_size=400))
@settings(max_examples=examples(60), deadline=None)
def test_whatever_fails_waits_or_is_cancelled_the_rows_add_up_to_the_usage(plan, script):
    driver = Occupying(plan, script)
    driver.play()
    steps = [row for x in driver.machine.finished.values() for row in rows_of(x, plan).steps]
    assert in_tables(steps) == pytest.approx(in_usage(driver.machine))
