"""A journal that is read in slices gives the same steps as one that is read at once."""

import pytest

from node.coordinator.leader.reads.views import StepReader, _total_usage, nobody_runs, step_views
from node.coordinator.run import commands as c
from node.coordinator.state.cost.usage import sum_usages
from node.language.messages import AttemptOccupancy, Usage
from tests.unit.coordinator.plans import Machine, Seg, make_plan, put, waits

PLAN = make_plan([Seg()])
SLOT = AttemptOccupancy("", 5)


def test_a_reader_follows_new_entries_and_is_outdated_when_the_execution_ends():
    machine = Machine()
    machine.do(put(PLAN))
    started = machine.start(PLAN, "x")
    x = machine.state.executions["x"]
    reader = StepReader(x, PLAN)
    reader.read_until(1)
    machine.report(started, 0, waits(PLAN, 0, kind="signal", name="go"))
    assert not reader.is_outdated
    views, expected = reader.views(nobody_runs, None), step_views(x, PLAN, nobody_runs)
    machine.do(c.Cancel("x", ""))
    assert reader.is_outdated
    assert list(views) == expected != step_views(x, PLAN, nobody_runs)


@pytest.mark.parametrize(
    "usage",
    [
        Usage(1, 2, 3, 4, 5, 6, occupied=(SLOT,)),
        Usage(occupied=(SLOT, SLOT)),
        Usage(meters=(("pages", 1.0), ("pages", 2.0))),
        Usage(input_hash="ab"),
    ],
)
def test_the_usage_of_a_single_attempt_equals_its_sum(usage):
    assert _total_usage([usage]) == sum_usages([usage])
