"""An ancestor lends its concurrency slot to one awaited descendant at a time."""

from __future__ import annotations

import random
from collections.abc import Iterator

import pytest
from msgspec.structs import replace

from node.coordinator.run import commands as c
from node.coordinator.run.apply import apply
from node.coordinator.state.executions.execution import Execution, Gate, Stage
from node.coordinator.state.executions.scopes import scopes_of
from node.coordinator.state.invariants import check_invariants
from node.coordinator.state.state import HOLDS_SLOT, State
from node.language import codec
from node.language.messages import Concurrency, ControlPlan, SegmentResult, StepPolicy
from node.schema.feature_levels import LEVEL_0_23
from tests.unit.coordinator.plans import (
    Machine,
    Seg,
    done,
    failed,
    make_plan,
    open_attempts,
    spawns,
    start,
    waits,
)

ONE = Concurrency(1, "'k'")
KEY = ("default", "k")


def step(limit: Concurrency | None = None, **fields) -> Seg:
    return Seg(effect="wait", policy=limit and StepPolicy(concurrency=limit), **fields)


def workflow(limit: Concurrency | None, *steps: Seg) -> ControlPlan:
    return replace(make_plan(steps or [step()], name=repr(limit)), concurrency=limit)


def child_request(plan: ControlPlan, segment: int, name: str, on_cancel: str = "cancel") -> SegmentResult:
    return waits(plan, segment, "child", data=codec.encode({"workflow_id": name, "on_cancel": on_cancel}))


class Cluster(Machine):
    """A state machine with workflows that are registered under the names of the arguments."""

    def __init__(self, level: int = LEVEL_0_23, **plans: ControlPlan) -> None:
        super().__init__(*plans.values())
        self.plans = plans
        self.do(c.RaiseLevel(level), *[c.RegisterWorkflow(name, p.hash, "", "") for name, p in plans.items()])

    def run(self, name: str, id: str, **fields) -> Execution:
        return self.start(self.plans[name], id, workflow_id=name, **fields)

    def call(self, x: Execution, name: str, segment: int = 0, path=(), on_cancel="cancel") -> Execution:
        self.report(x, segment, child_request(self.plans[x.workflow_id], segment, name, on_cancel), path=path)
        return self.state.executions[self.attempt(x, segment, path).name]

    def complete(self, x: Execution, segment: int = 0, path=()) -> None:
        self.report(x, segment, done(self.plans[x.workflow_id], segment), path=path)


def stages(x: Execution) -> list[Stage]:
    return [stage for _, _, stage in open_attempts(x)]


def test_children_borrow_one_at_a_time_and_pass_executions_that_queued_earlier():
    m = Cluster(parent=workflow(ONE, step(), step()), kid=workflow(ONE))
    parent, other = m.run("parent", "p"), m.run("kid", "other")
    first, second = m.call(parent, "kid", 0), m.call(parent, "kid", 1)
    assert [first.gate, second.gate, other.gate] == [Gate.OPEN, Gate.SLOT, Gate.SLOT]
    m.complete(first)
    assert [second.gate, other.gate] == [Gate.OPEN, Gate.SLOT]
    m.complete(second)
    m.complete(parent, 0)
    assert other.gate == Gate.SLOT
    m.complete(parent, 1)
    assert (parent.status, other.gate) == ("completed", Gate.OPEN)


def test_a_step_borrows_from_its_workflow_once_the_cluster_has_the_feature_level():
    m = Cluster(LEVEL_0_23 - 1, own=workflow(ONE, step(ONE), step(ONE)))
    x = m.run("own", "x")
    assert stages(x) == [Stage.SLOT, Stage.SLOT]
    m.do(c.RaiseLevel(LEVEL_0_23))
    assert stages(x) == [Stage.ACTIVE, Stage.SLOT]


def test_a_loop_lends_to_a_grandchild_through_an_execution_without_a_limit():
    m = Cluster(
        loop=workflow(None, step(ONE, body=1), step(scope=1)), middle=workflow(None), kid=workflow(ONE)
    )
    x = m.run("loop", "x")
    m.report(x, 0, spawns(m.plans["loop"], 0, [b"\x01", b"\x02"]))
    first, second = (m.call(m.call(x, "middle", 1, (index,)), "kid") for index in range(2))
    assert [first.gate, second.gate] == [Gate.OPEN, Gate.SLOT]
    m.complete(first)
    assert second.gate == Gate.OPEN


@pytest.mark.parametrize("on_cancel", ["cancel", "abandon"])
def test_a_borrower_holds_the_slot_after_its_lender_is_cancelled(on_cancel):
    m = Cluster(w=workflow(ONE))
    parent, other = m.run("w", "p"), m.run("w", "other")
    child = m.call(parent, "w", on_cancel=on_cancel)
    m.do(c.Cancel("p", ""))
    assert (parent.status, other.gate) == ("cancelled", Gate.SLOT)
    m.complete(child)
    assert other.gate == Gate.OPEN


def test_a_child_that_is_no_longer_awaited_does_not_borrow():
    m = Cluster(parent=workflow(ONE, step(), step()), kid=workflow(ONE))
    parent = m.run("parent", "p")
    first, abandoned = m.call(parent, "kid", 0), m.call(parent, "kid", 1, on_cancel="abandon")
    m.do(c.SkipStep("p", 1, (), b"\xc0", "", "", ""))
    m.complete(first)
    assert abandoned.gate == Gate.SLOT
    m.complete(parent, 0)
    assert abandoned.gate == Gate.OPEN


def test_a_borrower_with_a_lower_max_than_its_lender_still_runs_alone():
    m = Cluster(w=workflow(replace(ONE, max=2), step(), step(ONE, after=[0])))
    first, second = m.run("w", "1"), m.run("w", "2")
    m.complete(first)
    m.complete(second)
    assert stages(first) + stages(second) == [Stage.ACTIVE, Stage.SLOT]
    m.complete(first, 1)
    assert stages(second) == [Stage.ACTIVE]


def test_reject_refuses_only_the_child_that_cannot_borrow_even_in_one_batch():
    m = Cluster(parent=workflow(ONE, step(), step()), kid=workflow(replace(ONE, on_full="reject")))
    parent = m.run("parent", "p")
    m.do(
        *[
            c.Completed("p", at, (), 1, child_request(m.plans["parent"], at, "kid", "abandon"))
            for at in (0, 1)
        ]
    )
    assert parent.error.code == "limit_exceeded"
    assert [x.gate for x in m.state.executions.values()] == [Gate.OPEN]


def test_reject_sees_that_a_child_returns_its_slot_to_the_parent_in_the_same_batch():
    m = Cluster(parent=workflow(ONE, step(), step()), kid=workflow(replace(ONE, on_full="reject")))
    parent, kid = m.run("parent", "p"), m.plans["kid"]
    first = m.call(parent, "kid")
    fx = m.do(
        c.Completed(first.id, 0, (), 1, done(kid, 0)),
        start(kid, "other", workflow_id="kid"),
        c.Completed("p", 1, (), 1, child_request(m.plans["parent"], 1, "kid")),
    )
    assert fx.answers[1].limit == "concurrency.max"
    assert m.state.executions[m.attempt(parent, 1).name].gate == Gate.OPEN


def test_cancel_oldest_cancels_neither_an_ancestor_nor_a_borrower():
    m = Cluster(w=workflow(replace(ONE, on_full="cancel_oldest"), step(), step()))
    parent = m.run("w", "p")
    first, second = m.call(parent, "w", 0), m.call(parent, "w", 1)
    assert (parent.ending, first.ending, second.gate) == ("", "", Gate.SLOT)


@pytest.mark.parametrize(("on_cancel", "status"), [("cancel", "cancelled"), ("abandon", "")])
def test_cancel_oldest_cancels_a_lender_only_if_that_frees_its_slot(on_cancel, status):
    m = Cluster(w=workflow(replace(ONE, on_full="cancel_oldest")))
    parent = m.run("w", "p")
    child = m.call(parent, "w", on_cancel=on_cancel)
    newest = m.run("w", "newest")
    assert (parent.status, child.ending, newest.gate) == (status, status, Gate.SLOT)
    m.complete(child)
    assert (parent.status or parent.ending) == "cancelled"


def holders(state: State, addresses: dict[str, tuple]) -> Iterator[tuple]:
    """Yield the address of each holder, without using the index. An ancestor's address is a prefix of it."""
    for x in state.executions.values():
        plan = state.definitions[x.plan].plan
        if plan.concurrency is not None and x.gate == Gate.OPEN:
            yield addresses[x.id]
        for scope in scopes_of(x):
            for segment, attempt in scope.attempts.items():
                if plan.segments[segment].policy is not None and attempt.stage in HOLDS_SLOT:
                    yield (*addresses[x.id], *address_in_execution(segment, scope.path))


def address_in_execution(segment: int, path: tuple[int, ...]) -> tuple:
    return (0, *path) if path else (segment,)


@pytest.mark.parametrize("seed", range(40))
def test_random_families_stay_within_max_and_never_deadlock(seed):
    rng = random.Random(seed)
    most = rng.choice([1, 1, 2])

    def limit() -> Concurrency | None:
        on_full = rng.choice(["queue"] * 6 + ["reject", "cancel_oldest"])
        return Concurrency(most, "'k'", on_full) if rng.random() < 0.6 else None

    m = Cluster(
        **{
            name: workflow(limit(), step(limit(), body=1), step(limit(), scope=1), step(limit()))
            for name in "abc"
        }
    )
    state, addresses, paused = m.state, {id: (id,) for id in "123"}, set()

    def next_command() -> c.Command:
        x = rng.choice(list(state.executions.values()))
        if rng.random() < 0.06:
            if rng.random() < 0.4:
                return c.Cancel(x.id, "")
            paused.add(x.id)
            return c.Pause(x.id, "", "", "")
        active = [
            (x, scope.path, attempt)
            for x in state.executions.values()
            for scope in scopes_of(x)
            for attempt in scope.attempts.values()
            if attempt.stage == Stage.ACTIVE
        ]
        if not active:
            assert paused, "the executions wait for each other"
            id = min(paused)
            paused.remove(id)
            return c.Resume(id, "", "", "")
        x, path, attempt = rng.choice(active)
        plan, segment = m.plans[x.workflow_id], attempt.segment
        result = failed() if rng.random() < 0.04 else done(plan, segment)
        if attempt.resume is None and segment == 0:
            result = spawns(plan, 0, [b"\x01", b"\x02"], tolerated=1)
        elif attempt.resume is None and x.depth < 2 and rng.random() < 0.5:
            result = child_request(plan, segment, rng.choice("abc"), rng.choice(["cancel", "abandon"]))
        return c.Completed(x.id, segment, path, attempt.number, result)

    m.do(*[start(m.plans[name], id, workflow_id=name) for id, name in zip("123", "abc", strict=True)])
    while state.executions:
        m.now += 1
        commands = [next_command()]
        if not isinstance(commands[0], c.Resume) and any(x.active for x in state.executions.values()):
            commands += [next_command() for _ in range(rng.randrange(3))]
        for x in apply(state, c.Batch(m.now, 0.5, 0, commands)).touched:
            if x.id not in addresses:
                link = x.parent
                addresses[x.id] = (*addresses[link.id], *address_in_execution(link.segment, link.path), x.id)
        found = list(holders(state, addresses))
        leaves = [one for one in found if not any(len(o) > len(one) and o[: len(one)] == one for o in found)]
        assert len(leaves) == state.slots.held(KEY) <= most
        if rng.random() < 0.2:
            check_invariants(state)
    check_invariants(state)
