"""The programs as Temporal workflows. Usage: `build/tools/temporalio/bin/python on_temporal.py HOST:PORT`.

Temporal retries an activity forever by default, so each call here has the retry policy that the other engines have.
"""

import asyncio
import contextlib
import sys
from datetime import timedelta
from typing import Any

from temporalio import activity, workflow
from temporalio.client import Client, WorkflowFailureError
from temporalio.common import RetryPolicy
from temporalio.exceptions import ActivityError, CancelledError, ChildWorkflowError, is_cancelled_exception
from temporalio.worker import Worker

with workflow.unsafe.imports_passed_through():
    from peer_protocol import serve
    from service_client import send

QUEUE = "programs"


@activity.defn
async def call_service(method: str, url: str, what: str) -> Any:
    info = activity.info()
    return await send(method, url, what, f"{info.workflow_run_id}/{info.activity_id}")


def _start(method: str, url: str, what: str, attempts: int) -> workflow.ActivityHandle[Any]:
    return workflow.start_activity(
        call_service,
        args=[method, url, what],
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


class Engine:
    """Runs each program under its name as the workflow ID."""

    def __init__(self, client: Client) -> None:
        self.client = client

    async def start(self, name: str, url: str) -> None:
        await self.client.start_workflow(name, url, id=name, task_queue=QUEUE)

    async def signal(self, name: str, signal: str, payload: Any) -> None:
        await self.client.get_workflow_handle(name).signal(signal, payload)

    async def cancel(self, name: str) -> None:
        await self.client.get_workflow_handle(name).cancel()

    async def result(self, name: str) -> tuple[str, Any]:
        try:
            return "completed", await self.client.get_workflow_handle(name).result()
        except WorkflowFailureError as error:
            if isinstance(cause := error.cause, CancelledError):
                return "cancelled", None
            while cause.__cause__:
                cause = cause.__cause__
            return "failed", str(cause)


async def main(server: str) -> None:
    client = await Client.connect(server)
    workflows = [
        each
        for each in globals().values()
        if isinstance(each, type) and "run" in vars(each) and each.__module__ == __name__
    ]
    async with Worker(client, task_queue=QUEUE, workflows=workflows, activities=[call_service]):
        await serve(Engine(client))


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1]))
