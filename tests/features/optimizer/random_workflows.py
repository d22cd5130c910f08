"""Random workflow definitions and faulty services, run by the real execution logic in virtual time.

A service's response depends only on the request and on how often it was sent. Any difference between two versions is
therefore caused by the versions.
"""

from __future__ import annotations

import asyncio
import json
import random
from collections import Counter
from datetime import UTC, datetime
from typing import Any, NamedTuple

from node.coordinator.compiler import language_compiler
from node.coordinator.inprocess import InProcessEngine
from node.coordinator.leader.reads.views import nobody_runs, view_of
from node.features import schema
from node.language.loading.loader import load
from node.language.plan import compile_plan
from node.language.runtime.executor import run_segment
from node.language.steps.base import HttpFailed, HttpResponse, Services, Settings
from tests.features.optimizer.rig import SINCE
from tests.sim.coordinator.runtime import virtual_loop
from tests.support.rigs.bundles_rig import encoded

SLOWEST_S = 3.0
"""The maximum response time of a request that does not hang."""
CURED_BY = 2
"""A failure that persists after this many attempts is permanent."""
SERVICES = ("steady", "hanging", "hanging", "garbled", "flaky", "tailed")


class _WorkflowBuilder:
    def __init__(self, rng):
        self.rng, self.nodes, self.edges = rng, [], []
        self.writes = rng.choice([0, 0.15, 0.4])

    def add(self, after, type, policy=None, **data):
        id = f"{type[:4]}{len(self.nodes)}"
        self.nodes.append({"id": id, "type": type, "data": data} | ({"policy": policy} if policy else {}))
        for each in [after] if isinstance(after, str) else after:
            source, _, port = each.partition(".")
            self.edges.append({"source": source, "target": id} | ({"sourceHandle": port} if port else {}))
        return id

    def call(self, after, item, *, may_retry=True):
        rng = self.rng
        retries = may_retry and rng.random() < 0.6
        policy = {"retry": {"max_attempts": rng.choice([3, 5, 8]), "jitter": 0}} if retries else None
        url = f"https://{rng.choice(SERVICES)}.example/{len(self.nodes)}/{{{{ inputs.n }}}}/{item}"
        method = "POST" if rng.random() < self.writes else "GET"
        return self.add(after, "http", policy, url=url, method=method)

    def chain(self, after, count, *, depth=0, item=""):
        for _ in range(count):
            after = self.piece(after, depth, item)
        return after

    def piece(self, after, depth, item):
        rng, add = self.rng, self.add
        kinds = ["call"] * 5 + ["port", "catch", "again", "bound"] + ["both", "branch", "each"] * (depth < 2)
        deeper = {"depth": depth + 1, "item": item}
        match rng.choice(kinds):
            case "call":
                return self.call(after, item)
            case "port":
                called = self.call(after, item)
                other = self.call(add(f"{called}.error", "set", values={"by": "{{ input.error }}"}), item)
                return add([add(called, "set", values={"got": "{{ input }}"}), other], "join")
            case "catch":
                return add(self.call(after, item), "try_catch", fallback_value="none")
            case "again":
                return add(self.call(after, item, may_retry=False), "retry", max_attempts=4)
            case "bound":
                action = rng.choice(["error", "continue"])
                return add(self.call(after, item), "timeout", timeout="20s", timeout_action=action)
            case "both":
                return add([self.chain(after, rng.randint(1, 2), **deeper) for _ in range(2)], "join")
            case "branch":
                asked = add(after, "condition", condition=f"inputs.n % {rng.randint(2, 4)} == 0")
                return add([self.chain(f"{asked}.{port}", 1, **deeper) for port in ("true", "false")], "join")
        loop = add(
            after,
            "for_each",
            items=list(range(rng.randint(2, 5))),
            max_concurrency=rng.randint(1, 3),
            tolerated_failures=rng.choice([0, 0, 0, 1]),
        )
        outer = "{{ loop.outer.index }}-" if item else ""
        self.chain(f"{loop}.item", rng.randint(1, 2), depth=depth + 1, item=outer + "{{ index }}")
        return add(f"{loop}.done", "set", values={"all": "{{ input.results }}"})


def random_workflow(seed):
    """Return a random definition whose output includes all responses that its steps received."""
    builder = _WorkflowBuilder(rng := random.Random(seed))
    ends = [builder.add([], "set", values={"n": "{{ inputs.n }}"})]
    for _ in range(rng.randint(1, 4)):
        ends.append(builder.chain(ends[-1], 1))
    builder.add(ends[-1], "set", values={id: f"{{{{ node.{id} }}}}" for id in ends})
    return json.dumps({"language": 2, "nodes": builder.nodes, "edges": builder.edges}).encode()


class _Services:
    """The mock services of one execution. `writes` records the start and the response of each write."""

    def __init__(self):
        self.asked, self.writes = Counter(), []

    async def __call__(self, request):
        url, kind = request.url, request.url.removeprefix("https://").partition(".")[0]
        self.asked[url] += 1
        turn = self.asked[url]
        always, this_time = random.Random(url).random(), random.Random(f"{url} {turn}")
        takes_s, status, body = this_time.uniform(0.1, 0.3), 200, json.dumps(url)
        if kind == "hanging" and always < 0.06 and (turn < CURED_BY or always < 0.03):
            takes_s = 1e9
        elif kind == "garbled" and always < 0.08:
            body = "<html>"
        elif kind == "flaky" and always < 0.2 and (turn < CURED_BY or always < 0.06):
            status = 503
        elif kind == "tailed" and this_time.random() < 0.03:
            takes_s = this_time.uniform(2, SLOWEST_S)
        notes = self.writes if request.method == "POST" else []
        notes.append(("began", url))
        await asyncio.sleep(min(takes_s, request.timeout_s))
        if takes_s > request.timeout_s:
            raise HttpFailed("no answer in time")
        notes.append(("answered", url))
        return HttpResponse(status, {"content-type": "application/json"}, body.encode())


class _Clock:
    def __init__(self, since):
        self.monotonic = asyncio.get_running_loop().time
        self._from = since - self.monotonic()

    def wall(self):
        return self._from + self.monotonic()


class ExecutionOutcome(NamedTuple):
    execution: Any
    output: bytes | None
    writes: list

    @property
    def result(self):
        """The status, the output, and the writes in order."""
        return self.execution.status, self.output, self.writes


def run(payload, numbers):
    """Run one execution for each number, ten minutes apart."""
    compiled, plan = language_compiler()(payload), compile_plan(load(payload))

    async def one(number):
        http = _Services()
        services = Services(Settings(allow_http=True), now=lambda: datetime.now(UTC), http=http)
        engine = InProcessEngine(
            schema(),
            compiled,
            lambda task: run_segment(plan, task, services),
            _Clock(SINCE + 600 * (number + 1)),
            chance=random.Random(number).random,
        )
        ended = await engine.run(f"x{number:06}", encoded({"n": number}))
        return ExecutionOutcome(
            ended, view_of(ended, compiled.control, nobody_runs).final_output, http.writes
        )

    async def all_of_them():
        return [await one(number) for number in numbers]

    return virtual_loop.run(all_of_them())
