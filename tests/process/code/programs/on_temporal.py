"""The programs as Temporal workflows. Usage: `build/tools/temporalio/bin/python on_temporal.py HOST:PORT`.

Temporal retries an activity forever by default, so each call here has the retry policy that the other engines have.
"""

import asyncio
import contextlib
import sys
from datetime import timedelta
from typing import Any

from temporalio import activity, workflow
from temporalio.client import (
    Client,
    WithStartWorkflowOperation,
    WorkflowFailureError,
    WorkflowUpdateFailedError,
    WorkflowUpdateHandle,
    WorkflowUpdateStage,
)
from temporalio.common import RetryPolicy, WorkflowIDConflictPolicy
from temporalio.exceptions import (
    ActivityError,
    ApplicationError,
    CancelledError,
    ChildWorkflowError,
    is_cancelled_exception,
)
from temporalio.worker import Worker

with workflow.unsafe.imports_passed_through():
    from peer_protocol import serve
    from service_client import send

QUEUE = "programs"
ABANDON = workflow.ParentClosePolicy.ABANDON


@activity.defn
async def call_service(method: str, url: str, what: str) -> Any:
    info = activity.info()
    return await send(method, url, what, f"{info.workflow_run_id}/{info.activity_id}")


def _start(method: str, url: str, what: str, attempts: int) -> workflow.ActivityHandle[Any]:
    return workflow.start_activity(
        call_service,
        args=[method, url, what],
        task_queue=QUEUE,
        start_to_close_timeout=timedelta(minutes=5),
        retry_policy=RetryPolicy(maximum_attempts=attempts, initial_interval=timedelta(seconds=0.1)),
    )


def read(url: str, what: str) -> workflow.ActivityHandle[Any]:
    return _start("GET", url, what, 1)


def write(url: str, what: str, attempts: int = 1) -> workflow.ActivityHandle[str]:
    return _start("POST", url, what, attempts)


async def cancellable(handle: workflow.ActivityHandle[Any]) -> Any:
    """Await an activity. If it is cancelled, raise the `CancelledError` that asyncio expects, not `ActivityError`."""
    try:
        return await handle
    except ActivityError as error:
        if is_cancelled_exception(error):
            raise asyncio.CancelledError from error
        raise


class Inbox:
    """Buffers the signals of a workflow. Each program uses only one of the names."""

    def __init__(self) -> None:
        self.inbox: asyncio.Queue[Any] = asyncio.Queue()

    @workflow.signal
    def paid(self, amount: int) -> None:
        self.inbox.put_nowait(amount)

    @workflow.signal
    def item(self, item: str) -> None:
        self.inbox.put_nowait(item)

    @workflow.signal
    def stop(self, reason: str) -> None:
        self.inbox.put_nowait(reason)


# Loops


@workflow.defn(name="sequence")
class Sequence:
    @workflow.run
    async def run(self, url: str) -> list[str]:
        price = await read(url, "price")
        receipt = await write(url, f"charge {price}")
        return [receipt, await write(url, "ship")]


@workflow.defn(name="for_loop")
class ForLoop:
    @workflow.run
    async def run(self, url: str) -> list[str]:
        receipts = []
        for _ in range(3):
            receipts.append(await write(url, "pay instalment"))
        return receipts


@workflow.defn(name="polling")
class Polling:
    @workflow.run
    async def run(self, url: str) -> int:
        polls = 1
        while await read(url, "status") != "ready":
            await asyncio.sleep(3)
            polls += 1
        await write(url, f"collect after {polls} polls")
        return polls


@workflow.defn(name="retries")
class Retries:
    @workflow.run
    async def run(self, url: str) -> list[str]:
        results = []
        for what in ("charge", "notify"):
            try:
                results.append(await write(url, what, attempts=3))
            except ActivityError:
                results.append(f"gave up on {what}")
        return results


@workflow.defn(name="restart")
class Restart:
    @workflow.run
    async def run(self, url: str, page: int = 1, total: int = 0) -> int:
        total += await read(url, f"page {page}")
        await write(url, "save progress")
        if page < 3:
            workflow.continue_as_new(args=[url, page + 1, total])
        return total


# Fan-out


@workflow.defn(name="fan_out")
class FanOut:
    @workflow.run
    async def run(self, url: str) -> list[int]:
        items = ("tea", "milk", "rice")
        prices = await asyncio.gather(*(read(url, f"price {item}") for item in items))
        await asyncio.gather(*(write(url, f"reserve {item}") for item in items))
        await write(url, f"charge {sum(prices)}")
        return prices


@workflow.defn(name="gather_errors")
class GatherErrors:
    @workflow.run
    async def run(self, url: str) -> list[bool]:
        calls = [write(url, f"mail {name}") for name in ("ann", "bob", "cy")]
        results = await asyncio.gather(*calls, return_exceptions=True)
        return [not isinstance(result, ActivityError) for result in results]


@workflow.defn(name="one_at_a_time")
class OneAtATime:
    @workflow.run
    async def run(self, url: str) -> list[str]:
        slots = asyncio.Semaphore(1)

        async def upgrade(host: str) -> str:
            async with slots:
                await write(url, f"drain {host}")
                return await write(url, f"upgrade {host}")

        return await asyncio.gather(upgrade("a"), upgrade("b"))


@workflow.defn(name="task_group")
class TaskGroup:
    @workflow.run
    async def run(self, url: str) -> list[str]:
        async def book(kind: str) -> str:
            offer = await read(url, f"find {kind}")
            return await write(url, f"book {offer}")

        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(book(kind)) for kind in ("hotel", "flight")]
        return [task.result() for task in tasks]


@workflow.defn(name="task_group_failure")
class TaskGroupFailure:
    @workflow.run
    async def run(self, url: str) -> dict[str, Any]:
        async def check(what: str) -> None:
            await cancellable(read(url, what))

        failures = 0
        try:
            async with asyncio.TaskGroup() as group:
                slow = group.create_task(check("credit"))
                group.create_task(check("fraud"))
        except* ActivityError as errors:
            failures = len(errors.exceptions)
        await write(url, "reject")
        return {"failures": failures, "sibling_cancelled": slow.cancelled()}


# Races and timeouts


@workflow.defn(name="race")
class Race:
    @workflow.run
    async def run(self, url: str) -> dict[str, Any]:
        tasks = [read(url, f"quote {name}") for name in "abc"]
        done, pending = await workflow.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        for task in pending:
            task.cancel()
        price = done.pop().result()
        await write(url, f"buy at {price}")
        return {"price": price, "losers": len(pending)}


@workflow.defn(name="as_completed")
class AsCompleted:
    @workflow.run
    async def run(self, url: str) -> list[int]:
        prices = []
        for quote in workflow.as_completed([read(url, f"quote {name}") for name in "abc"]):
            prices.append(await quote)
            await write(url, f"show {prices[-1]}")
        return prices


@workflow.defn(name="call_timeout")
class CallTimeout:
    @workflow.run
    async def run(self, url: str) -> int:
        try:
            async with asyncio.timeout(3):
                rate = await cancellable(read(url, "live rate"))
        except TimeoutError:
            rate = await read(url, "cached rate")
        await write(url, f"convert at {rate}")
        return rate


# Signals


@workflow.defn(name="signal_timeout")
class SignalTimeout(Inbox):
    @workflow.run
    async def run(self, url: str) -> int:
        try:
            amount = await asyncio.wait_for(self.inbox.get(), 3)
        except TimeoutError:
            await write(url, "remind")
            amount = await asyncio.wait_for(self.inbox.get(), 3600)
        await write(url, f"book {amount}")
        return amount


@workflow.defn(name="signals")
class Signals(Inbox):
    @workflow.run
    async def run(self, url: str) -> list[str]:
        await write(url, "open cart")
        cart = []
        while (item := await self.inbox.get()) != "checkout":
            await write(url, f"add {item}")
            cart.append(item)
        return cart


# Failures and sagas


@workflow.defn(name="saga")
class Saga:
    @workflow.run
    async def run(self, url: str) -> None:
        receipts = []
        try:
            for what in ("reserve", "charge", "ship"):
                receipts.append(await write(url, what))
        except ActivityError, asyncio.CancelledError:
            for receipt in reversed(receipts):
                await write(url, f"undo {receipt}")
            raise


@workflow.defn(name="try_finally")
class TryFinally:
    @workflow.run
    async def run(self, url: str) -> None:
        await write(url, "lock")
        try:
            await write(url, "migrate")
            await write(url, "announce")
        finally:
            await write(url, "unlock")


# Children


@workflow.defn(name="parcel")
class Parcel:
    @workflow.run
    async def run(self, url: str, name: str) -> int:
        await write(url, f"pack {name}")
        try:
            return await read(url, f"weigh {name}")
        except ActivityError, asyncio.CancelledError:
            await write(url, f"unpack {name}")
            raise


@workflow.defn(name="children")
class Children:
    @workflow.run
    async def run(self, url: str) -> list[int]:
        weights = await asyncio.gather(
            *(workflow.execute_child_workflow(Parcel.run, args=[url, name]) for name in "ab")
        )
        await write(url, f"ship {sum(weights)} kg")
        return weights


@workflow.defn(name="child_failure")
class ChildFailure:
    @workflow.run
    async def run(self, url: str) -> str:
        try:
            await workflow.execute_child_workflow(Parcel.run, args=[url, "a"])
        except ChildWorkflowError:
            return await write(url, "apologize")
        return "shipped"


@workflow.defn(name="failure_after_child")
class FailureAfterChild:
    @workflow.run
    async def run(self, url: str) -> None:
        await workflow.execute_child_workflow(Parcel.run, args=[url, "a"])
        await write(url, "ship")


# Cancellation


@workflow.defn(name="cancel_task")
class CancelTask(Inbox):
    @workflow.run
    async def run(self, url: str) -> bool:
        async def watch() -> None:
            try:
                await cancellable(read(url, "changes"))
            finally:
                await write(url, "unsubscribe")

        task = asyncio.create_task(watch())
        await self.inbox.get()
        task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await task
        await write(url, "report")
        return task.cancelled()


@workflow.defn(name="cancel_write")
class CancelWrite(Inbox):
    @workflow.run
    async def run(self, url: str) -> str:
        task = write(url, "upload")
        await self.inbox.get()
        task.cancel()
        return await write(url, "report")


@workflow.defn(name="cancel_execution")
class CancelExecution:
    @workflow.run
    async def run(self, url: str) -> None:
        await write(url, "reserve")
        await read(url, "stock")
        await write(url, "ship")


@workflow.defn(name="cancel_cleanup")
class CancelCleanup:
    @workflow.run
    async def run(self, url: str) -> None:
        await write(url, "lock")
        try:
            await read(url, "stock")
        finally:
            await write(url, "unlock")


@workflow.defn(name="cancel_parent")
class CancelParent:
    @workflow.run
    async def run(self, url: str) -> None:
        await workflow.execute_child_workflow(Parcel.run, args=[url, "a"])
        await write(url, "ship")


# Queries and updates


@workflow.defn(name="query")
class Query:
    def __init__(self) -> None:
        self.current_stage = "checking stock"

    @workflow.query
    def stage(self) -> str:
        return self.current_stage

    @workflow.run
    async def run(self, url: str) -> str:
        await read(url, "stock")
        receipt = await write(url, "ship")
        self.current_stage = "shipped"
        return receipt


class Cart:
    def __init__(self) -> None:
        self.url, self.is_checked_out = "", False
        self.items: list[str] = []

    @workflow.query
    def contents(self) -> list[str]:
        return self.items

    @workflow.update
    async def add(self, item: str) -> int:
        await write(self.url, f"add {item}")
        self.items.append(item)
        return len(self.items)

    @add.validator
    def check_item(self, item: str) -> None:
        if item in self.items:
            raise ApplicationError(f"{item} is in the cart")

    @workflow.signal
    def checkout(self, _: None) -> None:
        self.is_checked_out = True

    async def shop(self, url: str) -> list[str]:
        self.url = url
        await write(url, "open cart")
        await workflow.wait_condition(lambda: self.is_checked_out)
        return self.items


@workflow.defn(name="update_rejection")
class UpdateRejection(Cart):
    @workflow.run
    async def run(self, url: str) -> list[str]:
        return await self.shop(url)


@workflow.defn(name="update_failure")
class UpdateFailure(Cart):
    @workflow.run
    async def run(self, url: str) -> list[str]:
        return await self.shop(url)


class Savings:
    @workflow.init
    def __init__(self, url: str) -> None:
        self.url, self.total, self.lock = url, 0, asyncio.Lock()

    @workflow.update
    async def deposit(self, amount: int) -> int:
        async with self.lock:
            new_total = self.total + amount
            await write(self.url, f"book {amount}")
            self.total = new_total
            return self.total


@workflow.defn(name="update_with_start")
class UpdateWithStart(Savings):
    @workflow.run
    async def run(self, url: str) -> int:
        await workflow.wait_condition(lambda: self.total >= 12)
        return self.total


@workflow.defn(name="updates_in_turn")
class UpdatesInTurn(Savings):
    @workflow.run
    async def run(self, url: str) -> int:
        await write(url, "open account")
        await workflow.wait_condition(lambda: self.total >= 12)
        return self.total


# Signal handlers, and the end of the function


@workflow.defn(name="wait_condition")
class WaitCondition:
    def __init__(self) -> None:
        self.approvers: set[str] = set()

    @workflow.signal
    def approve(self, name: str) -> None:
        self.approvers.add(name)

    @workflow.run
    async def run(self, url: str) -> list[str]:
        try:
            await workflow.wait_condition(lambda: len(self.approvers) == 2, timeout=3)
        except TimeoutError:
            await write(url, "remind")
            await workflow.wait_condition(lambda: len(self.approvers) == 2)
        await write(url, "publish")
        return sorted(self.approvers)


@workflow.defn(name="handler_before_end")
class HandlerBeforeEnd:
    @workflow.init
    def __init__(self, url: str) -> None:
        self.url, self.is_closed = url, False

    @workflow.update
    async def close(self, _: None) -> str:
        self.is_closed = True
        receipt = await write(self.url, "refund")
        return await write(self.url, f"confirm {receipt}")

    @workflow.run
    async def run(self, url: str) -> str:
        await write(url, "subscribe")
        await workflow.wait_condition(lambda: self.is_closed and workflow.all_handlers_finished())
        return "closed"


@workflow.defn(name="restart_with_messages")
class RestartWithMessages:
    @workflow.init
    def __init__(self, url: str, earlier: list[str] | None = None) -> None:
        self.url, self.items, self.is_touched, self.lock = url, list(earlier or ()), False, asyncio.Lock()

    @workflow.update
    async def add(self, item: str) -> int:
        async with self.lock:
            self.is_touched = True
            await write(self.url, f"add {item}")
            self.items.append(item)
            return len(self.items)

    @workflow.signal
    async def push(self, item: str) -> None:
        await self.add(item)

    @workflow.run
    async def run(self, url: str, earlier: list[str] | None = None) -> list[str]:
        if not earlier:
            await write(url, "open list")
            await workflow.wait_condition(lambda: self.is_touched and workflow.all_handlers_finished())
            workflow.continue_as_new(args=[url, self.items])
        await workflow.wait_condition(lambda: len(self.items) == 3)
        return self.items


# Patches. Each version has its own worker.


@workflow.defn(name="patched")
class Patched(Inbox):
    @workflow.run
    async def run(self, url: str) -> None:
        await write(url, "charge")
        await self.inbox.get()
        await write(url, "ship")


@workflow.defn(name="patched")
class PatchedV2(Inbox):
    @workflow.run
    async def run(self, url: str) -> None:
        if workflow.patched("fraud-check"):
            await write(url, "check")
        await write(url, "charge")
        await self.inbox.get()
        await write(url, "ship")
        if workflow.patched("receipt"):
            await write(url, "mail receipt")


@workflow.defn(name="patched_loop")
class PatchedLoop(Inbox):
    @workflow.run
    async def run(self, url: str) -> None:
        for month in (1, 2):
            await write(url, f"charge {month}")
            await self.inbox.get()


@workflow.defn(name="patched_loop")
class PatchedLoopV2(Inbox):
    @workflow.run
    async def run(self, url: str) -> None:
        for month in (1, 2):
            if workflow.patched("fraud-check"):
                await write(url, f"check {month}")
            await write(url, f"charge {month}")
            await self.inbox.get()


VERSIONS = {"patched": (Patched, PatchedV2), "patched_loop": (PatchedLoop, PatchedLoopV2)}


# Other executions


@workflow.defn(name="watcher")
class Watcher(Inbox):
    @workflow.run
    async def run(self, url: str) -> None:
        await write(url, f"watch {await self.inbox.get()}")
        try:
            await read(url, "changes")
        finally:
            await write(url, "unwatch")


@workflow.defn(name="other_execution")
class OtherExecution(Inbox):
    @workflow.run
    async def run(self, url: str) -> str:
        child = await workflow.start_child_workflow(Watcher.run, url, parent_close_policy=ABANDON)
        other = workflow.get_external_workflow_handle(child.id)
        await other.signal("item", "prices")
        await self.inbox.get()
        await other.cancel()
        await read(url, "is unwatched")
        return await write(url, "report")


@workflow.defn(name="delivery")
class Delivery:
    @workflow.run
    async def run(self, url: str) -> None:
        await read(url, "courier")
        await write(url, "deliver")


@workflow.defn(name="abandoned_child")
class AbandonedChild:
    @workflow.run
    async def run(self, url: str) -> str:
        await write(url, "order")
        await workflow.start_child_workflow(Delivery.run, url, parent_close_policy=ABANDON)
        return "ordered"


class Engine:
    """Runs each program under its name as the workflow ID. A program with versions has its own task queue."""

    def __init__(self, client: Client) -> None:
        self.client = client
        self.updates: dict[str, WorkflowUpdateHandle[Any]] = {}
        self.workers: dict[str, Worker] = {}

    async def start(self, name: str, url: str) -> None:
        if name in VERSIONS:
            await self._start_worker(name, VERSIONS[name][0])
        await self.client.start_workflow(name, url, id=name, task_queue=name if name in VERSIONS else QUEUE)

    async def upgrade(self, name: str) -> None:
        await self.workers[name].shutdown()
        await self._start_worker(name, VERSIONS[name][1])

    async def _start_worker(self, name: str, version: type) -> None:
        self.workers[name] = Worker(self.client, task_queue=name, workflows=[version], max_cached_workflows=0)
        await self.workers[name].__aenter__()

    async def signal(self, name: str, signal: str, payload: Any) -> None:
        await self.client.get_workflow_handle(name).signal(signal, payload)

    async def query(self, name: str, query: str) -> Any:
        return await self.client.get_workflow_handle(name).query(query)

    async def send_update(
        self, name: str, update: str, payload: Any, key: str, start_url: str | None
    ) -> None:
        options = {"id": key, "wait_for_stage": WorkflowUpdateStage.ACCEPTED}
        if start_url is None:
            sending = self.client.get_workflow_handle(name).start_update(update, payload, **options)
        else:
            start = WithStartWorkflowOperation(
                name,
                start_url,
                id=name,
                task_queue=QUEUE,
                id_conflict_policy=WorkflowIDConflictPolicy.USE_EXISTING,
            )
            sending = self.client.start_update_with_start_workflow(
                update, payload, start_workflow_operation=start, **options
            )
        self.updates[key] = await sending

    async def reply(self, name: str, update: str, key: str) -> Any:
        try:
            return await self.updates[key].result()
        except WorkflowUpdateFailedError as error:
            return {"error": _root_cause(error)}

    async def cancel(self, name: str) -> None:
        await self.client.get_workflow_handle(name).cancel()

    async def result(self, name: str) -> tuple[str, Any]:
        try:
            return "completed", await self.client.get_workflow_handle(name).result()
        except WorkflowFailureError as error:
            if isinstance(error.cause, CancelledError):
                return "cancelled", None
            return "failed", _root_cause(error)


def _root_cause(error: BaseException) -> str:
    while error.__cause__:
        error = error.__cause__
    return str(error)


async def main(server: str) -> None:
    client = await Client.connect(server)
    versioned = {each for versions in VERSIONS.values() for each in versions}
    workflows = [
        each
        for each in globals().values()
        if isinstance(each, type)
        and "run" in vars(each)
        and each.__module__ == __name__
        and each not in versioned
    ]
    async with Worker(client, task_queue=QUEUE, workflows=workflows, activities=[call_service]):
        await serve(Engine(client))


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1]))
