"""Tests where large payloads are stored when they are acknowledged, and how often they cross regions."""

from __future__ import annotations

import asyncio
from itertools import combinations
from pathlib import Path

import pytest

from node.cluster.payloads import wire
from node.features.regions.payloads.placement import copies_outside, is_worth_waiting
from tests.features.regions.region_local_rig import RegionLocalRig, spread
from tests.support.rigs.payload_rig import value
from tests.waiting import until

CHUNKS = 3


def crossings(rig: RegionLocalRig) -> dict[tuple[str, str], int]:
    """Count the chunks fetched across regions, by (destination region, source region)."""
    found: dict[tuple[str, str], int] = {}
    for (by, at, method), count in rig.answered.items():
        if method in (wire.GET, wire.RELAY) and by[0] != at[0]:
            found[by[0], at[0]] = found.get((by[0], at[0]), 0) + count
    return found


async def test_many_workers_of_a_region_fetch_a_value_once_from_the_nearest_region(tmp_path: Path) -> None:
    workers = [f"{region}{number}" for region in "bc" for number in range(3, 8)]
    async with spread(tmp_path, ("a1", "a2", "b1", "b2", "w1"), workers) as rig:
        for name in ("b1", "b2"):
            await rig[name].node.stop_copying()
            rig.slow_disks[name] = asyncio.Event()
        rig["a1"].is_up = lambda peer, cls: peer[0] != "b"  # type: ignore[method-assign]
        data = value(CHUNKS - 0.5)
        name = (await rig["a1"].node.payloads.keep(data, tenant="default")).hash
        del rig["a1"].is_up
        await rig.caught_up()
        for region in "bc":
            await asyncio.gather(
                *[rig[each].node.payloads.use([name], "default") for each in rig if each[0] == region]
            )
        assert crossings(rig) == {("b", "a"): CHUNKS, ("c", "b"): CHUNKS}
        rig.cut("b")
        assert b"".join([chunk async for chunk in rig["b3"].node.payloads.read(name, "default")]) == data


async def test_during_a_replacement_a_value_waits_for_copies_that_outlast_it(tmp_path: Path) -> None:
    """While a3 replaces a voter, w2 votes temporarily. If w2 had the only copy outside region a, it would be lost."""
    async with spread(tmp_path, ("a1", "a2", "a3", "b1", "b2", "w1", "w2")) as rig:
        rig.slow_disks = dict.fromkeys(("b1", "b2", "w1"), asyncio.Event())
        keeping = asyncio.create_task(rig["a1"].node.payloads.keep(value(0.1), tenant="default"))
        await until(lambda: sum(method == wire.PUT for *_, method in rig.answered) == 3)
        assert not (await asyncio.wait({keeping}, timeout=0.2))[0]
        rig.slow_disks["b1"].set()
        await keeping
        assert sum(method == wire.PUT and at[0] != "a" for _, at, method in rig.answered) >= 3


async def test_a_replica_reports_a_missing_payload_while_it_still_counts_as_complete(
    tmp_path: Path,
) -> None:
    async with spread(tmp_path, ("a1", "a2", "b1")) as rig:
        far = rig["b1"].node.coordinator
        rig.cut_region = "b"
        await rig["a1"].node.payloads.keep(value(0.1), tenant="default")
        await until(lambda: far.payloads_awaited_s() > 0)
        assert far.payloads_complete()
        rig.cut_region = ""
        rig["b1"].node.payloads._wake.set()
        await until(lambda: far.payloads_awaited_s() == 0)


@pytest.mark.parametrize("layout", ["abw", "aabbw", "aabbww", "aaabbww", "aabbbww", "aaabb"])
def test_acknowledged_copies_survive_the_loss_of_any_region_and_any_departing_voter(layout: str) -> None:
    regions = {f"{region}{number}": region for number, region in enumerate(layout)}
    leaving = {3: 0, 5: 1, 6: 1, 7: 2}[len(layout)]
    for count in range(len(layout) // 2 + 1, len(layout) + 1):
        for holders in combinations(regions, count):
            if not is_worth_waiting(holders, regions.keys() - holders, regions):
                assert copies_outside(holders, regions) > leaving, holders
            assert not is_worth_waiting(holders, (), regions), "nobody waits for a region that is lost"
