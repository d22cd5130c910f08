"""The driver's response to failures that the simulation of moves does not inject."""

from unittest import mock

import pytest

from node.errors import StorageFull, Unavailable
from node.features.partitions.moves.state import MOVES, RequestMove, attempts_max
from node.features.partitions.tenant_state.part import RowsPart
from tests.sim.partitions import world
from tests.sim.partitions.partition import TENANT, Leader


@pytest.fixture
def calm(monkeypatch):
    """A simulated cluster without faults, clients or an operator."""
    monkeypatch.setattr(world, "FAULTS_S", 0.0)
    cluster = world.World(0)
    monkeypatch.setattr(cluster.checks, "applied", lambda *_: None)
    for partition in cluster.partitions.values():
        partition.elect()
    return cluster


def move(cluster):
    """Move the tenant to `eu`. Return its partition, the number of attempts, and the source's last phase."""
    default = cluster.partitions["default"]
    default.apply(RequestMove(TENANT, "eu"))
    cluster.clock.run(60.0)
    assert not cluster.checks.unfinished()
    record = MOVES.of(default.state)[TENANT]
    return default.directory.placement_of(TENANT).partition, record.attempt, record.report.phase


def test_a_target_without_disk_space_is_given_up(calm):
    with mock.patch.object(Leader, "time_in", side_effect=StorageFull("full")):
        assert move(calm) == ("default", 1, "abandoned")


def test_a_target_that_never_responds_is_given_up(calm):
    calm.partitions["eu"].lose_leader(1000.0)
    assert move(calm) == ("default", 1, "abandoned")


def test_an_exception_in_a_part_does_not_leave_the_tenant_closed(calm):
    with mock.patch.object(RowsPart, "finish", side_effect=KeyError):
        assert move(calm) == ("default", 1, "abandoned")


def test_a_temporary_error_is_retried_a_few_times(calm):
    with mock.patch.object(RowsPart, "copy", side_effect=Unavailable("later")):
        assert move(calm) == ("default", attempts_max, "interrupted")


def test_the_copy_starts_again_if_the_clock_of_the_target_jumps(calm):
    real, jumps = RowsPart.copy, [5.0]

    async def copy(part):
        calm.partitions["eu"].clock_offset_s += jumps.pop() if jumps else 0.0
        return await real(part)

    with mock.patch.object(RowsPart, "copy", copy):
        assert move(calm) == ("eu", 2, "completed")
