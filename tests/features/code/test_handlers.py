"""Queries, updates, signal handlers and `wait_until`, through the pytest fixture's engine."""

import contextlib
from decimal import Decimal
from textwrap import dedent, indent

import pytest

from pytest_thaiyyal import Workflows
from thaiyyal import Rejected, StepFailed
from thaiyyal.workflows import registered
from thaiyyal.workflows.definition import definition_of
from thaiyyal.workflows.errors import WorkflowInvalid

ACCOUNT = """
    from dataclasses import dataclass, field
    from decimal import Decimal
    from uuid import UUID, uuid4
    from thaiyyal import Rejected

    @dataclass
    class Note:
        text: str
        id: UUID = field(default_factory=uuid4)

    @workflow
    async def main(ctx, total: int = 0, rounds: int = 0) -> int:
        done, log, notes = False, [], []

        @ctx.query
        def state() -> dict:
            return {"total": total, "log": log, "rounds": rounds}

        @ctx.query("share")
        def share(parts: int = 4) -> Decimal:
            return Decimal(total) / parts

        @ctx.query
        def note_ids() -> list[UUID]:
            return [each.id for each in notes]

        @ctx.update("add")
        async def add(amount: int) -> int:
            nonlocal total
            if amount < 0:
                raise Rejected("must not be negative", code="negative")
            before = total
            await ctx.sleep(amount)
            total = before + amount
            return total

        @ctx.update
        def note(given: Note) -> UUID:
            notes.append(given)
            if not given.text:
                raise Rejected("empty")
            return given.id

        @ctx.update
        async def careless(fails: str):
            nonlocal total
            total += 1000
            ctx.undo(write, "undo")
            ctx.emit("careless")
            if fails == "bug":
                {}["key"]
            if fails == "later":
                await ctx.sleep(1)
            raise Rejected(fails)

        @ctx.update(concurrent=True)
        async def until(at_least: int) -> int:
            await ctx.wait_until(lambda: total >= at_least or done)
            return total

        @ctx.on_signal
        async def say(text: str):
            await ctx.sleep(5)
            log.append(text)

        @ctx.on_signal("close")
        def close():
            nonlocal done
            done = True

        try:
            await ctx.wait_until(lambda: done, timeout=100)
        except TimeoutError:
            if rounds < 1:
                ctx.restart(total=total, rounds=rounds + 1)
        return total
"""


@pytest.fixture(params=["suspended", "replayed"])
def start(request, load, tmp_path):
    engines = []

    def started(source, **inputs):
        module = load(source)
        engines.append(Workflows(tmp_path, replay=request.param == "replayed"))
        execution = engines[-1].start(module.main, **inputs)
        execution.engine, execution.module = engines[-1], module
        return execution

    yield started
    for each in engines:
        each.close()


def history_of(execution):
    x = execution._execution
    return len(x.calls.events), len(x.calls.calls), len(x.journal)


def test_an_update_replies_and_a_query_sees_it_also_after_the_end(start):
    account = start(ACCOUNT)
    assert account.update("add", 10) == 10
    assert (account.query("share"), account.query("share", 8)) == (Decimal("2.5"), Decimal("1.25"))
    account.signal("close")
    assert (account.result(), account.query("state")["total"]) == (10, 10)


def test_handlers_run_one_at_a_time_in_the_order_of_their_arrival(start):
    account = start(ACCOUNT)
    first = account.start_update("add", 9)
    account.signal("say", "a")
    second = account.start_update("add", 1)
    assert (second.result(), first.result()) == (10, 9)
    assert account.query("state")["log"] == ["a"]


def test_an_update_runs_once_for_its_key_also_after_a_restart(start):
    account = start(ACCOUNT)
    assert [account.update("add", 1, key="k") for _ in range(2)] == [1, 1]
    account.engine.advance(100)
    assert (account.update("add", 1, key="k"), account.query("state")) == (
        1,
        {"total": 1, "log": [], "rounds": 1},
    )


@pytest.mark.parametrize(
    ("name", "payload", "error", "code"),
    [
        ("add", -1, Rejected, "negative"),
        ("add", "1", StepFailed, "payload_invalid"),
        ("careless", "now", Rejected, "rejected"),
        ("careless", "bug", StepFailed, "function_failed"),
        ("note", {"text": ""}, Rejected, "rejected"),
    ],
)
def test_an_update_that_fails_before_its_first_await_leaves_nothing(start, name, payload, error, code):
    account = start(ACCOUNT)
    busy = account.start_update("add", 1)  # The update has to wait for its turn.
    with pytest.raises(error) as raised:
        account.update(name, payload)
    assert raised.value.code == code
    busy.result()
    before = history_of(account)
    with pytest.raises(error):
        account.update(name, payload)
    assert (history_of(account), account.emitted, account.query("note_ids")) == (before, [], [])
    assert account.update("add", 2) == 3
    account.cancel()
    assert account.engine.calls("write") == []


def test_an_update_that_fails_later_retains_its_changes(start):
    account = start(ACCOUNT)
    with pytest.raises(Rejected):
        account.update("careless", "later")
    assert (account.query("state")["total"], account.emitted) == (1000, ["careless"])


def test_a_generated_default_of_a_payload_is_the_same_in_a_query(start):
    account = start(ACCOUNT)
    ids = [account.update("note", {"text": "same"}) for _ in range(2)]
    assert account.query("note_ids") == ids
    assert len(set(ids)) == 2


def test_a_concurrent_update_can_wait_for_another(start):
    account = start(ACCOUNT)
    waiting = account.start_update("until", 5)
    account.update("add", 7)
    assert waiting.result() == 7


def test_a_restart_gets_the_state_that_a_running_handler_leaves_and_the_waiting_messages(start):
    account = start(ACCOUNT)
    account.engine.advance(90)
    running, waiting, first_id = account.start_update("add", 30), account.start_update("add", 1), account.id
    account.signal("say", "kept")
    assert (running.result(), waiting.result()) == (30, 31)
    account.engine.advance(5)
    assert account.id != first_id
    assert account.query("state") == {"total": 31, "log": ["kept"], "rounds": 1}


def test_a_result_includes_the_change_of_a_running_handler(start):
    account = start(ACCOUNT, rounds=1)
    account.engine.advance(90)
    running, waiting = account.start_update("add", 30), account.start_update("add", 1)
    assert (account.result(), running.result()) == (30, 30)
    with pytest.raises(StepFailed) as raised:
        waiting.result()
    assert raised.value.code == "conflict"


def test_a_handler_that_wakes_the_function_finishes_before_the_restart(start):
    execution = start("""
        @workflow
        async def main(ctx, plan: str = "basic"):
            if plan != "basic":
                return plan
            changed = asyncio.Event()
            @ctx.update
            async def change():
                nonlocal plan
                changed.set()
                plan = await ctx.call(write, "pro")
            await changed.wait()
            ctx.restart(plan=plan)
    """)
    execution.update("change")
    assert execution.result() == "wrote pro"


def test_a_handler_can_wait_for_the_last_lines_of_the_function(start):
    execution = start("""
        @workflow
        async def main(ctx):
            receipt = None
            @ctx.update
            async def paid():
                await ctx.wait_until(lambda: receipt, timeout=1000)
                return [receipt, ctx.now().second]
            @ctx.update(concurrent=True)
            async def never():
                await ctx.wait_until(lambda: False)
            await ctx.sleep(7)
            receipt = "r-1"
    """)
    never = execution.start_update("never")
    assert execution.update("paid") == ["r-1", 7]
    with pytest.raises(StepFailed) as raised:
        never.result()
    assert (raised.value.code, execution.status) == ("update_interrupted", "completed")


def test_a_restart_interrupts_a_waiting_handler_whose_change_it_would_lose(start):
    execution = start("""
        @workflow
        async def main(ctx, count: int = 0):
            if count:
                return count
            ready = False
            @ctx.update(concurrent=True)
            async def bump():
                nonlocal count
                await ctx.wait_until(lambda: ready)
                count += 10
            @ctx.update(concurrent=True)
            async def watch():
                await ctx.wait_until(lambda: ready)
                return count
            await ctx.sleep(1)
            ready, count = True, 1
            ctx.restart(count=count)
    """)
    bump, watch = execution.start_update("bump"), execution.start_update("watch")
    with pytest.raises(StepFailed) as raised:
        bump.result()
    assert (raised.value.code, watch.result(), execution.result()) == ("update_interrupted", 1, 1)


def test_a_cancellation_interrupts_a_running_handler(start):
    account = start(ACCOUNT)
    running = account.start_update("add", 50)
    account.cancel()
    with pytest.raises(StepFailed) as raised:
        running.result()
    assert (raised.value.code, account.status) == ("update_interrupted", "cancelled")


ONLY_HANDLERS = """
    @workflow
    async def main(ctx):
        opened = False
        @ctx.update
        async def pay(fails: str):
            await ctx.call(write, "charge")
            await ctx.call(read, fails) if fails == "call" else {}[fails]
        @ctx.update
        async def enter():
            await ctx.wait_until(lambda: opened, timeout=None)
        @ctx.on_signal
        def open():
            nonlocal opened
            opened = True
        @ctx.query
        def restarts():
            ctx.restart()
        @ctx.query
        def draws():
            return str(ctx.uuid())
        await ctx.wait_until(lambda: False)
"""


def test_a_failed_call_fails_only_its_update(start):
    execution = start(ONLY_HANDLERS)
    execution.engine.mock("read", StepFailed("no", code="declined"))
    with pytest.raises(StepFailed) as raised:
        execution.update("pay", "call")
    assert (raised.value.code, execution.status) == ("declined", "running")


def test_a_bug_in_a_handler_pauses_the_execution_and_leaves_the_update_pending(start):
    execution = start(ONLY_HANDLERS)
    with pytest.raises(pytest.fail.Exception, match="KeyError"):
        execution.update("pay", "key")
    assert execution.status == "paused"


def test_a_handler_that_waits_for_another_is_reported_as_a_deadlock(start):
    execution = start(ONLY_HANDLERS)
    with pytest.raises(StepFailed, match="concurrent=True"):
        execution.update("enter")


def test_a_query_cannot_restart(start):
    with pytest.raises(StepFailed) as raised:
        start(ONLY_HANDLERS).query("restarts")
    assert raised.value.code == "forbidden_call"


def function(body, inputs=""):
    return f"from thaiyyal import Rejected\n@workflow\nasync def main(ctx, {inputs}):\n" + indent(
        dedent(body), "    "
    )


@pytest.mark.parametrize(
    "handler",
    [
        "@ctx.update\ndef change(): book.pages.append(1); return object()",
        "@ctx.update\ndef change():\n  book.get()\n  raise Rejected('no')",
        "@ctx.update\ndef change():\n  if book.next_page: raise Rejected('no')",
        "@ctx.on_signal\ndef change(): book.pages.append(1); raise Rejected('no')",
    ],
    ids=["result", "method", "property", "signal"],
)
def test_a_rejection_undoes_a_change_that_the_source_hides(start, handler):
    book = """
class Book:
    pages: list
    def get(self): self.pages.append(1); return 1
    next_page = property(get)
book = Book(); book.pages = []
"""
    execution = start(function(f"{book}{handler}\nawait ctx.signal('go')\nreturn book.pages"))
    with contextlib.suppress(StepFailed):
        (execution.signal if "on_signal" in handler else execution.update)("change")
    execution.signal("go")
    assert execution.result() == []


def test_an_update_with_a_misspelled_field_is_refused(start):
    stay = "from dataclasses import dataclass\n@dataclass\nclass Stay:\n  nights: int = 1\n"
    execution = start(
        stay + function("@ctx.update\ndef book(stay: Stay): return stay.nights\nawait ctx.signal('go')")
    )
    with pytest.raises(StepFailed, match="did you mean nights"):
        execution.update("book", {"nigths": 5})
    assert execution.update("book", {"nights": 5, "comment": "late"}) == 5


def test_a_restart_from_a_handler_waits_for_the_other_handlers(start):
    body = """
        if again:
            return count
        @ctx.update(concurrent=True)
        async def pay():
            nonlocal count
            await ctx.call(write, "charge")
            count += 1
        @ctx.on_signal
        def renew():
            ctx.restart(count=count, again=True)
        @ctx.query
        def is_new():
            return ctx.patched("new")
        await ctx.wait_until(lambda: False)
    """
    execution = start(function(body, "count: int = 0, again: bool = False"))
    execution.engine.mock("write", "ok", delay=10)
    paid = execution.start_update("pay")
    execution.signal("renew")
    assert execution.query("is_new") is True
    assert (paid.result(), execution.result()) == (None, 1)


@pytest.mark.parametrize(
    ("wait", "second"),
    [("await asyncio.wait_for(done.wait(), 50)", 7), ("while not done.is_set(): await ctx.sleep(5)", 10)],
)
def test_a_timeout_or_a_poll_does_not_hold_back_the_lines_that_it_waits_for(start, wait, second):
    handler = f"@ctx.update\nasync def watch():\n  {wait}\n  return ctx.now().second"
    execution = start(function(f"done = asyncio.Event()\n{handler}\nawait ctx.sleep(7)\ndone.set()"))
    assert execution.update("watch") == second


def test_a_bug_in_a_handler_that_holds_the_end_pauses(start):
    handler = "@ctx.update\nasync def late():\n  await ctx.sleep(2)\n  1 / 0"
    execution = start(function(f"{handler}\nawait ctx.call(write, 'charge')\nawait ctx.sleep(1)"))
    execution.start_update("late")
    execution.engine.advance(5)
    assert execution.status == "paused"


def test_handled_signals_are_something_to_lose(start):
    execution = start(
        function(
            "seen = []\n@ctx.on_signal\ndef earn(given): seen.append(given['n'])\nawait ctx.signal('go')"
        )
    )
    execution.signal("earn", {"n": 500})
    execution.signal("earn", {"m": 5})
    assert execution.status == "paused"


def test_the_second_of_two_handlers_that_update_each_other_gets_an_error(start):
    body = """
        @ctx.update
        async def transfer(to: str):
            await ctx.sleep(1)
            return await ctx.execution(to).update("credit")
        @ctx.update
        def credit():
            return "credited"
        await ctx.signal("go")
    """
    first = start(function(body))
    second = first.engine.start(first.module.main)
    sent, refused = first.start_update("transfer", second.id), second.start_update("transfer", first.id)
    outcomes = []
    for each in (sent, refused, first.start_update("transfer", first.id)):
        try:
            outcomes.append(each.result())
        except StepFailed as error:
            outcomes.append(error.code)
    assert sorted(outcomes) == ["credited", "deadlock", "deadlock"]


def test_a_signal_that_arrived_before_a_timer_is_handled_before_it(drive):
    driver = drive("""
        @workflow
        async def main(ctx):
            cancelled = False
            @ctx.on_signal
            def cancel():
                nonlocal cancelled
                cancelled = True
            await ctx.sleep(10)
            return cancelled
    """)
    driver.begin()
    driver.run()
    driver.signal("cancel")
    driver.wait(10)  # No worker has run a turn meanwhile.
    driver.run(until=["main"])
    assert driver.result() is True
    driver.check_recordings()


def test_a_retry_takes_the_later_signals_again(drive):
    driver = drive("""
        @workflow
        async def main(ctx):
            seen = []
            @ctx.on_signal
            def say(text):
                seen.append(text)
            try:
                await ctx.call(read, "a")
            finally:
                await ctx.wait_until(lambda: seen)
            return seen
    """)
    driver.begin()
    driver.fail("read")
    driver.run()
    driver.signal("say", "once")
    driver.run()
    assert driver.root.status == "failed"
    driver.retry()
    assert driver.result() == ["once"]


@pytest.mark.parametrize(
    ("handler", "advice"),
    [
        ("@ctx.query\n  async def a(): pass", "write it with `def`"),
        ("@ctx.query\n  def a(): return items.pop()", "must not change items.pop"),
        ("@ctx.query\n  def a():\n    nonlocal items\n    items = []", "must not change items"),
        ("@ctx.update\n  def a(x, y): pass", "use a dataclass"),
        ("@ctx.update(items[0])\n  def a(): pass", "must be a constant"),
        ("@ctx.update\n  def a(x: Missing): pass", "defined at module level"),
        ("@ctx.update\n  def a(): pass\n  @ctx.query('a')\n  def b(): pass", "has the name a too"),
        ("@ctx.on_signal\n  def a(): pass\n  await ctx.signal('a')", "cannot wait for it too"),
        (
            "@ctx.update\n  async def a(): await ctx.wait_until(lambda: len(items) > 0)\n"
            "  @ctx.on_signal\n  def b(item): items.append(item)",
            "concurrent=True",
        ),
        ("@ctx.update\n  def a(new): items = new", "write `nonlocal items`"),
        (
            "@ctx.on_signal\n  def a(): done = True\n  done = False\n  await ctx.wait_until(lambda: done)",
            "nonlocal done",
        ),
        ("@ctx.update\n  def a(): given.append(1)\n  ctx.restart()", "pass given=given"),
        ("class A:\n    @ctx.update\n    def a(self): pass", "cannot be a method"),
        ("@ctx.signal\n  def a(): pass", "@ctx.on_signal"),
        ("@ctx.update\n  def a(): pass\n  @a.validator\n  def b(): pass", "raise Rejected"),
        ("await ctx.wait_condition(lambda: items)", "use ctx.wait_until"),
        ("ctx.on_signal('a')(print)", "as its decorator"),
        ("ctx.wait_until(lambda: items)", "unless it is awaited"),
    ],
)
def test_deployment_refuses_these_handlers(load, handler, advice):
    load(f"@workflow\nasync def main(ctx, given: list = []):\n  items = []\n  {handler}")
    with pytest.raises(WorkflowInvalid, match=advice):
        definition_of(registered()["main"])
