"""After a restore or a recovery from copies of different moments, each tenant is served exactly once."""

from itertools import product

import pytest

from node.cluster.partitions.directory import Directory, Partition, TenantPlacement
from node.coordinator.state.cluster.tenant_homes import TenantHome
from node.features.partitions.recovery.settlement import TenantCopy, settle, settled_home

PARTITIONS = {"a": Partition(1, "a"), "b": Partition(2, "b")}

# The successive states of a move from a to b.
SOURCE = [
    TenantCopy(TenantHome(1, "open", arrived_in=1), True),
    TenantCopy(TenantHome(2, "closed", "b", arrived_in=1), True),
    TenantCopy(TenantHome(2, "released", "b", arrived_in=1), True),
    TenantCopy(TenantHome(2, "released", "b", arrived_in=1), False),
    TenantCopy(TenantHome(2, "released", "b", is_purged=True, arrived_in=1), False),
]
TARGET = [
    None,
    TenantCopy(TenantHome(2, "incoming", "a"), False),
    TenantCopy(TenantHome(2, "open", "a", arrived_in=2, is_unconfirmed=True), True),
    TenantCopy(TenantHome(2, "open", "a", arrived_in=2), True),
]
DIRECTORY = [
    TenantPlacement("a", 1, move_epoch=1),
    TenantPlacement("a", 1, "a", "b", 2),
    TenantPlacement("b", 2, "a", "b", 2),
    TenantPlacement("b", 2, move_epoch=2),
]


def settled(placement, **copies):
    directory = Directory(PARTITIONS, {"shop": placement})
    found = settle(directory, {name: {"shop": copy} if copy else {} for name, copy in copies.items()})
    return found, found.applied_to(directory).tenants["shop"]


def serves(name, copy, placement):
    """Return whether the partition serves the tenant with its data, once it has followed the directory."""
    home = settled_home(copy, placement.epoch, is_here=placement.partition == name) or (copy and copy.home)
    return bool(copy and copy.is_complete and home.is_served)


def test_the_newest_complete_copy_is_the_only_one_that_is_served():
    for source, target, before in product(SOURCE, TARGET, DIRECTORY):
        found, after = settled(before, a=source, b=target)
        serving = [name for name, copy in (("a", source), ("b", target)) if serves(name, copy, after)]
        expected = ["b"] if target and target.is_complete else ["a"] if source.is_complete else []
        assert serving == expected, (source, target, before)
        assert (found.lost, after.target) == ([] if expected else ["shop"], "")
        assert after.move_epoch >= max(source.home.epoch, target.home.epoch if target else 0)


def test_a_running_move_needs_no_settlement_with_any_earlier_directory():
    for source, target, newest in [
        (0, 0, 1),
        (0, 1, 1),
        (1, 1, 1),
        (1, 2, 1),
        (2, 3, 2),
        (3, 3, 2),
        (4, 3, 3),
    ]:
        for placement in DIRECTORY[: newest + 1]:
            for name, copy in (("a", SOURCE[source]), ("b", TARGET[target])):
                if copy is not None:
                    assert settled_home(copy, placement.epoch, is_here=placement.partition == name) is None


@pytest.mark.parametrize("before", DIRECTORY[:2])
def test_a_closed_source_still_asks_a_target_that_was_not_restored_with_it(before):
    assert settled(before, a=SOURCE[1])[1] == DIRECTORY[1]


def test_a_tenant_that_was_recovered_at_the_source_stays_there():
    resumed, ended = (
        TenantCopy(TenantHome(2, "open", "b", arrived_in=1), True),
        TenantPlacement("a", 1, move_epoch=2),
    )
    assert settled(ended, a=resumed, b=TARGET[2])[1] == ended
    assert settled(ended, b=TARGET[2])[1] == ended


def test_a_partition_that_is_restored_alone_reports_the_tenants_that_lose_data():
    assert settled(DIRECTORY[3], b=None)[0].lost == ["shop"]
    assert settled(DIRECTORY[0], b=TARGET[3])[0].replaced == ["shop"]
    found, after = settled(DIRECTORY[3], a=SOURCE[0])
    assert (found.changes, serves("a", SOURCE[0], after)) == ({}, False)
