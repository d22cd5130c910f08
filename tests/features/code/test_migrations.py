"""Moves the executions of a workflow function to edited code, on the state machine and with real replays."""

import copy
import random
import textwrap
from collections import Counter

import pytest
from msgspec.structs import replace

from node.api.shared.function_replays import FunctionReplay
from node.coordinator.run import commands as c
from node.coordinator.state.executions.execution import Gate
from node.coordinator.state.executions.scopes import times_migrated
from node.features.workflows.migrations.function_replay import call_targets, match_calls
from node.features.workflows.migrations.reasons import CannotMigrate
from node.features.workflows.migrations.state import (
    MIGRATIONS,
    ClearMigration,
    CreateMigration,
    EndMigration,
    Migration,
    MigrationItem,
    MoveExecutions,
    paused_by,
    total_counts,
)
from node.features.workflows.migrations.version_diff import diff_plans
from node.language import codec
from node.language.steps.base import Step
from node.language.v2.steps.code import turn_request
from node.worker.python_steps.user_steps import to_plain
from tests.features.code.test_random_schedules import INTERPRETER, act, random_tree
from tests.support.rigs.code_rig import CodeDriver
from tests.support.rigs.saga_rig import ROOT, value
from thaiyyal.workflows import registered
from thaiyyal.workflows.inspection import replay

OTHER = ROOT[:-1] + "2"


def source(body):
    return "@workflow\nasync def main(ctx):\n" + textwrap.indent(textwrap.dedent(body).strip("\n"), "    ")


class _Driver(CodeDriver):
    """A driver that also migrates the root execution, as the leader does."""

    def signal(self, name, payload=None, *, id=ROOT):
        return self.apply(c.Signal(id, name, value(payload), migrations=times_migrated(self.executions[id])))

    def begin_migration(self, definition, *, resend_unknown=False):
        self._target = self.define(definition).plan
        self.apply(c.RegisterWorkflow("main", self._target, "", ""))
        self.key = "default", f"mg-{len(MIGRATIONS.of(self.state))}"
        version = self.state.workflows["main"].versions[-1].version
        fields = {
            "from_version": None,
            "executions": None,
            "wait_s": 60.0,
            "by": "ann",
            "reason": "",
            "up_to": 999,
        }
        row = Migration(
            id=self.key[1], workflow_id="main", to_version=version, resend_unknown=resend_unknown, **fields
        )
        self.apply(CreateMigration("default", row))

    def replayed(self):
        """Replay the history on the loaded code, and return the command for the result."""
        x = self.root
        plans, item = (self._plans[x.plan], self._plans[self._target]), MigrationItem(ROOT, x.number)
        inputs = codec.decode(x.context) if x.context else {}
        step = Step("main", "code", None, {"version": 2})
        request = turn_request(step, ROOT, inputs, codec.decode(replace(x.calls, session=None).turn_input()))
        found = replay(registered()["main"], to_plain(request) | {"matches_calls": True}, shows_tasks=False)
        try:
            response = FunctionReplay(matched=found["matched"], differs_at=found["differs_at"])
            item = replace(item, replayed=match_calls(x.calls, response, *map(call_targets, plans)))
        except CannotMigrate as error:
            item = replace(item, refusal=error.finding)
        return MoveExecutions(*self.key, self._target, {x.plan: diff_plans(*plans)}, [item])

    def end_migration(self):
        """Return the counts of the migration."""
        counts = total_counts(self.state, self.key)
        self.apply(EndMigration("default", "main", self.key[1], ""), ClearMigration(*self.key))
        return counts


class Migrator:
    """Starts one body of a function, and migrates its execution to another."""

    def __init__(self, load, old):
        self._load = load
        load(source(old))
        self.driver = _Driver()
        self.driver.begin()

    def edit(self, new, **options):
        """Load the new code, and start a migration to it."""
        self._load(source(new))
        other = CodeDriver()
        self.driver.packages = other.packages
        self.driver.begin_migration(other.definitions["main"], **options)

    def migrate(self, new, **options):
        """Return None if the execution has moved, and otherwise the refusal."""
        plan = self.driver.root.plan
        self.edit(new, **options)
        self.driver.apply(self.driver.replayed())
        counts = self.driver.end_migration()
        assert (counts.moved, counts.refused) == ((0, 1) if self.driver.root.plan == plan else (1, 0))
        return counts.refusals[0].finding if counts.refusals else None


@pytest.fixture
def started(load):
    """Return a function that starts the body of a function, and runs its steps except for those in `until`."""
    drivers = []

    def start(old, until=()):
        migrator = Migrator(load, old)
        migrator.driver.run(until=until)
        drivers.append(migrator.driver)
        return migrator, migrator.driver

    yield start
    for driver in drivers:
        driver.turns.discard_idle(0)


def test_an_execution_continues_on_code_with_moved_lines_and_a_later_call(started):
    migrator, driver = started('await ctx.call(write, "a")\nawait ctx.signal("go")\nreturn "old"')
    new = (
        'first = "a"\nawait ctx.call(write, first)\nawait ctx.signal("go")\nreturn await ctx.call(write, "b")'
    )
    assert migrator.migrate(new) is None
    assert [call.location for call in driver.root.calls.calls] == ["shop.py:10", "shop.py:11"]
    driver.signal("go")
    assert (driver.result(), driver.written) == ("wrote b", ["a", "b"])
    driver.check_recordings()


def test_a_policy_for_one_of_two_equal_calls_renames_their_steps(started):
    body = """
        await {}.call(write, "a")
        await ctx.call(write, "b")
        {}.undo(write, "undo a")
        ctx.undo(write, "undo b")
        await ctx.signal("go")
    """
    migrator, driver = started(body.format("ctx", "ctx"))
    assert migrator.migrate(body.format(*["ctx.with_policy(priority=1)"] * 2)) is None
    steps = [call.step for call in driver.root.calls.calls]
    assert steps == ["write", "write_2", "undo_write_3", "undo_write_4", "go"]
    driver.cancel()
    driver.run()
    assert (driver.root.status, driver.written) == ("cancelled", ["a", "b", "undo b", "undo a"])
    assert [key.split(":")[1] for key in driver.keys[2:]] == ["write_4", "write_3"]


def test_an_open_call_runs_as_its_own_step_and_not_as_the_one_that_took_its_id(started):
    body = 'return await ctx.call("set", values={"n": 1})'
    migrator, driver = started(body, until=["set"])
    driver.apply(c.Pause(ROOT, "ann", "", ""))
    for _, ready in driver.ready():
        driver.apply(c.AttemptWithheld(ROOT, ready.attempt.segment, ready.scope.path, ready.number))
    assert (
        migrator.migrate(f'if ctx.now().year < 1970:\n    await ctx.call("set", values={{"n": 2}})\n{body}')
        is None
    )
    driver.apply(c.Resume(ROOT, "ann", "", ""))
    assert driver.result() == {"n": 1}


def test_calls_that_the_new_code_adds_to_the_current_wait_start_at_once(started):
    migrator, driver = started('await ctx.signal("go")')
    new = """
        waits = [asyncio.create_task(ctx.signal(name)) for name in ("go", "stop")]
        done, _ = await asyncio.wait(waits, return_when=asyncio.FIRST_COMPLETED)
        return done.pop().result()
    """
    assert migrator.migrate(new) is None
    driver.run()
    driver.signal("stop", "stopped")
    assert driver.result() == "stopped"


def test_timers_and_decided_approvals_are_carried_over(started):
    body = 'first = await ctx.approval(title="One")\nawait ctx.sleep(60)\nreturn [first.approved, {}]'
    migrator, driver = started(body.format(1))
    driver.signal("approval:approval", {"approved": True})
    driver.run()
    driver.wait(50)
    assert (
        migrator.migrate('if not ctx.execution_id:\n    await ctx.approval(title="Other")\n' + body.format(2))
        is None
    )
    program = driver.state.definitions[driver.root.plan].program
    assert [program.first_steps[each.segment] for each in driver.root.closed] == ["approval_2"]
    driver.wait(10)
    assert driver.result() == [True, 2]


@pytest.mark.parametrize(
    ("new", "step_id"),
    [
        ('await ctx.call(write, "other")\nawait ctx.signal("go")', "write"),
        ('await ctx.call(read, "a")\nawait ctx.signal("go")', "write"),
        ('ctx.undo(write, "a")\nawait ctx.signal("go")', "write"),
        ('await ctx.call(write, "a")', "go"),
    ],
)
def test_code_that_makes_a_different_call_is_refused_without_quoting_values(started, new, step_id):
    migrator, driver = started('await ctx.call(write, "a")\nawait ctx.signal("go")')
    refusal = migrator.migrate(new)
    assert (refusal.reason, refusal.step) == ("replay_differs", step_id)
    assert "shop.py:" in refusal.message
    assert "other" not in refusal.message
    assert driver.root.calls.session is not None


def test_an_in_doubt_write_keeps_its_step_id_and_its_key(started):
    body = 'await ctx.with_policy(on_exhausted="dead_letter").call(write, "a")'
    migrator, driver = started(body, until=["write"])
    driver.fail("write", "outcome_unknown")
    assert migrator.migrate(f"{body}\nreturn 2", resend_unknown=True) is None
    assert (driver.result(), driver.keys) == (2, [f"{ROOT}:write:0"])


@pytest.mark.parametrize(
    ("new", "reason"),
    [
        (
            'if not ctx.execution_id:\n    await ctx.call(write, "b")\nawait ctx.with_policy({}).call(write, "a")',
            "call_changed",
        ),
        (
            'await ctx.with_policy({}, concurrency={{"max": 1, "key": "item.what"}}).call(write, "a")',
            "call_changed",
        ),
        ('await ctx.with_policy({}, effect="read").call(write, "a")', "call_changed"),
        ('await ctx.with_policy({}).call(write, "a")\nawait ctx.sleep(1)', "outcome_unknown"),
    ],
)
def test_an_unfinished_write_is_refused_if_its_keys_or_its_effect_would_change(started, new, reason):
    policy = 'on_exhausted="dead_letter"'
    migrator, driver = started(f'await ctx.with_policy({policy}).call(write, "a")', until=["write"])
    driver.fail("write", "outcome_unknown")
    assert migrator.migrate(new.format(policy)).reason == reason


def test_a_history_that_grows_after_the_replay_is_replayed_again(started):
    old = 'await ctx.signal("one")\nawait ctx.signal("old")'
    migrator, driver = started(old)
    migrator.edit('await ctx.signal("one")\nawait ctx.signal("new")')
    stale, plan = driver.replayed(), driver.root.plan
    driver.signal("one")
    driver.run()  # The suspended function still has the old code.
    driver.apply(stale)
    assert (driver.root.plan, list(paused_by(driver.state, driver.key))) == (plan, [ROOT])
    driver.apply(driver.replayed())
    assert [each.finding.reason for each in total_counts(driver.state, driver.key).refusals] == [
        "replay_differs"
    ]
    assert not driver.root.is_migrating


def test_fixed_code_rescues_an_execution_that_is_paused_as_nondeterministic(started):
    body = 'await ctx.call(write, {})\nawait ctx.signal("go")\nreturn "done"'
    migrator, driver = started(
        body.format('globals().setdefault("seen", []).append(1) or len(globals()["seen"])')
    )
    driver.turns.discard_idle(0)
    driver.signal("go")
    driver.run()
    assert [each.error.code for each in driver.state.deadletters.letters.values()] == ["nondeterministic"]
    assert migrator.migrate(body.format(1)) is None
    assert (driver.result(), driver.written) == ("done", [1])


def test_a_retried_execution_moves_while_it_waits_for_a_slot_of_its_workflow(load):
    policy = '@workflow(policy={"concurrency": {"max": 1}})'
    load(source('await ctx.call(write, "a")\nreturn "done"').replace("@workflow", policy))
    driver = _Driver()
    definition = driver.definitions["main"]
    driver.start(definition | {"policy": definition["policy"] | {"deadline": "10s"}})
    driver.do("main")
    driver.wait(11)
    driver.start(definition, id=OTHER)
    driver.retry()
    assert (driver.root.gate, driver.root.attempts) == (Gate.SLOT, {})
    driver.begin_migration(definition)
    driver.apply(driver.replayed())
    assert driver.end_migration().moved == 1
    assert driver.result() == "done"


@pytest.mark.slow
def test_random_functions_end_without_repeating_a_write_if_they_move_at_random_times(load):
    load(INTERPRETER)
    moved = 0
    for seed in range(300):
        rng, driver = random.Random(seed), _Driver()
        definition = driver.definitions["main"]
        driver.start(definition, {"tree": random_tree(rng, iter(range(10**6)), 3)})
        for _ in range(5000):
            if not driver.state.executions.awake:
                break
            if not driver.root.status and rng.random() < (0.01 if driver.root.active else 0.2):
                nodes = rng.sample(definition["nodes"], len(definition["nodes"]))
                driver.begin_migration(definition | {"nodes": nodes, "description": str(rng.random())})
                driver.apply(driver.replayed())
                moved += driver.end_migration().moved
            act(driver, rng, may_fail=seed % 2 == 1)
        errors = {x.error.code for x in driver.executions.values() if x.error is not None}
        assert driver.root.status, seed
        assert errors <= {"refused", "cancelled"}, seed
        assert set(Counter(driver.written).values()) <= {1}, seed
        driver.turns.discard_idle(0)
    assert moved > 300


OWN_REFUND = """
paired = ctx.with_policy(undo=write)
try:
    await asyncio.wait_for({}, 5)
except TimeoutError:
    await ctx.call(read, "own refund")
await ctx.signal("go")
try:
    await asyncio.wait_for(paired.call(write, "later"), 5)
except TimeoutError:
    pass
"""


@pytest.mark.parametrize(
    "lost", ['paired.call(write, "lost")', 'asyncio.gather(paired.call(write, "lost"), ctx.signal("never"))']
)
def test_only_the_writes_that_lose_after_a_migration_to_version_2_are_compensated(load, lost):
    load(source(OWN_REFUND.format(lost)))
    driver = _Driver()
    current = copy.deepcopy(driver.definitions["main"])
    del driver.definitions["main"]["nodes"][0]["data"]["version"]
    driver.begin()
    write = driver.dispatch("write")
    is_running = "gather" not in lost
    if not is_running:
        driver.report(write)
    driver.run()
    driver.wait(5)
    driver.run()
    driver.begin_migration(current)
    if is_running:  # The migration waits for the write.
        driver.apply(driver.replayed())
        assert times_migrated(driver.root) == 0
        driver.report(write)
    driver.apply(driver.replayed())
    assert driver.end_migration().moved == 1
    driver.signal("go")
    driver.run(until=["write"])
    write = driver.dispatch("write")
    driver.wait(5)
    driver.run()
    driver.report(write)
    driver.result()
    assert driver.written == ["lost", "later", "later"]


MONTHS = """
for month in range(3):
    await ctx.signal("month")
    {}
    await ctx.call(write, f"charge {{month}}")
"""
PATCHED = MONTHS.format('if ctx.patched("mail"): await ctx.call(write, f"mail {month}")')


def next_month(driver):
    driver.turns.discard_idle(0)
    driver.signal("month")
    driver.run()


def test_a_patch_is_false_for_the_old_history_and_true_afterwards(started):
    migrator, driver = started(MONTHS.format(""))
    next_month(driver)
    unconditional = MONTHS.format('await ctx.call(write, f"mail {month}")')
    assert migrator.migrate(unconditional).reason == "replay_differs"
    assert migrator.migrate(PATCHED) is None
    next_month(driver)
    next_month(driver)
    assert driver.written == ["charge 0", "mail 1", "charge 1", "mail 2", "charge 2"]


def test_a_patch_that_was_always_true_can_be_removed(started):
    migrator, driver = started(PATCHED)
    next_month(driver)
    assert migrator.migrate(MONTHS.format('await ctx.call(write, f"mail {month}")')) is None
    next_month(driver)
    assert driver.written == ["mail 0", "charge 0", "mail 1", "charge 1"]


HANDLER = """
seen = []
@ctx.update
async def add(what):
    seen.append(await ctx.call(write, what))
    return {}
await ctx.wait_until(lambda: len(seen) == 2)
return seen
"""


def update(driver, what):
    driver.apply(c.PostUpdate(ROOT, "add", value(what), what, migrations=times_migrated(driver.root)))
    driver.run()


def test_fixed_code_answers_the_updates_that_a_bug_has_left_pending(started):
    migrator, driver = started(HANDLER.format("{}[what]"))
    update(driver, "a")
    update(driver, "b")
    assert [each.status for each in driver.root.mailbox.updates.values()] == ["running", "waiting"]
    assert migrator.migrate(HANDLER.format("what")) is None
    assert (driver.result(), driver.written) == (["wrote a", "wrote b"], ["a", "b"])
    assert [codec.decode(each.reply)["item"] for each in driver.root.mailbox.updates.values()] == ["a", "b"]
    driver.check_recordings()


def test_code_that_rejects_or_lacks_an_accepted_update_is_refused(started):
    migrator, driver = started(HANDLER.format("what"))
    update(driver, "a")
    rejects = HANDLER.format("what").replace("    seen.append", "    assert what != 'a'\n    seen.append")
    assert migrator.migrate(rejects).reason == "replay_differs"
    assert migrator.migrate(HANDLER.format("what").replace("def add", "def other")).reason == "replay_differs"


def test_a_new_handler_gets_the_buffered_signals(started):
    migrator, driver = started('await ctx.signal("go")\nreturn await ctx.signal("note")')
    driver.signal("note", "early")
    new = 'seen = []\n@ctx.on_signal\ndef note(text): seen.append(text)\nawait ctx.signal("go")\nreturn seen'
    assert migrator.migrate(new) is None
    driver.run()
    driver.signal("go")
    assert driver.result() == ["early"]
