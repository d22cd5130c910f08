"""Random workflows with compensations, `finally` steps, deadlines, races, detached children and restarts.

The generator also records the structure that saga_checks.py needs, so that the checks do not rely on the planner.
"""

from __future__ import annotations

import copy
import random
from contextlib import contextmanager
from typing import NamedTuple

from tests.sim.coordinator.payment_workflows import DEPTH_MAX, Workflows, connect, edge_from

SIGNAL = "go"
FINALLY = ""
"""The owner of the `finally` steps. The owner of a compensation is the step that it compensates."""


class Frame(NamedTuple):
    """A construct around a step: a loop, a branch of a race, or a handler. `id` is the loop, race or owner."""

    kind: str
    id: str
    branch: int = 0


class SagaWorkflows(Workflows):
    """All step IDs are unique across the workflows."""

    def __init__(self, rng: random.Random) -> None:
        self.frames: dict[str, tuple[Frame, ...]] = {}  # by step, outermost first
        self.last_steps: dict[str, list[str]] = {}  # by race, the last step of each branch
        self.first_steps: set[str] = set()  # of handlers
        self.finally_steps: dict[str, str] = {}  # by workflow
        self._stack: tuple[Frame, ...] = ()
        self._is_plain = (
            False  # In a handler and its children, every write runs, and none has a compensation.
        )
        self._undo_chance = rng.choice([0.3, 0.7, 0.9])
        super().__init__(rng)
        self.steps = {node["id"]: node for payload in self.payloads.values() for node in payload["nodes"]}
        self.callers = {
            node["data"]["workflow_id"]: id for id, node in self.steps.items() if id.startswith("call")
        }
        self._targets: dict[str, list[str]] = {}
        for payload in self.payloads.values():
            for edge in payload["edges"]:
                self._targets.setdefault(edge["source"], []).append(edge["target"])

    def policy(self, step: str) -> dict:
        """Return a step's policy."""
        return self.steps[step].get("policy", {})

    def leads_to(self, source: str, target: str) -> bool:
        """Return whether a chain of edges connects the steps."""
        return any(each == target or self.leads_to(each, target) for each in self._targets.get(source, ()))

    def writes_from(self, first: str) -> int:
        """Return the number of writes of the handler that starts with this step."""
        steps = [first, *(step for step in self.steps if self.leads_to(first, step))]
        return self._writes_of(steps, outside=len(self.frames[first]))

    def _writes_of(self, steps: list[str], *, outside: int) -> int:
        total = 0
        for step in steps:
            count = step.startswith("pay")
            if step.startswith("call"):
                nodes = self.payloads[self.steps[step]["data"]["workflow_id"]]["nodes"]
                count = self._writes_of([node["id"] for node in nodes], outside=0)
            for frame in self.frames[step][outside:]:
                data = self.steps[frame.id]["data"]
                count *= len(data["items"]) if "items" in data else int(data["condition"][-1])
            total += count
        return total

    def next_version(self, workflow_id: str) -> dict:
        payload = self.payloads[workflow_id] = copy.deepcopy(self.payloads[workflow_id])
        node = self._rng.choice(payload["nodes"])
        if node["type"] == "http" and self._rng.random() < 0.5:
            node["data"]["headers"] = {"x-note": self._name("note")}
        payload["nodes"].insert(0, self._pure())
        return payload

    def _name(self, kind: str) -> str:
        name = super()._name(kind)
        self.frames[name] = self._stack
        return name

    @contextmanager
    def _inside(self, stack: tuple[Frame, ...], *, is_plain: bool = False):
        before = self._stack, self._is_plain
        self._stack, self._is_plain = stack, is_plain or self._is_plain
        yield
        self._stack, self._is_plain = before

    def _workflow(self, workflow_id: str, *, depth: int, budget: int) -> None:
        with self._inside(()):
            super()._workflow(workflow_id, depth=depth, budget=min(budget, 12))
            if self._is_plain:
                return
            payload, rng = self.payloads[workflow_id], self._rng
            payload["inputs"] = {
                "round": {"type": "number", "default": 0},
                "order": {"type": "string", "default": ""},
            }
            policy = payload.setdefault("policy", {})
            if rng.random() < 0.15:
                self._add_restart(payload)
            if rng.random() < (0.1 if depth else 0.5):
                policy["key"] = "inputs.order + '.'"
            if "key" in policy and not depth and rng.random() < 0.2:
                policy["debounce"] = {"wait": "300ms", "max_wait": "1s"}
            if rng.random() < (0.1 if depth else 0.4):
                payload["nodes"].append(self._refusal(payload))
            for node in list(payload["nodes"]):
                chance = {"http": self._undo_chance, "sub_workflow": 0.25}.get(node["type"], 0)
                if rng.random() < chance:
                    node["policy"]["undo"] = self._handler(payload, node["id"])
                    node["policy"]["undo_if_in_doubt"] = rng.random() < 0.3
            if rng.random() < 0.35:
                policy["finally"] = self.finally_steps[workflow_id] = self._handler(payload, FINALLY)
            if rng.random() < 0.2:
                policy["deadline"] = f"{rng.randint(200, 4000)}ms"

    def _after_some_step(self, payload: dict) -> dict:
        ids = [node["id"] for node in payload["nodes"] if node["type"] not in ("condition", "restart")]
        return edge_from(self._rng.choice([id for id in ids if not self.frames[id]][-2:]))

    def _refusal(self, payload: dict) -> dict:
        """Return a late step that always fails."""
        step = {"id": self._name("refuse"), "type": "fail", "data": {"message": "refused"}}
        connect(payload, self._after_some_step(payload), step["id"])
        return step

    def _add_restart(self, payload: dict) -> None:
        check, restart = self._name("check"), self._name("restart")
        connect(payload, self._after_some_step(payload), check)
        connect(payload, {"source": check, "sourceHandle": "true"}, restart)
        inputs = {"round": 1, "order": "{{ inputs.order }}"}
        payload["nodes"] += [
            {"id": check, "type": "condition", "data": {"condition": "inputs.round < 1"}},
            {"id": restart, "type": "restart", "data": {"inputs": inputs}},
        ]

    def _handler(self, payload: dict, owner: str) -> str:
        """Add a handler, and return its first step. That step is a write, which sends the handler's input."""
        loops = [frame for frame in self.frames.get(owner, ()) if frame.kind == "loop"]
        with self._inside((*loops, Frame("handler", owner)), is_plain=True):
            first = self._write()
            first["data"]["body"] = "{{ input }}"
            payload["nodes"].append(first)
            if self._rng.random() < 0.15:
                self._block(payload, edge_from(first["id"]), depth=DEPTH_MAX - 1, budget=2)
        self.first_steps.add(first["id"])
        return first["id"]

    def _block(self, payload: dict, start: dict | None, *, depth: int, budget: int) -> None:
        is_body = start is not None and start.get("sourceHandle") in ("item", "body")
        with self._inside((*self._stack, Frame("loop", start["source"])) if is_body else self._stack):
            super()._block(payload, start, depth=depth, budget=budget)

    def _append(self, payload: dict, edge: dict | None, *, depth: int, budget: int) -> str:
        if self._is_plain or budget < 2 or self._rng.random() > 0.25:
            return super()._append(payload, edge, depth=depth, budget=budget)
        race, count = self._name("race"), self._rng.choice([2, 2, 3])
        self.last_steps[race] = []
        for branch in range(count):
            with self._inside((*self._stack, Frame("branch", race, branch))):
                last = self._branch(payload, edge, depth=depth, budget=max(budget // count, 1))
            connect(payload, edge_from(last), race)
            self.last_steps[race].append(last)
        payload["nodes"].append({"id": race, "type": "race", "data": {}})
        return race

    def _branch(self, payload: dict, edge: dict | None, *, depth: int, budget: int) -> str:
        """Add a chain of steps, and return the last one."""
        count = self._rng.randint(1, 2)
        for _ in range(count):
            if self._rng.random() < 0.25:
                id, data = self._name("wait"), {"name": SIGNAL, "timeout": f"{self._rng.randint(1, 3)}s"}
                payload["nodes"].append({"id": id, "type": "wait_signal", "data": data})
                connect(payload, edge, id)
            else:
                id = self._append(payload, edge, depth=depth, budget=max(budget // count, 1))
                self._maybe_catch(payload, id)
            edge = edge_from(id)
        return id

    def _maybe_catch(self, payload: dict, id: str) -> None:
        stack = self._stack
        while stack and stack[-1].kind == "branch":  # A step on an error port does not lead to the race.
            stack = stack[:-1]
        if not self._is_plain:
            with self._inside(stack):
                super()._maybe_catch(payload, id)

    def _child(self, *, depth: int, budget: int) -> dict:
        step = super()._child(depth=depth, budget=budget)
        if self._is_plain:
            step["data"].pop("on_cancel", None)
        elif "on_cancel" not in step["data"] and self._rng.random() < 0.15:
            step["data"]["wait"] = False
        return step

    def _loop(self, payload: dict, kind: str, *, depth: int, budget: int) -> dict:
        step = super()._loop(payload, kind, depth=depth, budget=budget)
        if self._is_plain:
            step["data"].pop("tolerated_failures", None)
        return step
