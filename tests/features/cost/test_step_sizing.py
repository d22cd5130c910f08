"""Tests resource recommendations for steps, using synthetic attempts in real files."""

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
from tests.features.analytics.insights.synthetic_executions import MONDAY, add
from tests.features.analytics.rig import tables_with
from tests.transcripts import transcribed

DAY_S = 86_400


def attempt(peak, *, has=(2, 8), uses=0.5, seconds=1.0, **more):
    """Return the usage columns of an attempt. `has` is the reserved (CPUs, GiB), or `None` for a slot."""
    used = {
        "wall_us": int(seconds * 1e6),
        "cpu_us": int(uses * seconds * 1e6),
        "memory_peak_bytes": int(peak * GIB),
    }
    return used | {"reserved": {"cpu": has[0], "memory": has[1]} if has else {}} | more


def out_of_memory(reached, **more):
    return attempt(reached, error_code="out_of_memory", status="failed", **more)


def times(count, *attempts):
    """Return `count` executions that each have these attempts."""
    return [attempts] * count


SMALL = (2, 3)
CASES = {
    "oversized": times(99, attempt(2)) + times(1, attempt(2.1)),
    "rare_giant": times(198, attempt(1)) + times(2, attempt(6)),
    "few": times(98, attempt(1)) + times(1, out_of_memory(1)),
    "starved": times(98, attempt(1, has=SMALL)) + times(2, out_of_memory(0.1, has=SMALL)),
    "once_starved": times(99, attempt(1, has=SMALL)) + times(1, out_of_memory(0.1, has=SMALL)),
    "doubled": times(90, attempt(1, has=SMALL))
    + times(5, out_of_memory(0.1, has=SMALL), attempt(4, has=(2, 6))),
    "throttled": times(95, attempt(1)) + times(5, attempt(1, uses=1.95)),
    "bound": times(100, attempt(1, has=(0.5, 8), uses=0.99)),
    "brief": times(100, attempt(1, has=(1, 8), uses=1, seconds=0.02)),
    "starting": times(100, attempt(1, has=(1, 8), uses=12, seconds=0.06, occupied={"cpu": 0.75})),
    "slow_start": times(100, attempt(1, uses=1.2, occupied={"cpu": 4.0})),
    "tiny": times(100, attempt(0, has=None, seconds=0.001)),
    "shared": times(100, attempt(0.05, has=None)),
    "shared_big": times(100, attempt(1.2, has=None)),
    "shared_starved": times(90, attempt(0.05, has=None)) + times(10, out_of_memory(0.05, has=None)),
    "noisy": times(100, attempt(1))
    + times(9, attempt(7, status="stopped"), attempt(7, lost=True), attempt(7, has=None))
    + times(9, out_of_memory(1, in_summed_loop=True)),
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
    """Return the verdict, the recommended `resources` object, and the reasons."""
    asked = StepResourceRequest(
        "order", 1, step, "t", resources and parse_policy({"resources": resources}).resources, **more
    )
    [needs] = MeasureSteps([asked.selector], MONDAY - 14 * DAY_S).answer(tables)
    advice = advise_step_size(asked, needs)
    return advice.verdict, advice.resources and resources_to_policy(advice.resources), "\n".join(advice.why)


BIG = {"cpu": 2, "memory": "8GiB"}
REQUESTS_3_GIB = {"cpu": 0.75, "memory": "3GiB"}


def test_the_advice_is_the_99th_percentile_plus_15_percent_and_retains_countable_resources(tables):
    advice = {"cpu": 0.75, "memory": "2.5GiB", "gpu": 1}
    assert advised(tables, "oversized", BIG | {"gpu": 1})[:2] == ("change", advice)
    assert advised(tables, "oversized", advice)[:2] == ("keep", advice)
    assert advised(tables, "oversized", REQUESTS_3_GIB)[0] == "keep", (
        "a little more is not worth a new version"
    )


def test_the_top_percent_gets_memory_max_and_a_write_gets_a_warning(tables):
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
    _, resources, why = advised(tables, "starved", REQUESTS_3_GIB)
    assert resources["memory"] == "6GiB"
    assert why == transcribed("3 GiB", "2", "100")
    assert advised(tables, "starved", REQUESTS_3_GIB | {"memory": "16GiB"})[0] == "keep", "16 may be needed"
    assert advised(tables, "once_starved", REQUESTS_3_GIB)[2] == transcribed("3 GiB")
    assert advised(tables, "once_starved", REQUESTS_3_GIB)[1] == {
        "cpu": 0.75,
        "memory": "1.25GiB",
        "memory_max": "6GiB",
    }


def test_a_retry_that_completed_with_more_memory_shows_how_much_was_needed(tables):
    _, resources, why = advised(tables, "doubled", REQUESTS_3_GIB | {"memory_max": "12GiB"})
    assert resources == {"cpu": 0.75, "memory": "5GiB", "memory_max": "12GiB"}
    assert why == transcribed("5")


def test_a_cpu_bound_step_needs_more_unless_it_is_too_short_to_be_throttled(tables):
    _, resources, why = advised(tables, "throttled", BIG)
    assert resources["cpu"] == 4
    assert why == transcribed("2", "5", "100")
    assert advised(tables, "bound", BIG | {"cpu": 0.5})[2] == transcribed("1", "100")
    assert advised(tables, "brief", BIG | {"cpu": 1})[1]["cpu"] == 0.25


def test_runner_startup_is_amortized_and_is_no_reason_for_more_cpu(tables):
    assert advised(tables, "starting", BIG | {"cpu": 1})[1]["cpu"] == 1
    assert advised(tables, "slow_start", BIG)[1]["cpu"] == 0.75


def test_without_resources_memory_is_that_of_a_shared_runner_or_not_known(tables):
    verdict, resources, why = advised(tables, "tiny", None)
    assert (verdict, resources, why) == ("slot", None, transcribed())
    verdict, _, why = advised(tables, "shared", None)
    assert (verdict, why) == ("slot", transcribed())
    assert advised(tables, "shared_big", None)[:2] == ("add", {"cpu": 0.75, "memory": "1.5GiB"})
    assert advised(tables, "shared_starved", None)[:2] == ("add", {"cpu": 0.75, "memory": "4GiB"})


def test_test_runs_imported_logs_and_old_or_uninformative_attempts_are_ignored(tables):
    _, resources, why = advised(tables, "noisy", BIG)
    assert resources == {"cpu": 0.75, "memory": "1.25GiB"}
    assert "of 100 attempts" in why


def test_no_steps_give_no_needs(tables):
    assert MeasureSteps([], 0.0).answer(tables) == []


def test_sizes_are_rounded_up_to_convenient_values():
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
def test_the_suggested_line_parses_to_the_same_resources(memory):
    resources = parse_policy({"resources": {"cpu": 0.35, "memory": memory, "gpu": 2}}).resources
    assert parse_policy(json.loads("{" + format_policy_line(resources) + "}")).resources == resources
