"""The workloads as Celery tasks, and the web application that starts them and waits for their results.

The worker:      celery -A celery_app worker
The application: python celery_app.py PORT
"""

import asyncio
import json
import os
import sys
from concurrent.futures import ThreadPoolExecutor

import uvloop
from aiohttp import web
from celery import Celery, chain, chord, group

FAN_OUT = 100
CHAIN = 10
TWO_HOURS_S = 7200
REQUESTS_MAX = 64

app = Celery("celery_app", broker=os.environ["REDIS_URL"], backend=os.environ["REDIS_URL"])
app.conf.update(
    task_acks_late=True,  # a task whose worker dies is not lost
    task_reject_on_worker_lost=True,
    broker_transport_options={"visibility_timeout": 2 * TWO_HOURS_S},  # or waiting tasks would be redelivered
)


@app.task
def add_one(number):
    return number + 1


@app.task
def add_ten(number):
    """Ten pure steps are ten lines of one task."""
    for _ in range(CHAIN):
        number = number + 1
    return number


@app.task
def join(numbers):
    return numbers


FLOWS = {
    "/w1": lambda: add_one.delay(1),
    "/w2": lambda: chain(add_one.s(1), *(add_one.s() for _ in range(CHAIN - 1)))(),
    "/w2p": lambda: add_ten.delay(1),
    "/w3": lambda: chord(group(add_one.s(1) for _ in range(FAN_OUT)), join.s())(),
}


def run(path):
    """Return the result, or for `/w4` the waiting task's id. Celery's client blocks, so each request needs
    a thread.
    """
    if path == "/w4":
        return {"id": add_one.apply_async((1,), countdown=TWO_HOURS_S).id}
    return FLOWS[path]().get()


async def main(port):
    threads = ThreadPoolExecutor(REQUESTS_MAX)

    async def answer(request):
        value = await asyncio.get_running_loop().run_in_executor(threads, run, request.path)
        return web.json_response(text=json.dumps(value, separators=(",", ":")))

    application = web.Application()
    application.add_routes([web.post("/{flow}", answer)])
    runner = web.AppRunner(application, access_log=None)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", port).start()
    await asyncio.Event().wait()


if __name__ == "__main__":
    uvloop.run(main(int(sys.argv[1])))
