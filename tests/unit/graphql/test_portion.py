"""Tests that a subscriber gets smaller messages after one was too large, and still catches up."""

import pytest

from node.features.graphql.batch_size import AdaptiveBatchSize
from node.features.graphql.changes import TRIES_MAX

LOOKS_PER_S = 5


def behind_after_five_minutes(things_max: int, per_s: int, *, fails_first: int, fits: int) -> int:
    """Return the backlog after five simulated minutes. The nth consecutive failure causes a pause of n seconds."""
    portion, behind, failures, pause = AdaptiveBatchSize(), 0, 0, 0
    for _ in range(300 * LOOKS_PER_S):
        behind += per_s // LOOKS_PER_S
        if pause := max(pause - 1, 0):
            continue
        things = min(portion.of(things_max), behind)
        if fails_first or things > fits:
            portion, fails_first, failures = portion.reduced(failures), max(fails_first - 1, 0), failures + 1
            pause = failures * LOOKS_PER_S
        else:
            behind, failures = behind - things, 0
            portion = portion.grown() if behind else AdaptiveBatchSize()
    return behind


@pytest.mark.parametrize("fails_first", range(TRIES_MAX))
@pytest.mark.parametrize("things_max", [100, 2000])
def test_a_subscriber_catches_up_with_a_busy_cluster_after_temporary_failures(
    things_max: int, fails_first: int
) -> None:
    assert behind_after_five_minutes(things_max, 200, fails_first=fails_first, fits=things_max) == 0


def test_the_backlog_stays_small_even_if_large_messages_never_fit() -> None:
    assert behind_after_five_minutes(2000, 200, fails_first=3, fits=100) < 1000


def test_the_last_attempt_has_one_item_and_never_zero() -> None:
    portion = AdaptiveBatchSize()
    for failures in range(TRIES_MAX - 1):
        portion = portion.reduced(failures)
    assert portion.of(1000) == 1
    for _ in range(1000):
        portion = portion.reduced(2)
    assert portion.of(1) == 1
