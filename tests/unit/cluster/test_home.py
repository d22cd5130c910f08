"""Tests the selection of the home region."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable

from node.cluster.rpc.start_counter import StartCounter
from node.features.regions.autopilot.home import HOUR_S, RegionWorkload, configured_home, first_home
from node.identity.sites import Site
from tests.transcripts import transcribed

ABLE = frozenset({"eu", "us"})


def after(hours: int, starts: Callable[[int], dict[str, int]], slots: dict[str, int] | None = None) -> str:
    work, total = RegionWorkload(), Counter[str]()
    for hour in range(hours + 1):
        work.record(hour * HOUR_S, total, slots or {"eu": 8, "us": 8})
        total = total + Counter(starts(hour))
    return work.busier_region("eu", ABLE)


def test_home_moves_after_a_whole_day_with_clearly_more_starts_elsewhere() -> None:
    assert after(23, lambda hour: {"eu": 10, "us": 30}) == ""
    assert after(24, lambda hour: {"eu": 10, "us": 30}) == "us"
    assert after(48, lambda hour: {"eu": 10, "us": 14}) == ""
    assert after(48, lambda hour: {"eu": 10, "ap": 1000}) == "", "only workers stand there"


def test_neither_a_busy_hour_nor_work_that_follows_the_sun_moves_home() -> None:
    assert after(24, lambda hour: {"eu": 10, "us": 10**6 if hour in (22, 23) else 10}) == ""
    assert {after(hours, lambda hour: {"eu" if hour % 24 < 12 else "us": 500}) for hours in range(60)} == {""}


def test_slots_matter_only_if_there_are_few_starts() -> None:
    assert after(24, lambda hour: {"eu": 1}, {"eu": 4, "us": 16}) == "us"
    assert after(24, lambda hour: {"eu": 50}, {"eu": 4, "us": 16}) == ""
    assert first_home(ABLE, Counter(eu=3), {"eu": 4, "us": 16}, "eu") == "us"
    assert first_home(ABLE, Counter(eu=300), {"eu": 4, "us": 16}, "eu") == "eu"
    assert first_home(ABLE, Counter(), {"eu": 10, "us": 8}, "us") == "us"


def test_a_quiet_weekend_does_not_move_home_to_the_region_with_more_slots() -> None:
    assert after(72, lambda hour: {"eu": 50 * (hour < 24)}, {"eu": 4, "us": 16}) == ""


def test_the_most_often_configured_home_wins_and_the_conflict_is_reported() -> None:
    named = configured_home([Site("eu", home="eu"), *[Site("us", home="us")] * 2], eligible=ABLE, chosen="eu")
    assert named.region == "us"
    assert named.warnings == [transcribed("--home", "eu (1)", "us (2)", "us")]
    assert (
        configured_home([Site("eu", home="eu"), Site("us", home="us")], eligible=ABLE, chosen="us").region
        == "us"
    )


def test_a_home_without_an_eligible_leader_is_ignored_with_a_warning() -> None:
    region, (warning,) = configured_home([Site("eu", home="ue")], eligible=ABLE, chosen="")
    assert (region, warning) == ("", transcribed())
    region, (warning,) = configured_home([Site("eu", home="ap"), Site("ap", True)], eligible=ABLE, chosen="")
    assert (region, warning) == ("", transcribed())


async def test_starts_count_in_their_arrival_region_and_internal_starts_are_excluded() -> None:
    arrivals = StartCounter("n1")

    async def start(requests, *, wait_s=0.0):
        arrivals.count_local(len(requests))
        arrivals.count_forwarded("n1", len(requests))
        return []

    await start([1, 2])
    await arrivals.uncounted(start)([1, 2, 3])
    arrivals.count_forwarded("n2", 7)
    arrivals.count_forwarded("removed", 100)
    assert arrivals.by_region({"n1": "eu", "n2": "us"}) == {"eu": 2, "us": 7}
