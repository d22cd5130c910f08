"""The workloads as DBOS workflows. DBOS is a library, so it runs inside the web application that starts them.

python dbos_app.py PORT     DATABASE_URL says where DBOS stores its state
"""

import asyncio
import json
import os
import sys

import uvloop
from aiohttp import web
from dbos import DBOS

FAN_OUT = 100
CHAIN = 10
TWO_HOURS_S = 7200
QUEUE = "steps"


@DBOS.step()
async def add_one(number: int) -> int:
    return number + 1


@DBOS.step()
async def add_ten(number: int) -> int:
    """Ten pure steps are ten lines of one step."""
    for _ in range(CHAIN):
        number = number + 1
    return number


@DBOS.workflow()
async def w1(number: int) -> int:
    return await add_one(number)


@DBOS.workflow()
async def w2(number: int) -> int:
    for _ in range(CHAIN):
        number = await add_one(number)
    return number


@DBOS.workflow()
async def w2p(number: int) -> int:
    return await add_ten(number)


@DBOS.workflow()
async def w3(number: int) -> list[int]:
    return await asyncio.gather(*(add_one(number) for _ in range(FAN_OUT)))


@DBOS.workflow()
async def w3_sent(number: int) -> list[int]:
    """Fan out through a queue, from which any process of the application can take work."""
    handles = [await DBOS.enqueue_workflow_async(QUEUE, w1, number) for _ in range(FAN_OUT)]
    return [await handle.get_result() for handle in handles]


@DBOS.workflow()
async def w4(number: int) -> int:
    await DBOS.sleep_async(TWO_HOURS_S)
    return number


async def run(request: web.Request) -> web.Response:
    flow = {"w1": w1, "w2": w2, "w2p": w2p, "w3": w3, "w3-sent": w3_sent}[request.match_info["flow"]]
    return answer(await flow(1))


async def start_waiting(_: web.Request) -> web.Response:
    return answer({"id": (await DBOS.start_workflow_async(w4, 1)).get_workflow_id()})


def answer(value: object) -> web.Response:
    return web.json_response(text=json.dumps(value, separators=(",", ":")))


async def main(port: int) -> None:
    DBOS(config={"name": "peers", "system_database_url": os.environ["DATABASE_URL"], "log_level": "WARNING"})
    DBOS.launch()
    await DBOS.register_queue_async(QUEUE)
    application = web.Application()
    application.add_routes([web.post("/w4", start_waiting), web.post("/{flow}", run)])
    runner = web.AppRunner(application, access_log=None)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", port).start()
    await asyncio.Event().wait()


if __name__ == "__main__":
    uvloop.run(main(int(sys.argv[1])))
