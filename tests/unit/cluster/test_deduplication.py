"""Tests the deduplication of operations by key, and the age and count limits on retained outcomes."""

from __future__ import annotations

import pytest

from node.cluster.rpc.deduplication import Deduplicator


def once(*, kept_max: int = 10) -> tuple[Deduplicator[str], list[float]]:
    now = [0.0]
    return Deduplicator(keep_s=60.0, kept_max=kept_max, clock=lambda: now[0]), now


async def test_every_caller_that_joins_gets_the_outcome() -> None:
    operations, _ = once()
    first = operations.begin("a")
    second = operations.join("a")
    assert second is not None
    first.cancel()  # one caller leaves: the others still wait
    operations.complete("a", "done", late="small")
    assert await second == "done"
    late = operations.join("a")
    assert late is not None
    assert await late == "small"


async def test_an_operation_that_had_no_effect_can_start_again() -> None:
    operations, _ = once()
    first = operations.begin("a")
    operations.forget("a", "refused")
    assert await first == "refused"
    assert operations.join("a") is None
    operations.begin("a")


@pytest.mark.parametrize(("at", "known"), [(59.9, True), (60.0, False)])
async def test_an_outcome_is_retained_until_it_expires(at: float, known: bool) -> None:
    operations, now = once()
    operations.begin("a")
    operations.complete("a", "done")
    now[0] = at
    operations.begin("b")
    operations.complete("b", "done")
    assert (operations.join("a") is not None) is known


@pytest.mark.parametrize(("count", "known"), [(9, True), (10, False)])
async def test_the_oldest_outcomes_are_evicted_at_the_limit(count: int, known: bool) -> None:
    operations, _ = once()
    for key in ["a", *map(str, range(count))]:
        operations.begin(key)
        operations.complete(key, "done")
    assert (operations.join("a") is not None) is known
    assert len(operations) == 10


async def test_a_running_operation_is_never_evicted() -> None:
    operations, now = once(kept_max=1)
    operations.begin("slow")
    now[0] = 1000.0
    for key in "abc":
        operations.begin(key)
        operations.complete(key, "done")
    assert operations.is_in_flight("slow")
    assert operations.join("slow") is not None
