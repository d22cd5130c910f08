"""`ctx.execution` on the state machine. test_outside_on_a_node.py delivers the requests."""

import pytest

from node.coordinator.run import commands as c
from tests.features.code.test_migrations import Migrator


def test_a_lost_request_is_repeated_with_its_key_and_its_receiver(drive):
    driver = drive("""
    @workflow
    async def main(ctx, customer: str):
        await ctx.execution(f"account/{customer}").cancel("left")
    """)
    driver.begin(customer="ann")
    driver.do("execution")
    driver.run(until=("execution",))
    key = driver.dispatch("execution")
    driver.run_task(driver.dispatched.pop(key))
    driver.apply(c.Lost(*key, "worker_lost", "the worker was lost", False))
    driver.wait(60)
    assert driver.result() is None
    find, first, second = driver.requests
    assert (find.action, find.execution, find.workflow) == ("find", "account/ann", "account")
    assert (first.action, first.execution) == ("cancel", "found")
    assert second == first


def test_a_retry_and_a_migration_repeat_no_request(load):
    body = 'other = ctx.execution("a")\nawait other.signal("x", 1)\nawait ctx.call(read, 1)\nawait ctx.signal("go")\n'
    migrator = Migrator(load, body)
    driver = migrator.driver
    driver.run(until=("read",))
    driver.fail("read")
    driver.run()
    driver.retry()
    driver.run()
    assert migrator.migrate(body + 'await other.signal("y")') is None
    driver.signal("go")
    driver.result()
    assert [each.name for each in driver.requests] == ["x", "y"]
    assert driver.requests[0].key != driver.requests[1].key


@pytest.mark.parametrize("line", ['ctx.execution("a").signal("x")', "await ctx.execution(7).cancel()"])
def test_a_wrong_request_fails_the_function(drive, line):
    driver = drive(f"@workflow\nasync def main(ctx):\n    {line}")
    driver.begin()
    driver.run()
    assert (driver.root.error.code, driver.requests) == ("function_failed", [])
    assert driver.root.error.message.startswith("shop.py:9")
