"""Tests for allocating and reclaiming the slots of sandboxed runners."""

from __future__ import annotations

from node.worker.sandbox.slot_allocator import (
    TIME_SLICE_S,
    SandboxSlot,
    SlotChanges,
    SlotRequest,
    allocate_slots,
)

NOW = 100.0
LONG_AGO = NOW - 10 * TIME_SLICE_S
SHOP, BANK = SlotRequest("shop/new", "shop"), SlotRequest("bank/new", "bank")


def when_full(
    places: list[SandboxSlot], *first: SlotRequest, further: tuple[SlotRequest, ...] = (), free: int = 0
) -> SlotChanges:
    return allocate_slots(places, first=first, further=further, slots_max=len(places) + free, now=NOW)


def test_the_last_slot_goes_to_the_tenant_with_the_fewest_runners() -> None:
    places = [SandboxSlot("shop/a", "shop", "busy", NOW)]
    assert when_full(places, SHOP, BANK, free=1) == SlotChanges(start=[BANK.lane])
    assert when_full(places, SHOP, further=(SlotRequest("shop/a", "shop"),), free=1) == SlotChanges(
        start=[SHOP.lane]
    )


def test_one_request_stops_only_the_longest_idle_runner() -> None:
    places = [SandboxSlot("a", "shop", "idle", NOW), SandboxSlot("b", "shop", "idle", NOW - 1)]
    assert when_full(places, BANK) == SlotChanges(end=[1])
    assert when_full([places[0], SandboxSlot("b", "shop", "ending", 0)], BANK) == SlotChanges()
    assert when_full(places, further=(BANK,)) == SlotChanges(), "not worth a start at each side"


def test_a_busy_runner_of_the_largest_tenant_is_drained_after_its_time_slice() -> None:
    assert when_full([SandboxSlot("a", "shop", "busy", NOW)], BANK) == SlotChanges()
    places = [
        SandboxSlot("a", "post", "busy", 0),
        SandboxSlot("b", "shop", "busy", 1),
        SandboxSlot("c", "shop", "busy", NOW),
    ]
    assert when_full(places, BANK) == SlotChanges(leave=[1])
    assert when_full([places[0], places[2], places[2]], SHOP) == SlotChanges()


def test_a_slow_drain_starts_another_and_draining_stops_once_nothing_waits() -> None:
    busy = SandboxSlot("b", "shop", "busy", LONG_AGO)
    assert when_full([SandboxSlot("a", "shop", "leaving", NOW), busy], BANK) == SlotChanges()
    slow = SandboxSlot("a", "shop", "leaving", LONG_AGO)
    assert when_full([slow, busy], BANK) == SlotChanges(leave=[1])
    assert when_full([slow, busy], SlotRequest("a", "shop")) == SlotChanges(stay=[0])
