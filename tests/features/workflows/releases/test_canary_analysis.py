"""Tests the verdicts that canary analysis derives from execution counts."""

import pytest
from msgspec.structs import replace

from node.coordinator.state.resources.releases import HELD, CanaryRelease, OutcomeTally, ReleaseTerms
from node.features.workflows.releases.canary_analysis import (
    baseline_tally,
    release_s_max,
    slow_after_s,
    verdict,
    wilson,
)
from node.features.workflows.releases.verdict_proposal import may_catch_up
from tests.transcripts import transcribed

RELEASE = CanaryRelease(
    1, "live", 7, 8, ReleaseTerms((500, 10_000), 60.0, 30), 0.0, "ann", "", OutcomeTally(500), 0.0
)


@pytest.mark.parametrize(
    ("count", "of", "low", "high"),
    [(81, 263, 0.2553, 0.3662), (15, 148, 0.0624, 0.1605), (0, 20, 0.0, 0.1611), (1, 29, 0.0061, 0.1718)],
)
def test_the_interval_is_what_newcombe_published(count, of, low, high):
    assert [round(end, 4) for end in wilson(count, of)] == [low, high]


@pytest.mark.parametrize(
    ("old", "new", "now", "action", "why"),
    [
        (OutcomeTally(500), OutcomeTally(), 1e6, "", transcribed("0", "30")),
        (OutcomeTally(500), OutcomeTally(29), 60, "", transcribed("29 of 30")),
        (OutcomeTally(500), OutcomeTally(30), 59, "", transcribed()),
        (OutcomeTally(500), OutcomeTally(30), 60, "grow", transcribed("version 8 has 0 bad of 30")),
        (OutcomeTally(450, 50), OutcomeTally(27, 3), 60, "grow", transcribed()),
        (OutcomeTally(450, 50), OutcomeTally(24, 6), 60, "", transcribed()),
        (OutcomeTally(450, 50), OutcomeTally(23, 7), 60, "", transcribed()),
        (OutcomeTally(450, 50), OutcomeTally(22, 8), 1, "turn_back", transcribed("8", "30 (8")),
        (OutcomeTally(500), OutcomeTally(0, 0, 1, 1, 1), 1, "turn_back", transcribed("1", "1 terminated, 1")),
        (OutcomeTally(500), OutcomeTally(0, 2), 1, "", transcribed("2 of 30")),
        # The wide interval of a small sample does not let a bad version pass.
        (OutcomeTally(2), OutcomeTally(20, 10), 60, "", transcribed()),
        (OutcomeTally(), OutcomeTally(30), 60, "grow", transcribed("7")),
        (OutcomeTally(), OutcomeTally(0, 15), 1, "turn_back", transcribed()),
        # Successes can take days, while failures are immediate.
        (OutcomeTally(980, 20), OutcomeTally(0, 3, under_way=150), 1, "", transcribed("3 of 30")),
        (OutcomeTally(0, 40, under_way=2000), OutcomeTally(0, 40), 60, "turn_back", transcribed()),
        (OutcomeTally(500), OutcomeTally(3), release_s_max, "expire", transcribed("30")),
    ],
)
def test_a_release_grows_stays_or_rolls_back(old, new, now, action, why):
    found = verdict(RELEASE, old, new, now, now)
    assert found.action == action
    assert found.why == why


@pytest.mark.parametrize(
    ("old", "new", "earlier", "is_postponed"),
    [
        pytest.param(
            OutcomeTally(20, under_way=30),
            OutcomeTally(4, 6),
            OutcomeTally(30, 30),
            True,
            id="still retrying",
        ),
        pytest.param(
            OutcomeTally(48, under_way=2),
            OutcomeTally(4, 6),
            OutcomeTally(30, 30),
            False,
            id="too few are running",
        ),
        pytest.param(
            OutcomeTally(20, under_way=30),
            OutcomeTally(4, 6),
            OutcomeTally(59, 1),
            False,
            id="it rarely failed",
        ),
        pytest.param(
            OutcomeTally(20, under_way=30), OutcomeTally(4, 6), OutcomeTally(), False, id="no history"
        ),
        pytest.param(
            OutcomeTally(20, under_way=30),
            OutcomeTally(0, 10),
            OutcomeTally(30, 30),
            False,
            id="worse in any case",
        ),
    ],
)
def test_a_rollback_is_postponed_only_if_the_old_version_may_fail_as_often(old, new, earlier, is_postponed):
    assert verdict(RELEASE, old, new, 1, 1).action == "turn_back"
    assert may_catch_up(old, new, earlier) == is_postponed


def test_a_paused_release_does_not_grow_but_can_still_roll_back():
    held = replace(RELEASE, status=HELD)
    assert verdict(held, OutcomeTally(500), OutcomeTally(99), 99, 99).action == ""
    assert verdict(held, OutcomeTally(500), OutcomeTally(0, 9), 99, 99).action == "turn_back"


def test_a_short_stage_waits_until_hanging_executions_would_count():
    actions = [
        verdict(RELEASE, OutcomeTally(500), OutcomeTally(30, under_way=30), now, 59).action
        for now in (60, 70, 72)
    ]
    assert actions == ["", "", "grow"]


def test_an_outage_that_both_versions_meet_is_not_held_against_the_new_one():
    assert baseline_tally(RELEASE, OutcomeTally(29)).good == 529
    assert (
        verdict(RELEASE, baseline_tally(RELEASE, OutcomeTally(0, 200)), OutcomeTally(0, 10), 1, 1).action
        == ""
    )


def test_slow_is_three_times_the_p95_and_over_ten_seconds():
    fast, long = OutcomeTally(), OutcomeTally()
    for second in range(1, 101):
        fast.add_duration(second / 1000)
        long.add_duration(second if second <= 95 else 1e6)
    assert (slow_after_s(OutcomeTally()), slow_after_s(fast)) == (0, 10)
    assert 3 * 95 <= slow_after_s(long) <= 3 * 95 * 17 / 16


def test_a_stage_waits_for_a_workflow_that_takes_longer_than_the_stage():
    assert (
        verdict(
            replace(RELEASE, slow_s=900), OutcomeTally(500), OutcomeTally(30, under_way=270), 950, 59
        ).action
        == ""
    )
