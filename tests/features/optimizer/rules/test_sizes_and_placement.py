"""The rules `sizes` and `placement`."""

from __future__ import annotations

import random

import pytest

from node.features.optimizer.node_offers import NodeOffer
from node.language.messages import ResourceSize
from node.language.policies.resources import GIB, MIB
from tests.features.optimizer.rig import History, after, flow, step
from tests.seeds import some
from tests.transcripts import transcribed

BIG = (NodeOffer({}, 2, size=ResourceSize(8000, 16 * GIB)),)


def sized(cpu=2, memory="4GiB", effect="read", **more):
    return flow(
        step("train", "train", {"effect": effect, "resources": {"cpu": cpu, "memory": memory, **more}})
    )


def attempt(peak_mib, cpu=2, gib=4.0, uses=0.5, **more):
    has = {"cpu": cpu, "memory": gib}
    row = {"type": "train", "wall_us": 10**6, "cpu_us": int(uses * 1e6), "memory_peak_bytes": peak_mib * MIB}
    return "train", 1.0, row | {"reserved": has, "occupied": has} | more


def history(*kinds):
    made = History()
    for count, *attempts in kinds:
        for _ in range(count):
            made.add(*attempts)
    return made


def test_a_step_that_reserves_too_much_gets_the_advice_and_keeps_its_ceiling():
    [found] = history((100, attempt(300))).found("sizes", sized())
    assert after(sized(), found)["train"]["policy"]["resources"] == {
        "cpu": 0.75,
        "memory": "384MiB",
        "memory_max": "4GiB",
    }
    assert (found.promise.measure, found.promise.before) == ("memory_gib_s", 4)
    assert found.promise.low < 0.375 < found.promise.high < 1
    assert (found.needs_person, found.costs) == ("", ())


def test_a_write_is_not_retried_and_so_needs_review():
    [found] = history((100, attempt(300))).found("sizes", sized(effect="write"))
    assert "memory_max" not in after(sized(effect="write"), found)["train"]["policy"]["resources"]
    assert found.needs_person
    assert found.could_differ[0] == transcribed("384 MiB")


def test_a_step_that_fits_or_is_seldom_seen_is_left_alone():
    assert history((100, attempt(3300, uses=1.6))).found("sizes", sized(), offers=BIG) == []
    assert history((100, attempt(4000, uses=1.6))).found("sizes", sized(), offers=BIG) == []
    assert history((99, attempt(300))).found("sizes", sized()) == []


STARVED = history((90, attempt(3000)), (10, attempt(4096, status="failed", error_code="out_of_memory")))


def test_a_step_that_fails_for_memory_gets_more_at_a_cost_that_is_named():
    [found] = STARVED.found("sizes", sized(), offers=BIG)
    assert after(sized(), found)["train"]["policy"]["resources"]["memory"] == "8GiB"
    assert (found.promise.measure, found.promise.before, found.promise.low) == ("failed", 0.1, 0)
    assert found.costs == (transcribed("4 GiB"),)
    assert found.spends_more
    assert found.needs_person


@pytest.mark.parametrize(("fine", "most"), [(100, ["4GiB"]), (400, [])])
def test_less_memory_is_never_suggested_after_running_out_of_it_in_a_shared_runner(fine, most):
    shared = {"reserved": None, "occupied": {"slots": 1.0}}
    short = attempt(900, status="failed", error_code="out_of_memory", **shared)
    payload = flow(step("train", "train", {"effect": "read"}))
    found = history((fine, attempt(1000, **shared)), (3, short)).found("sizes", payload, offers=BIG)
    assert [after(payload, each)["train"]["policy"]["resources"]["memory"] for each in found] == most


def test_no_suggestion_exceeds_the_capacity_of_every_member():
    assert STARVED.found("sizes", sized(), offers=(NodeOffer({}, 2, size=ResourceSize(8000, 6 * GIB)),)) == []
    assert (
        STARVED.found("sizes", sized(), offers=(NodeOffer({}, 2, ("gpu",), ResourceSize(8000, 16 * GIB)),))
        == []
    )


def test_more_memory_is_suggested_to_avoid_out_of_memory_retries():
    short = attempt(4096, status="retried", error_code="out_of_memory")
    made = history((60, attempt(3000)), (40, short, attempt(5000, gib=8.0, attempt=2)))
    [found] = made.found("sizes", sized(memory_max="8GiB"), offers=BIG)
    assert (found.promise.measure, found.promise.before) == ("attempts", 1.4)
    assert found.promise.low <= 1 <= found.promise.high < 1.4


def test_a_throttled_step_gets_more_cpu():
    payload = sized(0.25, "384MiB")
    [found] = history((100, attempt(300, 0.25, 0.375, uses=0.25))).found("sizes", payload, offers=BIG)
    assert after(payload, found)["train"]["policy"]["resources"]["cpu"] == 0.5
    assert found.promise.low < 0.5 < found.promise.high < found.promise.before


RENDER = flow(step("render", "render", {"effect": "read"}))


def on_classes(fast_s=0.1, *, apart=False, every_s=10, **of_fast):
    made, rng = History(), random.Random(1)
    for number in range(100):
        is_fast = number >= 50 if apart else number % 2
        ran_s = (fast_s if is_fast else 0.4) * rng.uniform(0.8, 1.2)
        row = {"node_class": "fast" if is_fast else "slow", "occupied": {"slots": ran_s}, "bytes_in": 1000}
        made.add(
            ("render", ran_s, row | (of_fast if is_fast else {})),
            at=number * every_s + apart * is_fast * 7200,
        )
    return made


def offers(price=2.0, **labels):
    def of(labels, price):
        return NodeOffer(labels, 2, per_hour={"cpu": price / 2, "memory": price / 2} if price else {})

    return of({"class": "fast", **labels}, price), of({"class": "slow"}, price and 1.0)


@pytest.mark.parametrize("price", [2.0, 0])
def test_a_step_prefers_the_node_class_that_is_faster_for_its_price(price):
    [found] = on_classes().found("placement", RENDER, offers=offers(price))
    assert after(RENDER, found)["render"]["policy"]["labels"] == {"prefer:class": "fast"}
    assert found.promise.low < 0.1 < found.promise.high < 0.2 < found.promise.before
    assert found.costs
    assert not found.needs_person


NO_PREFERENCE = {
    "it is dearer there": (on_classes(), offers(6.0)),
    "it is as fast there": (on_classes(0.39), offers(1.0)),
    "they ran at other times": (on_classes(apart=True), offers()),
    "it is fast by failing": (on_classes(status="failed"), offers()),
    "it got smaller inputs": (on_classes(bytes_in=10), offers()),
    "there is no room": (on_classes(every_s=0.02), offers()),
    "those nodes are taken away": (on_classes(), offers(preemptible="true")),
    "those nodes are gone": (on_classes(), offers()[1:]),
    "only one class has a price": (on_classes(), (offers(0)[0], offers()[1])),
}


@pytest.mark.parametrize("name", some(list(NO_PREFERENCE), 2))
def test_no_preference_is_suggested_where(name):
    made, there = NO_PREFERENCE[name]
    assert made.found("placement", RENDER, offers=there) == []


def test_an_existing_preference_is_left_alone():
    payload = flow(step("render", "render", {"effect": "read", "labels": {"prefer:zone": "a"}}))
    assert on_classes().found("placement", payload, offers=offers()) == []
