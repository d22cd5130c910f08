"""`ctx.start`, which starts a child that does not depend on its parent."""

import pytest

from tests.features.code.test_migrations import Migrator
from tests.support.rigs.saga_rig import ROOT
from thaiyyal.workflows.errors import WorkflowInvalid

CHILD = """
    from decimal import Decimal

    @workflow
    async def invoice(ctx, amount: Decimal):
        await ctx.signal("go")
        return repr(amount)
"""


def children(driver):
    return [x for x in driver.executions.values() if x.workflow_id == "invoice"]


@pytest.mark.parametrize(
    ("end", "status"),
    [
        ("return id", "completed"),
        ("raise StepFailed('no')", "failed"),
        ("ctx.restart(again=True)", "completed"),
        ("await ctx.signal('never')", "cancelled"),
    ],
)
def test_the_child_continues_however_its_parent_ends(drive, end, status):
    driver = drive(f"""{CHILD}
    @workflow
    async def main(ctx, again: bool = False):
        if not again:
            id = await ctx.start(invoice, Decimal("1.50"))
            {end}
    """)
    driver.begin()
    driver.run()
    if status == "cancelled":
        driver.cancel()
        driver.run()
    [child] = children(driver)
    assert (driver.root.status, child.status) == (status, "")
    driver.signal("go", id=child.id)
    assert driver.result(child.id) == "Decimal('1.50')"
    if end == "return id":
        assert driver.result() == child.id


def test_a_retry_does_not_start_the_child_of_a_stopped_call_again(drive):
    driver = drive(f"""{CHILD}
    @workflow
    async def main(ctx):
        return await asyncio.gather(ctx.start("invoice", amount=1), ctx.call(read, "a"))
    """)
    driver.begin()
    driver.do("invoice")  # The child exists, but the call has no result yet.
    driver.fail("read")
    driver.do("main")
    driver.run()
    assert driver.executions[ROOT].status == "failed"
    driver.retry()
    result = driver.result()
    assert [[child.id, "a"] for child in children(driver)] == [result]


def test_a_missing_workflow_fails_the_call(drive):
    driver = drive("""
    @workflow
    async def main(ctx):
        try:
            await ctx.start("missing")
        except CallFailed as error:
            return error.code
    """)
    driver.begin()
    assert driver.result() == "workflow_not_found"


def test_a_start_without_await_is_refused(drive):
    with pytest.raises(WorkflowInvalid) as raised:
        drive("@workflow\nasync def main(ctx):\n    ctx.start('other')")
    assert raised.value.line == 9


def test_a_migration_retains_the_started_child(load):
    other = {"language": 2, "nodes": [{"id": "go", "type": "wait_signal", "data": {"name": "go"}}]}
    body = 'id = await ctx.start("invoice", amount="1")\nawait ctx.signal("go")\n'
    migrator = Migrator(load, body)
    driver = migrator.driver
    driver.register("invoice", other)
    driver.run()
    assert migrator.migrate(body + "return id") is None
    driver.signal("go")
    assert [driver.result()] == [child.id for child in children(driver)]
