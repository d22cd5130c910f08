"""Policy values that a workflow function computes."""

import json

import pytest

from node.coordinator.compiler import language_compiler
from node.errors import RequestInvalid
from node.language.policies.policy import PolicyInvalid, parse_policy
from tests.features.code.test_migrations import Migrator
from thaiyyal.workflows.computed_policies import computed_text
from thaiyyal.workflows.errors import WorkflowInvalid


def attempt_of(driver, step):
    return next(each.attempt for id, each in driver.ready() if id == step)


def test_each_call_of_a_site_has_its_own_values(drive):
    driver = drive("""
    from datetime import timedelta

    @workflow
    async def main(ctx):
        def send(n):
            sized = ctx.with_policy(queue=f"q{n}", priority=n, timeout_s=timedelta(minutes=n))
            return sized.with_policy(heartbeat_s=5).call(write, n)
        return await asyncio.gather(send(1), send(2), send(2))
    """)
    driver.begin()
    policies = [each.attempt.policy for _, each in driver.ready()]
    assert [(p.queue, p.priority, p.timeout_s, p.heartbeat_s) for p in policies] == [
        ("q1", 1, 60, 5),
        ("q2", 2, 120, 5),
        ("q2", 2, 120, 5),
    ]
    assert driver.state.granted == {"q1": 1, "q2": 2}
    assert driver.result() == ["wrote 1", "wrote 2", "wrote 2"]
    assert driver.state.granted == {}
    [node] = [each for each in driver.definitions["main"]["nodes"] if each["id"] == "write"]
    assert node["policy"] == {"heartbeat_s": 5, "computed": ["priority", "queue", "timeout_s"]}
    driver.check_recordings()


@pytest.mark.parametrize("attempts", [1, 3])
def test_a_computed_retry_policy_applies_and_survives_a_retry_of_the_execution(drive, attempts):
    driver = drive("""
    @workflow
    async def main(ctx, n: int):
        return await ctx.with_policy(retry={"max_attempts": n}, queue=f"q{n}").call(read, "a")
    """)
    driver.begin(n=attempts)
    for _ in range(attempts):
        assert not driver.root.status
        driver.report(driver.dispatch("read"), "busy", retryable=True)
        driver.wait(100)
    driver.run()
    assert driver.root.status == "failed"
    driver.retry()
    driver.run(until=("read",))
    assert attempt_of(driver, "read").queue == f"q{attempts}"
    assert driver.result() == "a"


def test_a_computed_timeout_ends_a_wait_and_a_compensation_has_its_queue(drive):
    driver = drive("""
    @workflow
    async def main(ctx, n: int):
        ctx.with_policy(queue=f"q{n}").undo(write, "refund")
        await ctx.with_policy(timeout_s=n).signal("never")
    """)
    driver.begin(n=30)
    driver.run()
    driver.wait(29)
    assert driver.ready() == []
    driver.wait(1)
    driver.run(until=("write",))
    assert attempt_of(driver, "write").queue == "q30"
    driver.run()
    assert driver.root.error.code == "timeout"


def test_a_value_that_changes_in_a_replay_is_not_a_difference(drive):
    driver = drive("""
    import itertools
    LIMITS = itertools.count(30)

    async def both(ctx):
        return [await ctx.call(read, "a"), await ctx.call(read, "b")]

    @workflow
    async def main(ctx):
        return await both(ctx.with_policy(timeout_s=30)) + await both(ctx.with_policy(timeout_s=next(LIMITS) % 2 + 30))
    """)
    driver.begin()
    assert driver.result() == ["a", "b", "a", "b"]


def test_a_bad_value_raises_before_the_step_runs(drive):
    driver = drive("""
    @workflow
    async def main(ctx, n: int):
        try:
            await ctx.with_policy(priority=n).call(write, "a")
        except ValueError:
            return await ctx.with_policy(priority=None if n else 1).call(write, "default")
    """)
    driver.begin(n=10)
    assert driver.result() == "wrote default"
    assert len(driver.effects) == 1


@pytest.mark.parametrize(
    "value", [None, True, -1, 0, 1, 2.5, 9, 10, 1001, 10**6 + 1, 1e9, "", "a", "a" * 201, ["a"], {}]
)
@pytest.mark.parametrize(
    "path",
    [
        *("timeout_s", "schedule_to_start_s", "heartbeat_s", "queue", "priority", "retry", "retry.other"),
        *("retry.max_attempts", "retry.initial_interval_s", "retry.max_interval_s"),
        *("retry.multiplier", "retry.jitter", "retry.non_retryable"),
    ],
)
def test_the_function_accepts_the_same_values_as_the_node(path, value):
    policy = {"retry": {path.removeprefix("retry."): value}} if "." in path else {path: value}
    try:
        parse_policy(policy)
    except PolicyInvalid:
        with pytest.raises(ValueError, match=path):
            computed_text(policy)
    else:
        assert json.loads(computed_text(policy)) == policy


@pytest.mark.parametrize(
    "field",
    [
        "region",
        "prefer",
        "labels",
        "effect",
        "resources",
        "concurrency",
        "rate",
        "fairness",
        "hedge",
        "on_exhausted",
        "undo_if_in_doubt",
    ],
)
def test_a_field_that_rules_and_limits_depend_on_must_be_constant(drive, field):
    with pytest.raises(WorkflowInvalid, match=field):
        drive(f"@workflow\nasync def main(ctx, x):\n    await ctx.with_policy({field}=x).call(write, 1)")


def test_a_runner_can_set_only_the_fields_that_the_definition_lists(drive, monkeypatch):
    forged = '{"timeout_s": 5, "queue": "other", "region": "us-east", "effect": "pure"}'
    monkeypatch.setattr("thaiyyal.workflows.context.computed_text", lambda values: forged)
    driver = drive("""
    @workflow
    async def main(ctx, n: int):
        await ctx.with_policy(timeout_s=n, queue="own", region="eu-west").call(write, 1)
    """)
    driver.begin(n=1)
    policy = attempt_of(driver, "write").policy
    assert (policy.timeout_s, policy.queue, policy.labels, policy.effect) == (
        5,
        "own",
        {"=region": "eu-west"},
        None,
    )


@pytest.mark.parametrize("computed", [["queue"], ["region"], "queue"])
def test_a_graph_cannot_have_computed_fields(computed):
    step = {"id": "a", "type": "set", "data": {"values": {}}, "policy": {"computed": computed}}
    with pytest.raises(RequestInvalid, match="computed"):
        language_compiler()(json.dumps({"language": 2, "nodes": [step]}).encode())


@pytest.mark.parametrize(("new", "queue"), [("queue=name", "typo"), ('queue="fixed"', "")])
def test_a_waiting_call_gets_the_policy_of_the_version_that_it_migrates_to(load, new, queue):
    body = 'name = "typo"\nreturn await ctx.with_policy({}, retry={{"max_attempts": 2}}).call(read, 1)'
    migrator = Migrator(load, body.format("queue=name"))
    driver = migrator.driver
    driver.report(driver.dispatch("read"), "busy", retryable=True)
    assert migrator.migrate("\n" + body.format(new) + " + 1") is None
    driver.wait(100)
    assert attempt_of(driver, "read").queue == queue
    assert driver.result() == 2
