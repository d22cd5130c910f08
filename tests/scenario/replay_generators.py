"""Generates random workflows and executions with injected faults. Each is determined by its seed."""

from __future__ import annotations

import copy
import random
from collections import Counter
from contextlib import suppress
from functools import cache

from node.coordinator.run import commands as c
from node.language.messages import SegmentResult, StepError
from node.language.steps.base import HttpFailed, HttpResponse
from tests.support.rigs.bundles_rig import Run, encoded, step_types_of

CALLED = Counter()
"""Call counts of the step functions that read or write."""


def _book(value, *, ctx):
    CALLED["book"] += 1
    if ctx.attempt == 1 and len(str(value)) % 3 == 0:
        raise ValueError("the ledger is busy")
    return {"booked": len(str(value))}


async def _look_up(value):
    CALLED["look_up"] += 1
    return len(str(value))


def _weigh(value, *, factor):
    if len(str(value)) % 11 == 0:
        raise ValueError("too heavy")
    return len(str(value)) * factor


TYPES = step_types_of(book=("write", _book), look_up=("read", _look_up), weigh=("pure", _weigh))
SIZE = "length(toJson(input))"


class _WorkflowBuilder:
    def __init__(self, rng: random.Random, address: str, children: tuple[str, ...]) -> None:
        self.rng, self.address, self.children = rng, address, children
        self.nodes, self.edges = [], []

    def add(self, after, kind, policy=None, **data):
        id = f"{kind[:4]}{len(self.nodes)}"
        self.nodes.append({"id": id, "type": kind, "data": data} | ({"policy": policy} if policy else {}))
        for each in [after] if isinstance(after, str) else after:
            source, _, port = each.partition(".")
            self.edges.append({"source": source, "target": id} | ({"sourceHandle": port} if port else {}))
        return id

    def policy(self):
        rng = self.rng
        return rng.choice(
            [
                None,
                {"retry": {"max_attempts": 3}},
                {"retry": {"max_attempts": 4}, "timeout_s": 5},
                {"retry": {"max_attempts": 2}, "on_exhausted": rng.choice(["dead_letter", "pause"])},
                {"on_exhausted": "dead_letter"},
                {"on_exhausted": "dead_letter"},
                {"retry": {"max_attempts": 3}, "concurrency": {"max": 1}},
                {"retry": {"max_attempts": 3}, "rate": {"per_second": 0.5}},
            ]
        )

    def chain(self, after, depth, count):
        for _ in range(count):
            after = self.piece(after, depth)
        return after

    def piece(self, after, depth):
        rng, add, number = self.rng, self.add, len(self.nodes)
        kinds = [
            "calc",
            "calc",
            "get",
            "post",
            "post",
            "guard",
            "python",
            "clock",
            "delay",
            "signal",
            "cache",
        ]
        kinds += ["branch", "both", "each", "while"] * (depth < 2) + ["approval", "state"] * (depth == 0)
        match rng.choice(kinds + ["child"] * 2 * bool(self.children)):
            case "calc":
                return add(after, "expression", expression=f"{SIZE} % 7 + {rng.randrange(5)}")
            case "clock":
                return add(after, "set", values={"at": "{{ now() }}", "n": number})
            case "state":
                return add(add(after, "counter", counter_op="increment"), "expression", expression=SIZE)
            case "get":
                url = f"{self.address}/{number}"
                return add(after, "http", self.policy(), url=url, query={"n": f"{{{{ {SIZE} }}}}"})
            case "post":
                body = {"got": "{{ input }}", "at": "{{ now() }}"}
                return add(
                    after, "http", self.policy(), url=f"{self.address}/{number}", method="POST", body=body
                )
            case "guard":
                asked = add(after, "http", url=f"{self.address}/{number}")
                return add(asked, "try_catch", fallback_value=number)
            case "python":
                kind = rng.choice(["book", "look_up", "weigh"])
                return add(after, kind, self.policy(), **({"factor": 2} if kind == "weigh" else {}))
            case "delay":
                return add(after, "delay", duration=rng.choice(["1s", "30s", "1h"]))
            case "signal":
                return add(after, "wait_signal", name=rng.choice(["go", "paid"]), timeout="40s")
            case "approval":
                asked = add(after, "approval", timeout="150s", remind="1m", title="May it?")
                add(
                    f"{asked}.remind",
                    "http",
                    url=f"{self.address}/remind",
                    method="POST",
                    body="{{ item.count }}",
                )
                return add(
                    [f"{asked}.{port}" for port in ("approved", "rejected", "timeout")],
                    "set",
                    values={"n": 1},
                )
            case "cache":
                return add(after, "cache", cache_op=rng.choice(["get", "set"]), cache_key="k")
            case "child":
                inputs = {"n": f"{{{{ {SIZE} }}}}"}
                return add(
                    after, "sub_workflow", self.policy(), workflow_id=rng.choice(self.children), inputs=inputs
                )
            case "branch":
                asks = add(after, "condition", condition=f"{SIZE} % 2 == 0")
                ends = [self.piece(f"{asks}.{port}", depth + 1) for port in ("true", "false")]
                return add(ends, "expression", expression=SIZE)
            case "both":
                ends = [self.chain(after, depth + 1, rng.randint(1, 2)) for _ in range(2)]
                return add(ends, "expression", expression=SIZE)
            case "each":
                most, tolerated = rng.choice([1, 2, 10]), rng.choice([0, 2])
                loop = add(
                    after, "for_each", items=[1, 22, 333], max_concurrency=most, tolerated_failures=tolerated
                )
                self.chain(f"{loop}.item", depth + 1, rng.randint(1, 2))
                return f"{loop}.done"
            case _:
                loop = add(add(after, "number", value=0), "while_loop", condition="index < 2")
                self.piece(f"{loop}.body", depth + 1)
                return f"{loop}.done"


@cache
def workflow_of(seed: int, address: str, children: tuple[str, ...] = ()):
    builder = _WorkflowBuilder(random.Random(seed), address, children)
    first = builder.add([], "expression", expression="inputs.n")
    builder.chain(first, 0 if children else 1, builder.rng.randint(2, 4) if children else 2)
    return {"language": 2, "nodes": builder.nodes, "edges": builder.edges}


class FaultInjectedRun(Run):
    """An execution of a random workflow with random faults. The same `shape` gives the same workflow."""

    def __init__(self, seed: int, shape: int, address: str, *, workflow=None, is_calm: bool = False) -> None:
        """Run the execution. With `is_calm`, each response depends only on its request, and no operator interferes."""
        rng = self.rng = random.Random(seed)
        self.seed, self.is_calm, self.tries = seed, is_calm, Counter()
        children = {f"child{at}": workflow_of(1000 * shape + at, address) for at in range(2)}
        self.workflow = workflow or workflow_of(shape, address, tuple(children))
        moments = [0, 0.01, 0.5, 1, 2, 5, 30, 41, 70, 200, 4000]
        script = [(rng.choice(moments), FaultInjectedRun.send) for _ in range(rng.randrange(5))]
        if not is_calm:
            script += [(rng.choice(moments), FaultInjectedRun.interfere) for _ in range(rng.randrange(3))]
            script += [(at, FaultInjectedRun.tidy) for at in (100, 5000, 9000) if rng.random() < 0.8]
        super().__init__(
            self.workflow,
            {"n": rng.randrange(1000)},
            http=self.answer,
            step_types=TYPES,
            children=children,
            script=script,
            takes_s=lambda step, path: 0.01 if is_calm else rng.choice([0, 0, 0.01, 0.3, 1]),
            reports=self.report,
            until_s=rng.choice([1, 35]) if rng.random() < 0.1 and not is_calm else 50_000,
            seed=seed,
        )

    def answer(self, request):
        self.tries[request.url] += 1
        chance = random.Random(f"{self.seed} {request.url.rsplit('/', 1)[1]} {self.tries[request.url]}")
        if chance.random() < 0.05:
            raise HttpFailed("connection refused")
        return HttpResponse(503, {}, b"busy") if chance.random() < 0.2 else {"n": chance.randrange(10**4)}

    def report(self, key, result):
        chance = 1 if self.is_calm else self.rng.random()
        if chance < 0.03:
            return c.Lost(*key, "worker_lost", "its node has gone", False)
        if chance < 0.05:
            return c.Completed(*key, SegmentResult({}, (), None, {}, StepError("timeout", "too slow", None)))
        return c.Completed(*key, result, None, "n1", 7)

    def send(self) -> None:
        approvals = [
            f"approval:{node['id']}" for node in self.workflow["nodes"] if node["type"] == "approval"
        ]
        name = self.rng.choice(["go", "paid", *approvals])
        with suppress(AssertionError):  # the signal may be rejected
            self.signal(name, {"approved": self.rng.random() < 0.5})

    def interfere(self) -> None:
        rng, x = self.rng, self.x
        program = self.engine.state.definitions[x.plan].program
        waiting = [(at, scope.path) for scope in (x, *(x.scopes or {}).values()) for at in scope.attempts]
        with suppress(AssertionError):
            match rng.choice(["pause", "pause", "skip", "skip", "skip", "cancel", "terminate"]):
                case "pause":
                    self.operate(c.Pause)
                case "skip" if waiting:
                    at, path = rng.choice(waiting)
                    self.skip(program.last_steps[at], "given", path)
                case "cancel":
                    self.do(c.Cancel(self.id, "no longer needed"))
                case "terminate":
                    self.operate(c.Terminate)

    def tidy(self) -> None:
        for number in list(self.engine.state.deadletters.letters):
            decisions = [
                c.RedriveDeadLettersCommand([number]),
                c.RedriveDeadLettersCommand([number], encoded("edited")),
                c.ResolveDeadLetterCommand(number, encoded("resolved")),
                c.PurgeDeadLettersCommand([number]),
            ]
            self.engine.apply_commands(self.rng.choice(decisions))
        with suppress(AssertionError):
            self.retry() if self.x.status == "failed" else self.operate(c.Resume)


def with_random_change(workflow, rng: random.Random):
    """Return a copy with one random change, which may have no effect or may make the workflow invalid."""
    workflow = copy.deepcopy(workflow)
    nodes, edges = workflow["nodes"], workflow["edges"]
    node = rng.choice(nodes)
    match rng.choice(["data", "data", "remove", "insert", "policy"]):
        case "data":
            node["data"] |= _OTHER_DATA.get(node["type"], {})
        case "policy":
            node["policy"] = _WorkflowBuilder(rng, "", ()).policy() or {"timeout_s": 0.1}
        case "remove":
            into = [edge for edge in edges if edge["target"] == node["id"]]
            out = [edge["target"] for edge in edges if edge["source"] == node["id"]]
            nodes.remove(node)
            edges[:] = [edge for edge in edges if node["id"] not in (edge["source"], edge["target"])]
            edges += [edge | {"target": target} for edge in into[:1] for target in dict.fromkeys(out)]
        case _:
            kind, data = rng.choice([("log", {"message": "here"}), ("delay", {"duration": "2m"})])
            edge = rng.choice(edges)
            nodes.append({"id": "new", "type": kind, "data": data})
            edges.append({"source": "new", "target": edge["target"]})
            edge["target"] = "new"
    return workflow


def with_other_segments(workflow, rng: random.Random):
    """Return an equivalent workflow in which some steps run as separate tasks."""
    workflow = copy.deepcopy(workflow)
    for node in workflow["nodes"]:
        if node["type"] in ("expression", "set", "number", "condition") and rng.random() < 0.5:
            node["policy"] = {"priority": 3}
    return workflow


_OTHER_DATA = {
    "expression": {"expression": f"{SIZE} % 7"},
    "condition": {"condition": f"{SIZE} % 3 == 0"},
    "http": {"headers": {"x-more": "1"}},
    "delay": {"duration": "10s"},
    "wait_signal": {"timeout": "1s"},
    "for_each": {"max_concurrency": 1, "tolerated_failures": 1},
    "while_loop": {"condition": "index < 1"},
    "try_catch": {"fallback_value": "other"},
    "weigh": {"factor": 3},
    "cache": {"cache_key": "other"},
}
