"""The programs as DBOS workflows. Usage: `build/tools/dbos/bin/python on_dbos.py SQLITE_FILE`.

DBOS identifies a step by the order in which it starts. Concurrent branches with several steps are therefore child
workflows, and races use `DBOS.asyncio_wait`, which stores the winner.
"""

import asyncio
import sys
from typing import Any

from dbos import DBOS, SetWorkflowID
from dbos import error as dbos_errors
from peer_protocol import serve
from service_client import Refused, send

FOREVER_S = 3600


def _key() -> str:
    return f"{DBOS.workflow_id}/{DBOS.step_id}"


@DBOS.step(preemptible=True)
async def read(url: str, what: str) -> Any:
    return await send("GET", url, what, _key())


@DBOS.step()
async def write(url: str, what: str) -> str:
    return await send("POST", url, what, _key())


@DBOS.step(retries_allowed=True, max_attempts=3, interval_seconds=0.1)
async def write_with_retries(url: str, what: str) -> str:
    return await send("POST", url, what, _key())


# Loops


@DBOS.workflow()
async def sequence(url: str) -> list[str]:
    price = await read(url, "price")
    receipt = await write(url, f"charge {price}")
    return [receipt, await write(url, "ship")]


@DBOS.workflow()
async def for_loop(url: str) -> list[str]:
    receipts = []
    for _ in range(3):
        receipts.append(await write(url, "pay instalment"))
    return receipts


@DBOS.workflow()
async def polling(url: str) -> int:
    polls = 1
    while await read(url, "status") != "ready":
        await DBOS.sleep_async(3)
        polls += 1
    await write(url, f"collect after {polls} polls")
    return polls


@DBOS.workflow()
async def retries(url: str) -> list[str]:
    results = []
    for what in ("charge", "notify"):
        try:
            results.append(await write_with_retries(url, what))
        except dbos_errors.DBOSMaxStepRetriesExceeded:
            results.append(f"gave up on {what}")
    return results


@DBOS.workflow()
async def restart(url: str, page: int = 1, total: int = 0) -> int | dict[str, str]:
    total += await read(url, f"page {page}")
    await write(url, "save progress")
    if page < 3:
        successor = await DBOS.start_workflow_async(restart, url, page + 1, total)
        return {"successor": successor.get_workflow_id()}
    return total


# Fan-out


@DBOS.workflow()
async def fan_out(url: str) -> list[int]:
    items = ("tea", "milk", "rice")
    prices = await asyncio.gather(*(read(url, f"price {item}") for item in items))
    await asyncio.gather(*(write(url, f"reserve {item}") for item in items))
    await write(url, f"charge {sum(prices)}")
    return prices


@DBOS.workflow()
async def gather_errors(url: str) -> list[bool]:
    calls = [write(url, f"mail {name}") for name in ("ann", "bob", "cy")]
    results = await asyncio.gather(*calls, return_exceptions=True)
    return [not isinstance(result, Refused) for result in results]


@DBOS.workflow()
async def upgrade(url: str, host: str) -> str:
    await write(url, f"drain {host}")
    return await write(url, f"upgrade {host}")


@DBOS.workflow()
async def one_at_a_time(url: str) -> list[str]:
    handles = [await DBOS.enqueue_workflow_async("upgrades", upgrade, url, host) for host in "ab"]
    return [await handle.get_result() for handle in handles]


@DBOS.workflow()
async def book(url: str, kind: str) -> str:
    offer = await read(url, f"find {kind}")
    return await write(url, f"book {offer}")


@DBOS.workflow()
async def task_group(url: str) -> list[str]:
    handles = [await DBOS.start_workflow_async(book, url, kind) for kind in ("hotel", "flight")]
    return [await handle.get_result() for handle in handles]


@DBOS.workflow()
async def task_group_failure(url: str) -> dict[str, Any]:
    failures = 0
    try:
        async with asyncio.TaskGroup() as group:
            slow = group.create_task(read(url, "credit"))
            group.create_task(read(url, "fraud"))
    except* Refused as errors:
        failures = len(errors.exceptions)
    await write(url, "reject")
    return {"failures": failures, "sibling_cancelled": slow.cancelled()}


# Races and timeouts


@DBOS.workflow()
async def race(url: str) -> dict[str, Any]:
    quotes = [read(url, f"quote {name}") for name in "abc"]
    done, pending = await DBOS.asyncio_wait(quotes, return_when=asyncio.FIRST_COMPLETED)
    for task in pending:
        task.cancel()
    price = done.pop().result()
    await write(url, f"buy at {price}")
    return {"price": price, "losers": len(pending)}


@DBOS.workflow()
async def as_completed(url: str) -> list[int]:
    prices = []
    tasks = [asyncio.ensure_future(read(url, f"quote {name}")) for name in "abc"]
    while tasks:
        done, _ = await DBOS.asyncio_wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        for task in [task for task in tasks if task in done]:
            tasks.remove(task)
            prices.append(task.result())
            await write(url, f"show {prices[-1]}")
    return prices


@DBOS.workflow()
async def call_timeout(url: str) -> int:
    done, pending = await DBOS.asyncio_wait([read(url, "live rate")], timeout=3)
    for task in pending:
        task.cancel()
    rate = done.pop().result() if done else await read(url, "cached rate")
    await write(url, f"convert at {rate}")
    return rate


# Signals


@DBOS.workflow()
async def signal_timeout(url: str) -> int:
    amount = await DBOS.recv_async("paid", 3)
    if amount is None:
        await write(url, "remind")
        amount = await DBOS.recv_async("paid", 3600)
    await write(url, f"book {amount}")
    return amount


@DBOS.workflow()
async def signals(url: str) -> list[str]:
    await write(url, "open cart")
    cart = []
    while (item := await DBOS.recv_async("item", FOREVER_S)) != "checkout":
        await write(url, f"add {item}")
        cart.append(item)
    return cart


# Failures and sagas


@DBOS.workflow()
async def saga(url: str) -> None:
    receipts = []
    try:
        for what in ("reserve", "charge", "ship"):
            receipts.append(await write(url, what))
    except BaseException:
        for receipt in reversed(receipts):
            await write(url, f"undo {receipt}")
        raise


@DBOS.workflow()
async def try_finally(url: str) -> None:
    await write(url, "lock")
    try:
        await write(url, "migrate")
        await write(url, "announce")
    finally:
        await write(url, "unlock")


# Children


@DBOS.workflow()
async def parcel(url: str, name: str) -> int:
    await write(url, f"pack {name}")
    try:
        return await read(url, f"weigh {name}")
    except BaseException:
        await write(url, f"unpack {name}")
        raise


@DBOS.workflow()
async def children(url: str) -> list[int]:
    handles = [await DBOS.start_workflow_async(parcel, url, name) for name in "ab"]
    weights = [await handle.get_result() for handle in handles]
    await write(url, f"ship {sum(weights)} kg")
    return weights


@DBOS.workflow()
async def child_failure(url: str) -> str:
    try:
        await parcel(url, "a")
    except Refused:
        return await write(url, "apologize")
    return "shipped"


@DBOS.workflow()
async def failure_after_child(url: str) -> None:
    await parcel(url, "a")
    await write(url, "ship")


# Cancellation


@DBOS.workflow()
async def cancel_task(url: str) -> bool:
    task = asyncio.ensure_future(read(url, "changes"))
    await DBOS.recv_async("stop", FOREVER_S)
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)
    await write(url, "unsubscribe")
    await write(url, "report")
    return task.cancelled()


@DBOS.workflow()
async def cancel_write(url: str) -> str:
    task = asyncio.ensure_future(write(url, "upload"))
    await DBOS.recv_async("stop", FOREVER_S)
    task.cancel()
    return await write(url, "report")


@DBOS.workflow()
async def cancel_execution(url: str) -> None:
    await write(url, "reserve")
    await read(url, "stock")
    await write(url, "ship")


@DBOS.workflow()
async def cancel_cleanup(url: str) -> None:
    await write(url, "lock")
    try:
        await read(url, "stock")
    finally:
        await write(url, "unlock")


@DBOS.workflow()
async def cancel_parent(url: str) -> None:
    await parcel(url, "a")
    await write(url, "ship")


class Engine:
    """Runs each program under its name as the workflow ID."""

    def __init__(self) -> None:
        self.handles: dict[str, Any] = {}

    async def start(self, name: str, url: str) -> None:
        with SetWorkflowID(name):
            self.handles[name] = await DBOS.start_workflow_async(globals()[name], url)

    async def signal(self, name: str, signal: str, payload: Any) -> None:
        await DBOS.send_async(name, payload, signal)

    async def cancel(self, name: str) -> None:
        await DBOS.cancel_workflow_async(name, cancel_children=True)

    async def result(self, name: str) -> tuple[str, Any]:
        """Wait for the function itself to end, so that all of its cleanup has had the chance to run."""
        try:
            value = await self.handles[name].get_result()
            while isinstance(value, dict) and "successor" in value:
                value = await DBOS.get_result_async(value["successor"])
        except dbos_errors.DBOSAwaitedWorkflowCancelledError:
            return "cancelled", None
        except Exception as error:
            return "failed", repr(error)
        return "completed", value


async def main(database: str) -> None:
    DBOS(config={"name": "programs", "system_database_url": f"sqlite:///{database}", "log_level": "ERROR"})
    DBOS.launch()
    await DBOS.register_queue_async("upgrades", worker_concurrency=1)
    await serve(Engine())


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1]))
