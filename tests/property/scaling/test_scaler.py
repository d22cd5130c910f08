"""Properties of `Scaler` that hold for any load."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from node.worker.autoscaling.scaler import (
    GROW_UTILIZATION,
    SHRINK_UTILIZATION,
    Scaler,
    ScalingCapacity,
    ScalingLimits,
)

FLUCTUATION_RATIO = 9 / 7 - 1e-6  # a load that varies by at most this ratio must not cause two changes


@st.composite
def scalers(draw) -> Scaler:
    least = draw(st.integers(0, 20))
    bounds = ScalingLimits(
        least=least,
        most=draw(st.integers(least, 60)),
        grow_after_s=draw(st.floats(0, 10)),
        shrink_after_s=draw(st.floats(0, 60)),
    )
    return Scaler(bounds, draw(st.integers(0, 80)))


loads = st.floats(0, 100) | st.none()
steps_s = st.floats(0, 30)


capacities = st.builds(ScalingCapacity, st.integers(1, 16), st.integers(0, 30))


@given(scalers(), capacities, st.lists(st.tuples(steps_s, loads)))
def test_the_number_stays_within_its_bounds_and_moves_towards_the_load(scaler, capacity, looks):
    now = 0.0
    for step_s, load in looks:
        now += step_s
        before = scaler.number
        after = scaler.update(now, load, capacity)
        assert scaler.bounds.least <= after <= scaler.bounds.most
        if after > before:
            assert load is not None
            assert load > GROW_UTILIZATION * capacity.of(before)
        if after < before:
            assert load is not None
            assert load <= SHRINK_UTILIZATION * capacity.of(before - 1) + 1e-6


fluctuating_loads = st.lists(st.tuples(steps_s, st.floats(1, FLUCTUATION_RATIO)), max_size=200)


@given(scalers(), capacities, st.floats(0.01, 50), fluctuating_loads)
def test_a_fluctuating_load_changes_the_number_at_most_once(scaler, capacity, lowest, looks):
    now, changes = 0.0, 0
    for step_s, factor in looks:
        now += step_s
        before = scaler.number
        changes += scaler.update(now, lowest * factor, capacity) != before
    assert changes <= 1


@given(scalers(), capacities, st.floats(0, 50))
def test_a_steady_load_ends_in_a_number_that_fits(scaler, capacity, load):
    bounds = scaler.bounds
    for look in range(4):
        scaler.update(look * 61.0, load, capacity)
    number = scaler.number
    assert load <= GROW_UTILIZATION * capacity.of(number) or number == bounds.most
    assert number <= bounds.least or load > SHRINK_UTILIZATION * capacity.of(number - 1) - 1e-6
