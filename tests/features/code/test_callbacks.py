"""`ctx.callback` on the state machine. test_outside_on_a_node.py sends real requests."""

from urllib.parse import unquote

from node.coordinator.leader.operations.callbacks import is_callback_open, payload_type_name
from tests.features.code.test_migrations import Migrator

LOOP = """
    @workflow
    async def main(ctx):
        found = []
        for _ in range(2):
            callback = await ctx.callback(int)
            await ctx.call(write, callback.url)
            try:
                async with asyncio.timeout(60):
                    found.append(await callback)
            except TimeoutError:
                found.append("late")
        return found
"""


def names(driver):
    """Return the signal of each URL that was sent."""
    return [unquote(url.split("/")[-2]) for url, _ in driver.effects]


def is_open(driver, name):
    return is_callback_open(driver.root, driver.state.definitions[driver.root.plan].program, name)


def test_each_round_has_its_own_url_which_closes_with_its_wait(drive):
    driver = drive(LOOP)
    driver.begin()
    driver.run()
    driver.wait(60)
    driver.run()
    first, second = names(driver)
    assert (is_open(driver, first), is_open(driver, second)) == (False, True)
    driver.signal(first, 1)  # The leader would refuse it.
    driver.signal(second, 2)
    assert not is_open(driver, second)
    assert driver.result() == ["late", 2]


def test_a_callback_is_open_before_its_wait_has_started(drive):
    driver = drive(LOOP)
    driver.begin()
    driver.run(until=("callback",))
    [name] = names(driver)
    assert is_open(driver, name)
    driver.signal(name, 1)
    assert not is_open(driver, name)
    driver.run()
    driver.signal(names(driver)[1], 2)
    assert driver.result() == [1, 2]


def test_a_retry_waits_on_the_url_that_was_sent(drive):
    driver = drive("""
    @workflow
    async def main(ctx):
        callback = await ctx.callback()
        await ctx.call(write, callback.url)
        await ctx.call(read, "a")
        return await callback
    """)
    driver.begin()
    driver.run(until=("read",))
    driver.fail("read")
    driver.run()
    driver.retry()
    driver.run()
    [name] = names(driver)
    assert is_open(driver, name)
    driver.signal(name, "paid")
    assert driver.result() == "paid"


def test_a_restart_does_not_reuse_a_signal_name(drive):
    driver = drive("""
    @workflow
    async def main(ctx, n: int = 0):
        callback = await ctx.callback()
        await ctx.call(write, callback.url)
        if not n:
            ctx.restart(n=1)
        await callback
    """)
    driver.begin()
    driver.run()
    assert len(set(names(driver))) == 2


def test_a_shielded_callback_outlasts_a_timeout_and_a_cancelled_one_closes(drive):
    driver = drive("""
    @workflow
    async def main(ctx):
        unused, callback = await ctx.callback(), await ctx.callback()
        await ctx.call(write, unused.url)
        unused.cancel()
        while True:
            await ctx.call(write, callback.url)
            try:
                return await asyncio.wait_for(asyncio.shield(callback), 60)
            except TimeoutError:
                pass
    """)
    driver.begin()
    driver.run()
    driver.wait(60)
    driver.run()
    unused, first, reminder = names(driver)
    assert (first, is_open(driver, unused)) == (reminder, False)
    driver.signal(first, 7)
    assert driver.result() == 7


def test_an_open_callback_retains_its_url_and_type_when_a_migration_renames_its_step(load):
    body = "callback = await ctx.callback(int)\nawait ctx.call(write, callback.url)\nreturn await callback"
    migrator = Migrator(load, body)
    driver = migrator.driver
    driver.run()
    assert migrator.migrate("if not ctx:\n    await ctx.callback(str)\n" + body) is None
    [name] = names(driver)
    types = driver._plans[driver.root.plan].definition.types
    assert types.of_signal(payload_type_name(driver.root, name)).type == ("integer",)
    assert is_open(driver, name)
    driver.signal(name, 3)
    assert driver.result() == 3
