"""Tests when `cluster autoscale --pool` resizes each pool and by how much, without real nodes."""

from __future__ import annotations

from dataclasses import asdict, replace
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from cli.queues.bin_packing import NodeProfile, PoolNode, PoolSupply, WorkDemand
from cli.queues.fleets import CommandFleet
from cli.queues.pool_options import read_pools
from cli.queues.pool_scaler import ManagedPool, PoolScaler, price_of
from cli.queues.pool_sizing import PoolSizer, unschedulable_demands
from node.features.cost.prices.price_list import NodePrice, PriceLookup, Prices
from node.language.policies.resources import GIB
from node.worker.autoscaling.scaler import ScalingLimits
from tests.transcripts import Transcribed, transcribed
from tests.unit.cli.cluster.test_autoscale import worker
from tests.unit.cli.conftest import Command

SMALL = {"cpu": 4000, "memory": 8 * GIB}
SPOT = NodeProfile(labels={"class": "spot", "preemptible": "true"}, slots=2, offer=SMALL)
STANDARD = NodeProfile(
    labels={"class": "standard"}, slots=2, offer={"cpu": 8000, "memory": 32 * GIB, "gpu": 1}
)
THREE_GIB = {"cpu": 1000, "memory": 3 * GIB}


class World:
    """Simulates two pools, of which spot is cheaper. Nodes arrive at once unless their pool is in `out`."""

    def __init__(self, spot: int = 0, standard: int = 0, least: int = 0) -> None:
        self.nodes = {"spot": [PoolNode(SPOT)] * spot, "standard": [PoolNode(STANDARD)] * standard}
        self.pools = PoolSizer({"spot": spot, "standard": standard}, grow_after_s=3, shrink_after_s=60)
        self.least, self.now = least, 0
        self.out: set[str] = set()
        self.others: list[PoolNode] = []

    def supplies(self) -> list[PoolSupply]:
        return [
            PoolSupply(name="spot", shape=SPOT, nodes=self.nodes["spot"], least=0, most=6),
            PoolSupply(
                name="standard", shape=STANDARD, nodes=self.nodes["standard"], least=self.least, most=5
            ),
        ]

    def after(self, seconds: int, *needs: WorkDemand) -> tuple[int, ...]:
        for _ in range(seconds):
            self.now += 1
            self.pools.update(self.now, needs, self.others, self.supplies())
            for each in self.supplies():
                come = [] if each.name in self.out else [PoolNode(each.shape)] * each.most
                self.nodes[each.name] = [*each.nodes, *come][: self.pools.pools[each.name].number]
        return tuple(pool.number for pool in self.pools.pools.values())


@pytest.mark.parametrize(
    ("need", "numbers"),
    [
        (WorkDemand(load=4), (3, 0)),
        (WorkDemand(load=14), (6, 4)),
        (WorkDemand(load=4, is_steady=True), (0, 3)),
        (WorkDemand(load=1, labels={"class": "standard"}), (0, 1)),
        (WorkDemand(load=5, size=THREE_GIB), (3, 0)),
        (WorkDemand(load=2, size={"cpu": 1000, "memory": 12 * GIB}), (0, 1)),
        (WorkDemand(load=2, size={**THREE_GIB, "gpu": 1}), (0, 2)),
        (WorkDemand(load=10**9, size=THREE_GIB), (6, 5)),
    ],
)
def test_the_cheapest_suitable_pool_grows_after_sustained_demand(need, numbers):
    world = World()
    assert world.after(3, need) == (0, 0)
    assert world.after(1, need) == numbers


def test_nodes_that_are_paid_for_anyway_are_filled_first():
    world = World(least=1)
    world.others = [PoolNode(NodeProfile(labels={}, slots=2, offer={}))]
    assert world.after(10, WorkDemand(load=2.8)) == (0, 1)


def test_the_next_pool_is_used_after_two_minutes_until_the_cheap_one_has_capacity():
    world, need = World(), WorkDemand(load=4)
    world.out = {"spot"}
    assert world.after(124, need) == (3, 0)
    assert world.after(5, need) == (3, 3)
    assert world.after(600, need) == (3, 3)
    world.out = set()
    assert world.after(70, need) == (3, 1)
    assert world.after(70, WorkDemand(load=3)) == (3, 0)


def test_the_most_expensive_nodes_are_removed_first():
    world = World(spot=4, standard=3)
    assert world.after(60, WorkDemand(load=3)) == (4, 3)
    assert world.after(1, WorkDemand(load=3)) == (3, 0)


def test_an_expensive_node_stays_until_a_cheap_one_has_arrived():
    world = World(standard=2)
    world.out = {"spot"}
    assert world.after(100, WorkDemand(load=2))[1] == 2


def test_a_full_node_stays_while_steps_run_and_the_pool_grows_only_if_tasks_wait():
    world, size = World(), {"cpu": 1000, "memory": 4 * GIB}
    world.nodes["spot"], world.pools.pools["spot"].number = (
        [PoolNode(SPOT, {"cpu": 2000, "memory": 8 * GIB})],
        1,
    )
    assert world.after(200, WorkDemand(size=size, running=2)) == (1, 0)
    assert world.after(4, WorkDemand(size=size, running=2, waiting=1, load=1)) == (2, 0)


def test_a_step_that_fits_on_no_existing_node_gets_a_new_one():
    world = World(spot=2)
    world.nodes["spot"] = [PoolNode(SPOT, THREE_GIB)] * 2
    big = WorkDemand(size={"cpu": 1000, "memory": 7 * GIB}, waiting=1, load=1)
    assert world.after(4, WorkDemand(size=THREE_GIB, running=2), big) == (3, 0)


def test_work_that_fits_no_pool_starts_no_node():
    world, need = World(), WorkDemand(size={"cpu": 1000, "memory": 64 * GIB}, waiting=9, load=9)
    assert world.after(300, need) == (0, 0)
    assert unschedulable_demands([need, WorkDemand(waiting=1)], [], world.supplies()) == [need]


@settings(max_examples=10, deadline=None)
@given(st.floats(0, 20), st.floats(0, 8), st.integers(0, 6), st.integers(0, 5))
def test_pool_sizes_converge_under_steady_load(reads, writes, spot, standard):
    world, needs = World(spot, standard), (WorkDemand(load=reads), WorkDemand(load=writes, is_steady=True))
    settled = world.after(200, *needs)
    assert {world.after(5, *needs) for _ in range(14)} == {settled}


LABELS = st.dictionaries(st.sampled_from("ab"), st.sampled_from("xy"))


@settings(deadline=None)
@given(st.lists(st.tuples(LABELS, st.integers(1, 3)), max_size=6, unique_by=repr), LABELS)
def test_a_pool_has_the_price_that_its_nodes_are_billed_at(rows, labels):
    rows = list({(frozenset(each.items()), day): (each, day) for each, day in rows}.values())
    prices = Prices("EUR", tuple(NodePrice(each, str(n), {}, day) for n, (each, day) in enumerate(rows)))
    price_rows = [
        {"labels": row.labels, "per_hour": row.per_hour, "valid_from": f"1970-01-0{row.valid_from + 1}"}
        for row in prices.nodes
    ]
    billed = PriceLookup(prices).node(labels, 2)
    assert price_of(price_rows, labels, "1970-01-03") == (billed and int(billed.per_hour))


class Cloud:
    """A fake client for pools that are resized by a real shell command."""

    def __init__(
        self, tmp_path, *pools: str, labels: tuple[str, ...] = (), there: tuple[Any, ...] = ()
    ) -> None:
        self.cluster = self.cost = self
        self.workers = list(there)
        self.held: dict[str, Any] = {}
        self.needs: list[WorkDemand] = []
        self.price_rows: list[Any] = []
        self.drained: list[str] = []
        self.file, self.now = tmp_path / "told", 0
        self.file.touch()
        command = f'echo "$THAIYYAL_POOL=$THAIYYAL_WORKERS$THAIYYAL_DRAINED" >> {self.file}'
        kinds = [
            ManagedPool(
                name=pool.name,
                bounds=ScalingLimits(least=pool.least, most=pool.most, grow_after_s=1, shrink_after_s=5),
                fleet=CommandFleet(command, None, there, pool=pool.name),
                shape=pool.shape(None, has_no_other_labels=False),
            )
            for pool in read_pools(pools, labels, (), 100)
        ]
        numbers = {kind.name: kind.fleet.count for kind in kinds}
        self.scaler = PoolScaler(kinds, PoolSizer(numbers, grow_after_s=1, shrink_after_s=5))

    async def told_within(self, seconds: int) -> list[str]:
        self.file.write_text("")
        for _ in range(seconds):
            self.now += 1
            await self.scaler.poll(self, self.now)
        return self.file.read_text().split()

    async def autoscale_work(self):
        nodes = [
            {
                "id": each.id,
                "labels": each.labels,
                "queues": None,
                "slots": 1,
                "offer": SMALL,
                "has_walls": True,
            }
            | {"held": self.held.get(each.id), "takes_tasks": each.status == "up" and not each.draining}
            for each in self.workers
        ]
        return {"needs": [asdict(need) for need in self.needs], "nodes": nodes}

    async def members(self):
        return tuple(self.workers)

    async def prices(self):
        return {"nodes": self.price_rows}

    async def drain(self, node, *, on=True):
        self.drained.append(node)
        self.workers = [replace(each, draining=on) if each.id == node else each for each in self.workers]


def spot(id: str, **more: Any):
    return worker(id, labels=dict(SPOT.labels), **more)


async def test_prices_decide_the_order_and_without_them_it_is_as_given(tmp_path):
    for prices, first in (((), "standard"), ((("standard", "10"), ("spot", "9.5")), "spot")):
        cloud = Cloud(tmp_path, "standard=0-5", "spot=0-5")
        cloud.price_rows = [
            {"labels": {"class": name}, "per_hour": price, "valid_from": None} for name, price in prices
        ]
        cloud.needs = [WorkDemand(load=1, waiting=1)]
        assert await cloud.told_within(3) == [f"{first}=1"]


async def test_a_pool_of_unknown_shape_is_tried_once_and_unschedulable_work_is_reported_once(
    tmp_path, capsys
):
    cloud = Cloud(tmp_path, "spot=0-5")
    cloud.needs = [WorkDemand(size={**THREE_GIB, "gpu": 1}, waiting=50, load=50)]
    assert await cloud.told_within(10) == ["spot=1"]
    cloud.workers = [spot("a")]
    assert (await cloud.told_within(10), cloud.drained) == ([], ["a"])
    cloud.workers = [spot("a", draining=True, drained=True)]
    assert await cloud.told_within(3) == ["spot=0a"]
    cloud.workers = []
    assert await cloud.told_within(300) == []
    assert [line for line in capsys.readouterr().out.splitlines() if "gpu" in line] == [
        transcribed("default")
    ]


async def test_writes_do_not_start_preemptible_nodes(tmp_path):
    cloud = Cloud(tmp_path, "spot=0-5", "standard=0-5", labels=("spot:preemptible=true",))
    cloud.needs = [WorkDemand(load=1, waiting=1, is_steady=True)]
    assert await cloud.told_within(3) == ["standard=1"]


async def test_pending_node_requests_are_withdrawn_when_the_work_is_gone(tmp_path):
    cloud = Cloud(tmp_path, "spot=1-5", there=(spot("a"),))
    cloud.needs = [WorkDemand(load=2, waiting=9)]
    assert await cloud.told_within(3) == ["spot=3"]
    cloud.needs = []
    assert (await cloud.told_within(10), cloud.drained) == (["spot=1"], [])


@pytest.mark.parametrize("least", [0, 1])
async def test_a_node_that_arrives_too_late_is_removed_without_affecting_others(tmp_path, least):
    there = (spot("a", running=1),) * least
    cloud = Cloud(tmp_path, f"spot={least}-5", there=there)
    cloud.workers = [*there, spot("late")]
    assert (await cloud.told_within(3), cloud.drained) == ([], ["late"])
    cloud.workers = [*there, spot("late", draining=True, drained=True)]
    assert await cloud.told_within(3) == [f"spot={least}late"]


async def test_a_node_that_is_being_preempted_is_replaced_immediately_and_only_once(tmp_path):
    cloud = Cloud(tmp_path, "spot=1-5", there=(spot("a"),))
    cloud.workers = [spot("a", draining=True)]
    assert await cloud.told_within(3) == ["spot=2"]
    cloud.workers = [spot("a", draining=True, status="down"), spot("b")]
    assert (await cloud.told_within(3), cloud.drained) == (["spot=1"], [])


async def test_a_node_with_reserved_resources_is_removed_last_and_only_when_drained(tmp_path):
    cloud = Cloud(
        tmp_path, "spot=0-5", there=(spot("a", running=1), spot("b", running=3), spot("c", running=1))
    )
    cloud.held = {"a": THREE_GIB, "c": THREE_GIB}
    cloud.needs = [WorkDemand(size=THREE_GIB, running=2)]
    assert (await cloud.told_within(6), cloud.drained) == ([], ["b", "a"])
    cloud.needs = [WorkDemand(size=THREE_GIB, running=1)]
    assert (await cloud.told_within(30), cloud.drained) == ([], ["b", "a"])


@pytest.mark.parametrize(
    ("arguments", "text"),
    [
        ("--pool spot", transcribed()),
        ("--pool ../x=0-1", transcribed()),
        ("--pool spot=3-2", transcribed()),
        ("--pool spot=0-1001", transcribed("1000")),
        ("--pool a=0-1 --pool a=0-2", transcribed()),
        ("--pool a=0-1 --max 3", transcribed("--min, --max", "--queue")),
        ("--pool a=0-1 --pool-labels b:x=y", transcribed("--pool")),
        ("--pool a=0-1 --pool-labels a:class=b", transcribed()),
        ("--pool a=0-1 --pool-resources a:memory=3", transcribed()),
        ("--next-after 1m", transcribed("--pool")),
    ],
)
async def test_invalid_options_are_rejected(command: Command, arguments: str, text: Transcribed) -> None:
    result = await command("cluster", "autoscale", *arguments.split())
    assert result.status == 2
    assert result.err == text
