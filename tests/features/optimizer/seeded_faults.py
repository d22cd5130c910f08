"""Twelve workflows with one seeded fault each, twelve similar ones without, and the service that they call."""

from __future__ import annotations

import json
import random
import threading
import time
from collections import Counter
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import NamedTuple
from urllib.parse import parse_qsl, urlsplit

from tests.features.optimizer.rig import flow, step

STEPS = "tests.features.optimizer.shaped_steps"
_HANGS_S = 35


class _Handler(BaseHTTPRequestHandler):
    """Responds as the query string specifies.

    - `ms`: the response time.
    - `hangs`, `garbled`, `down`, `slow`, `busy`: the percentage of requests with that fault.
    - `times`: the maximum number of tries for which a request stays `busy`.
    - `bears`: the concurrency above which the service slows down.
    """

    def do_GET(self):
        server, address = self.server, urlsplit(self.path)
        how = Counter({name: float(value) for name, value in parse_qsl(address.query)})
        name = address.path.split("/")[1]
        with server.lock:
            server.asked[self.path] += 1
            server.at_once[name] += 1
            turn, at_once = server.asked[self.path], server.at_once[name]
        always, this_time = random.Random(self.path), random.Random(f"{self.path} {turn}")
        case, times = always.random() * 100, always.randint(1, int(how["times"]) or 1)
        takes_s = how["ms"] / 1000 * this_time.uniform(0.8, 1.2)
        if how["bears"]:
            takes_s *= max(1, at_once / how["bears"]) ** 2
        if this_time.random() * 100 < how["slow"]:
            takes_s *= 30
        time.sleep(_HANGS_S if case < how["hangs"] else takes_s)
        with server.lock:
            server.at_once[name] -= 1
        is_refused = case < how["down"] or (case < how["busy"] and turn <= times)
        body = b"<html>" if case < how["garbled"] else json.dumps({"of": address.path}).encode()
        with suppress(OSError):
            self.send_response(503 if is_refused else 200)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    def do_POST(self):
        self.do_GET()

    def log_message(self, *_):
        pass


class _Service(ThreadingHTTPServer):
    request_queue_size = 1024

    def __init__(self):
        super().__init__(("127.0.0.1", 0), _Handler)
        self.lock, self.asked, self.at_once = threading.Lock(), Counter(), Counter()


@contextmanager
def service():
    """Run the service and yield its URL."""
    with _Service() as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.05,))
        thread.start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()
            thread.join()


def call(id="ask", how="ms=60", policy=None, *, of="{{ inputs.n }}", **data):
    return step(id, "http", policy, url=f"{{{{ inputs.service }}}}/{id}/{of}?{how}", **data)


def retry(attempts, wait_s=0.1, **more):
    return {"retry": {"max_attempts": attempts, "initial_interval_s": wait_s, "multiplier": 1, **more}}


def loop(body, items, at_once):
    each = step("each", "for_each", items=f"{{{{ range({items}) }}}}", max_concurrency=at_once)
    return flow(each, body, edges=[("each", body["id"], "item")])


def sized(memory):
    return flow(step("train", "grind", {"resources": {"cpu": 0.5, "memory": memory}}, mib=60))


class Case(NamedTuple):
    """A workflow and the load to run it with.

    `finds` is the expected rule and a part of its diff. The first `alone` executions run one at a time, and the rest
    with a concurrency of `at_once`.
    """

    payload: bytes
    finds: tuple[str, str] | None = None
    count: int = 200
    at_once: int = 8
    alone: int = 0


ITEM = "{{ inputs.n }}-{{ item }}"
FAULTY = {
    "long-timeout": Case(flow(call(how="ms=60&hangs=4")), ("timeouts", "timeout"), at_once=12),
    "no-timeout": Case(
        flow(step("rate", "rate_of", of="{{ inputs.n }}", ms="{{ inputs.n % 25 == 0 ? 3600000 : 60 }}")),
        ("timeouts", "timeout_s"),
    ),
    "never-cured": Case(flow(call(how="ms=60&garbled=20", policy=retry(5))), ("retries", "http_bad_json")),
    "many-attempts": Case(
        flow(call(how="ms=60&down=6&busy=20", policy=retry(6))), ("retries", "max_attempts"), 600
    ),
    "long-waits": Case(
        flow(call(how="ms=60&busy=30", policy=retry(3, wait_s=8))),
        ("retries", "initial_interval_s"),
        at_once=24,
    ),
    "narrow-loop": Case(
        loop(call(how="ms=150", of=ITEM), 16, 2), ("concurrency", "max_concurrency"), 40, 4, 32
    ),
    "crowded-loop": Case(
        loop(call(how="ms=80&bears=4", of=ITEM), "[2, 4, 8, 16, 16][inputs.n % 5]", 16),
        ("concurrency", "max_concurrency"),
        50,
        1,
    ),
    "slow-tail": Case(flow(call(how="ms=60&slow=3")), ("hedging", "hedge"), 400),
    "too-big": Case(sized("2GiB"), ("sizes", "memory"), 100, 2),
    "needless-row": Case(flow(*(call(id, "ms=150") for id in "abc")), ("order", "edge"), 60, 4),
    "same-question": Case(flow(call(how="ms=250", of="{{ inputs.n % 4 }}")), ("cache", "cache"), 80, 2),
    "tiny-items": Case(
        loop(step("one", "expression", expression="item * inputs.n"), 200, 10), ("batch", "map"), 40, 1
    ),
}
SOUND = {
    "tight-timeout": Case(flow(call(how="ms=200&hangs=4", timeout="1s"))),
    "never-hangs": Case(flow(call())),
    "not-retried": Case(flow(call(how="ms=60&garbled=20", policy=retry(5, non_retryable=["http_bad_json"])))),
    "last-attempt-helps": Case(flow(call(how="ms=60&down=3&busy=15&times=3", policy=retry(4))), None, 600),
    "short-waits": Case(flow(call(how="ms=60&busy=30", policy=retry(3)))),
    "wide-loop": Case(loop(call(how="ms=150", of=ITEM), 8, 10), None, 48, 2),
    "bearable-loop": Case(loop(call(how="ms=80&bears=4", of=ITEM), 16, 4), None, 40, 1),
    "slow-writes": Case(flow(call(how="ms=60&slow=3", method="POST")), None, 400),
    "right-size": Case(sized("128MiB"), None, 100, 2),
    "needed-row": Case(
        flow(
            call("a", "ms=150"),
            call("b", "ms=150", of="{{ input.of }}"),
            call("c", "ms=150", of="{{ input.of }}"),
        ),
        None,
        60,
        4,
    ),
    "same-writes": Case(
        flow(*(call(id, "ms=150", of="{{ inputs.n % 4 }}", method="POST") for id in "ab")), None, 80
    ),
    "few-items": Case(loop(step("one", "expression", expression="item * inputs.n"), 3, 10), None, 100, 1),
}
