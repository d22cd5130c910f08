"""A bug in a function pauses an execution that has anything to lose."""

import pytest
from msgspec.structs import replace

from node.coordinator.run import commands as c
from node.language.v2.steps.code import FUNCTION_BUG
from tests.support.rigs.saga_rig import ROOT


def ran(drive, body, policy=None):
    lines = "".join(f"    {line}\n" for line in body.strip("\n").splitlines())
    driver = drive(
        f"import contextlib\n@workflow(policy={policy})\nasync def main(ctx, again: bool = False):\n{lines}"
    )
    driver.begin()
    driver.run()
    return driver


def pause_of(driver):
    [letter] = driver.state.deadletters.letters.values()
    assert driver.state.executions[letter.execution_id].paused is not None
    assert letter.error.type == FUNCTION_BUG
    return letter.error


def written(driver):
    return [what for what, _ in driver.effects]


def test_a_bug_after_a_write_pauses_the_execution_and_compensates_nothing(drive):
    driver = ran(drive, 'await ctx.call(write, "charge")\nctx.undo(write, "refund")\n{}["plan"]')
    error = pause_of(driver)
    assert (error.code, error.message) == ("function_failed", "shop.py:12: KeyError: 'plan'")
    assert written(driver) == ["charge"]
    assert "Traceback" in driver.logs[-1]


@pytest.mark.parametrize(
    ("body", "code"),
    [
        ('ctx.undo(write, "refund")\n1 / 0', "function_failed"),
        ('await ctx.call(write, "a")\nreturn object()', "not_storable"),
        ('await ctx.call(write, "a")\nawait asyncio.Event().wait()', "deadlock"),
        (
            'await ctx.call(write, "a")\nasync with asyncio.TaskGroup() as g:\n  g.create_task(asyncio.sleep("x"))',
            "function_failed",
        ),
        ('if not again:\n  await ctx.call(write, "a")\n  ctx.restart(again=True)\n1 / 0', "function_failed"),
    ],
    ids=["registered compensation", "result", "deadlock", "task group", "write before a restart"],
)
def test_these_bugs_pause(drive, body, code):
    assert pause_of(ran(drive, body)).code == code


@pytest.mark.parametrize(
    ("body", "policy", "code"),
    [
        ('await ctx.call(read, "a")\n1 / 0', None, "function_failed"),
        ('await ctx.call(write, "a")\n1 / 0', {"on_bug": "fail"}, "function_failed"),
        ('await ctx.call(write, "a")\nraise StepFailed("no", code="declined")', None, "declined"),
        ('await ctx.call(write, "a")\nraise TimeoutError', None, "function_failed"),
        ('try:\n  1 / 0\nfinally:\n  await ctx.call(write, "a")', None, "function_failed"),
    ],
    ids=["nothing to lose", "policy", "on purpose", "timeout", "write after the bug"],
)
def test_these_failures_end_the_execution(drive, body, policy, code):
    x = ran(drive, body, policy).executions[ROOT]
    assert (x.status, x.error.code) == ("failed", code)


def test_the_policy_pauses_an_execution_with_nothing_to_lose(drive):
    assert pause_of(ran(drive, "1 / 0", {"on_bug": "pause"})).code == "function_failed"


@pytest.mark.parametrize(
    "cleanup",
    [
        'finally:\n  await ctx.call(write, "close")',
        'except CallFailed:\n  pass\nexcept Exception:\n  await ctx.call(write, "close")\n  raise',
    ],
    ids=["finally", "except and raise"],
)
@pytest.mark.parametrize(
    "bug",
    ["1 / 0", 'asyncio.create_task(asyncio.sleep("x"))\n  await ctx.signal("never")'],
    ids=["own", "task"],
)
def test_a_bug_pauses_before_the_cleanup_that_it_would_start(drive, cleanup, bug):
    driver = ran(drive, f'await ctx.call(write, "charge")\ntry:\n  {bug}\n{cleanup}')
    pause_of(driver)
    assert written(driver) == ["charge"]


@pytest.mark.parametrize(
    "body",
    [
        'try:\n  1 / 0\nexcept ZeroDivisionError:\n  await ctx.call(write, "close")',
        'try:\n  try:\n    1 / 0\n  finally:\n    await ctx.call(write, "close")\nexcept ArithmeticError:\n  pass',
        'with contextlib.suppress(Exception):\n  try:\n    1 / 0\n  finally:\n    await ctx.call(write, "close")',
    ],
)
def test_an_exception_that_the_function_catches_pauses_nothing(drive, body):
    driver = ran(drive, f'await ctx.call(write, "charge")\n{body}\nreturn 1')
    assert (driver.result(), written(driver)) == (1, ["charge", "close"])


def test_cancelling_a_paused_execution_runs_its_compensations(drive):
    driver = ran(drive, 'ctx.undo(write, "refund")\nawait ctx.call(write, "charge")\n1 / 0')
    driver.apply(c.Cancel(ROOT, ""))
    driver.run()
    assert (driver.executions[ROOT].status, written(driver)) == ("cancelled", ["charge", "refund"])


def test_a_full_dead_letter_queue_does_not_turn_the_pause_into_a_failure(drive):
    driver = drive('@workflow\nasync def main(ctx):\n  await ctx.call(write, "charge")\n  1 / 0')
    limits = driver.state.limits
    driver.state.limits = replace(limits, dead_letters=replace(limits.dead_letters, count_max=0))
    driver.begin()
    driver.run()
    pause_of(driver)
