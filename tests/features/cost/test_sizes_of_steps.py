"""The advice for a step, from real files of made-up attempts."""

from __future__ import annotations

import json

import pytest

from node.features.analytics.schema import RowBatch
from node.features.cost.right_sizing.advice import (
    StepResourceRequest,
    advise_step_size,
    format_policy_line,
    resources_to_policy,
    round_cpu,
    round_memory,
)
from node.features.cost.sizes.analytics_queries import MeasureSteps
from node.language.policies.policy import parse_policy
from node.language.policies.resources import GIB, MIB
from tests.features.analytics.insights_rig import MONDAY, add
from tests.features.analytics.rig import tables_with
from tests.transcripts import transcribed

DAY_S = 86_400


def attempt(peak, *, has=(2, 8), uses=0.5, seconds=1.0, **more):
    """`has`: processors and GiB; None: a slot."""
    used = {
        "wall_us": int(seconds * 1e6),
        "cpu_us": int(uses * seconds * 1e6),
        "memory_peak_bytes": int(peak * GIB),
    }
    return used | {"reserved": {"cpu": has[0], "memory": has[1]} if has else {}} | more


def too_little(reached, **more):
    return attempt(reached, error_code="out_of_memory", status="failed", **more)


def times(count, *attempts):
    """So many executions with these attempts."""
    return [attempts] * count


SMALL = (2, 3)
CASES = {
    "oversized": times(99, attempt(2)) + times(1, attempt(2.1)),
    "rare_giant": times(198, attempt(1)) + times(2, attempt(6)),
    "few": times(98, attempt(1)) + times(1, too_little(1)),
    "starved": times(98, attempt(1, has=SMALL)) + times(2, too_little(0.1, has=SMALL)),
    "once_starved": times(99, attempt(1, has=SMALL)) + times(1, too_little(0.1, has=SMALL)),
    "doubled": times(90, attempt(1, has=SMALL))
    + times(5, too_little(0.1, has=SMALL), attempt(4, has=(2, 6))),
    "throttled": times(95, attempt(1)) + times(5, attempt(1, uses=1.95)),
    "bound": times(100, attempt(1, has=(0.5, 8), uses=0.99)),
    "brief": times(100, attempt(1, has=(1, 8), uses=1, seconds=0.02)),
    "starting": times(100, attempt(1, has=(1, 8), uses=12, seconds=0.06, occupied={"cpu": 0.75})),
    "slow_start": times(100, attempt(1, uses=1.2, occupied={"cpu": 4.0})),
    "tiny": times(100, attempt(0, has=None, seconds=0.001)),
    "shared": times(100, attempt(0.05, has=None)),
    "shared_big": times(100, attempt(1.2, has=None)),
    "shared_starved": times(90, attempt(0.05, has=None)) + times(10, too_little(0.05, has=None)),
    "noisy": times(100, attempt(1))
    + times(9, attempt(7, status="stopped"), attempt(7, lost=True), attempt(7, has=None))
    + times(9, too_little(1, in_summed_loop=True)),
}


@pytest.fixture(scope="module")
def tables(tmp_path_factory):
    rows = RowBatch()
    for step, executions in CASES.items():
        for attempts in executions:
            add(rows, MONDAY, [(step, 1.0, each) for each in attempts])
    for ended_at, more in (
        (MONDAY, {"kind": "trial"}),
        (MONDAY, {"kind": "imported"}),
        (MONDAY, {"workflow": "other"}),
        (MONDAY - 15 * DAY_S, {}),
    ):
        add(rows, ended_at, [("noisy", 1.0, attempt(7))] * 9, **more)
    for row in rows.steps:
        row.type = "t"
    with tables_with(tmp_path_factory.mktemp("sizes"), rows) as made:
        yield made


def advised(tables, step, resources, **more):
    """(verdict, the object to paste, the reasons)."""
    asked = StepResourceRequest(
        "order", 1, step, "t", resources and parse_policy({"resources": resources}).resources, **more
    )
    [needs] = MeasureSteps([asked.selector], MONDAY - 14 * DAY_S).answer(tables)
    advice = advise_step_size(asked, needs)
    return advice.verdict, advice.resources and resources_to_policy(advice.resources), "\n".join(advice.why)


BIG = {"cpu": 2, "memory": "8GiB"}
ASKS_3 = {"cpu": 0.75, "memory": "3GiB"}


def test_a_step_needs_its_99th_percentile_and_15_percent_and_keeps_what_it_counts(tables):
    advice = {"cpu": 0.75, "memory": "2.5GiB", "gpu": 1}
    assert advised(tables, "oversized", BIG | {"gpu": 1})[:2] == ("change", advice)
    assert advised(tables, "oversized", advice)[:2] == ("keep", advice)
    assert advised(tables, "oversized", ASKS_3)[0] == "keep", "a little more is not worth a new version"


def test_the_last_hundredth_gets_memory_max_and_a_write_is_warned(tables):
    assert advised(tables, "rare_giant", BIG)[1] == {"cpu": 0.75, "memory": "1.25GiB", "memory_max": "7GiB"}
    _, resources, why = advised(tables, "rare_giant", BIG, writes=True)
    assert "memory_max" not in resources
    assert why == transcribed("6 GiB")


def test_too_few_attempts_give_no_advice_and_say_how_many_are_lacking(tables):
    verdict, resources, why = advised(tables, "few", BIG)
    assert (verdict, resources) == ("too_few", None)
    assert "99 of 100" in why
    assert why == transcribed()


def test_attempts_that_ran_out_of_memory_count_as_more_than_their_limit(tables):
    _, resources, why = advised(tables, "starved", ASKS_3)
    assert resources["memory"] == "6GiB"
    assert why == transcribed("3 GiB", "2", "100")
    assert advised(tables, "starved", ASKS_3 | {"memory": "16GiB"})[0] == "keep", "16 may be needed"
    assert advised(tables, "once_starved", ASKS_3)[2] == transcribed("3 GiB")
    assert advised(tables, "once_starved", ASKS_3)[1] == {
        "cpu": 0.75,
        "memory": "1.25GiB",
        "memory_max": "6GiB",
    }


def test_one_that_was_given_more_and_completed_tells_how_much_was_needed(tables):
    _, resources, why = advised(tables, "doubled", ASKS_3 | {"memory_max": "12GiB"})
    assert resources == {"cpu": 0.75, "memory": "5GiB", "memory_max": "12GiB"}
    assert why == transcribed("5")


def test_a_step_that_uses_all_of_its_processors_needs_more_unless_it_is_too_short_to_be_held(tables):
    _, resources, why = advised(tables, "throttled", BIG)
    assert resources["cpu"] == 4
    assert why == transcribed("2", "5", "100")
    assert advised(tables, "bound", BIG | {"cpu": 0.5})[2] == transcribed("1", "100")
    assert advised(tables, "brief", BIG | {"cpu": 1})[1]["cpu"] == 0.25


def test_the_start_of_its_runner_is_spread_over_all_of_its_time_and_is_no_reason_for_more(tables):
    assert advised(tables, "starting", BIG | {"cpu": 1})[1]["cpu"] == 1
    assert advised(tables, "slow_start", BIG)[1]["cpu"] == 0.75


def test_without_resources_memory_is_that_of_a_shared_runner_or_not_known(tables):
    verdict, resources, why = advised(tables, "tiny", None)
    assert (verdict, resources, why) == ("slot", None, transcribed())
    verdict, _, why = advised(tables, "shared", None)
    assert (verdict, why) == ("slot", transcribed())
    assert advised(tables, "shared_big", None)[:2] == ("add", {"cpu": 0.75, "memory": "1.5GiB"})
    assert advised(tables, "shared_starved", None)[:2] == ("add", {"cpu": 0.75, "memory": "4GiB"})


def test_trials_logs_old_attempts_and_those_that_tell_nothing_do_not_count(tables):
    _, resources, why = advised(tables, "noisy", BIG)
    assert resources == {"cpu": 0.75, "memory": "1.25GiB"}
    assert "of 100 attempts" in why


def test_no_steps_give_no_needs(tables):
    assert MeasureSteps([], 0.0).answer(tables) == []


def test_sizes_are_rounded_up_to_what_one_would_write():
    assert [round_memory(mib * MIB) // MIB for mib in (1, 64, 65, 600, 1025, 11_000)] == [
        64,
        64,
        80,
        640,
        1280,
        12288,
    ]
    assert [round_cpu(each) for each in (0, 100, 101, 1150, 2001, 4001)] == [100, 100, 250, 1250, 2500, 5000]


@pytest.mark.parametrize("memory", ["64MiB", "1.25GiB", "1.1GiB", "1.5GB", "700MB", "1025MiB", "1024TiB"])
def test_the_line_to_paste_is_read_as_what_it_was_made_of(memory):
    resources = parse_policy({"resources": {"cpu": 0.35, "memory": memory, "gpu": 2}}).resources
    assert parse_policy(json.loads("{" + format_policy_line(resources) + "}")).resources == resources
