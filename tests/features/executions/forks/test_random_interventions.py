"""Tests that a fork ends without a state machine error, whatever operators, policies and servers do to it."""

import random

import pytest

from node.coordinator.run import commands as c
from node.coordinator.run.apply import outstanding
from node.coordinator.state.effects import StartAccepted
from node.coordinator.state.executions.execution import Stage, encode_execution
from node.coordinator.state.executions.scopes import scopes_of
from node.errors import Conflict
from node.features.cost.budgets.state import (
    BudgetVerdict,
    PutBudget,
    RecordBudgetVerdicts,
    ReleaseBlockedExecutions,
)
from node.features.cost.budgets.table import BUDGETS, BudgetTerms
from node.features.workflows.migrations.reasons import CannotMigrate
from node.features.workflows.migrations.version_diff import VersionPair, diff_plans
from tests.features.executions.forks.test_every_event import IS_SOAK, random_workflow, with_random_change
from tests.features.executions.forks.test_feature_interactions import KEY, Migrate
from tests.features.executions.forks.world import World, encoded, names

POLICIES = [
    {"on_exhausted": "dead_letter"},
    {"on_exhausted": "pause"},
    {"retry": {"max_attempts": 2}},
    {"concurrency": {"max": 1}},
    {"rate": {"per_second": 0.1}},
    {"timeout_s": 90},
]


def with_policies(rng, workflow):
    """Return the workflow with random policies and loop tolerances, and some delays replaced by signals or
    approvals.
    """

    def varied(step):
        if step["type"] == "for_each":
            step = step | {"data": step["data"] | {"tolerated_failures": rng.randrange(3)}}
        if step["type"] == "delay" and rng.random() < 0.5:
            step = step | {
                "type": rng.choice(["wait_signal", "approval"]),
                "data": {"name": "go", "timeout": "1m"},
            }
        return step | {"policy": rng.choice(POLICIES)} if rng.random() < 0.5 else step

    return workflow | {"nodes": [varied(each) for each in workflow["nodes"]]}


def intervene(world, rng, id, workflow):
    """Apply one random operator action to the execution."""
    x = world.executions[id]
    program = world.state.definitions[x.plan].program
    open_ = [(scope, attempt) for scope in scopes_of(x) for attempt in scope.attempts.values()]
    dead_letters = [each.number for each in world.state.deadletters.of_execution(id)]
    what = rng.choice(
        ["pause", "resume", "skip", "letter", "signal", "migrate"] * 4 + ["cancel", "terminate"]
    )
    if x.status == "failed":
        world.do(c.Revive(id, encode_execution(x), "", "", ""))
    elif x.status:
        return
    elif what == "skip" and open_:
        scope, attempt = rng.choice(open_)
        world.do(
            c.SkipStep(id, program.segments[attempt.segment].steps[-1], scope.path, encoded(1), "", "", "")
        )
    elif what == "letter" and dead_letters:
        world.do(c.RedriveDeadLettersCommand(dead_letters[:1], rng.choice([None, encoded(8)])))
    elif what == "signal":
        world.do(c.Signal(id, "go", encoded(1)))
    elif what == "migrate" and all(each.stage != Stage.ACTIVE for _, each in open_):
        old, new = world.state.definitions[x.plan], world.put(with_random_change(rng, workflow))
        bridge = diff_plans(world.reading.plan(old.payload), new.full_plan())
        if new.plan != x.plan:
            try:
                world.do(Migrate(id, VersionPair(program, world.state.definitions[new.plan].program, bridge)))
            except CannotMigrate:
                return
    elif what == "cancel":
        world.do(c.Cancel(id, ""))
    elif what in ("pause", "resume", "terminate"):
        world.do({"pause": c.Pause, "resume": c.Resume, "terminate": c.Terminate}[what](id, "", "", ""))


def apply_verdict(world, status):
    verdict = BudgetVerdict(KEY, BUDGETS.of(world.state)[KEY].revision, status, world.now + 1e6, None)
    world.do(RecordBudgetVerdicts(world.now, [verdict]))


def drive_to_end(world, rng, id, workflow):
    for _ in range(12):
        intervene(world, rng, id, workflow)
        world.run(id, turns=rng.choice([0, 0, 1, 1, 2, 5]))
    apply_verdict(world, "free")
    world.do(ReleaseBlockedExecutions([id]))
    for _ in range(200):
        if world.executions[world.run(id)].status:
            return id
        if world.executions[id].paused:
            world.do(c.Resume(id, "", "", ""))
        elif dead_letters := [each.number for each in world.state.deadletters.of_execution(id)]:
            world.do(c.RedriveDeadLettersCommand(dead_letters, None))
    raise AssertionError(f"it does not end: {world.executions[id]}, {outstanding(world.state)}")


@pytest.mark.parametrize("seed", range(100 if IS_SOAK else 3))
def test_executions_and_their_forks_end_despite_random_interventions(seed):
    rng = random.Random(seed)
    world = World(seed, lambda name, tries: rng.choice([200, 200, 200, 200, 503, 400]))
    workflow = with_policies(rng, random_workflow(rng))
    workflow |= rng.choice([{}, {"policy": {"concurrency": {"max": 1}}}, {"policy": POLICIES[4]}])
    world.do(PutBudget(KEY, BudgetTerms("1"), 0, "ann"))
    id = drive_to_end(world, rng, world.start(workflow), workflow)
    for _ in range(6):
        events = world.events(id)
        given = names([each for each in rng.sample(events, 1) if each.step])
        options = rng.choice(
            [
                {},
                {},
                {"workflow": with_random_change(rng, workflow)},
                {"results": dict.fromkeys(given)},
                {"bytes_max": 0},
            ]
        )
        apply_verdict(world, rng.choice(["free", "free", "used_up"]))
        try:
            answer, _ = world.try_fork(id, rng.choice(events).seq, paused=rng.random() < 0.3, **options)
        except Conflict:
            continue
        assert isinstance(answer, StartAccepted), answer
        id = drive_to_end(world, rng, answer.id, workflow)
    world.witness.check()
