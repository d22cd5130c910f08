"""Orders that are retried by policies and by operators, and whose writes must never take effect twice.

Each order calls a child workflow that charges and then ships, and sends three pages in a `while_loop`. The ledger is
the payment service. It applies each idempotency key once, and it is unreliable until the faults are over. A logical
write, such as the charge of one order, is identified by its URL and body, whichever key and execution send it.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import re
from collections import Counter, defaultdict
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from lab.api import ApiFailed
from lab.record import Unknown

from tests.support.servers.ledger import Attempt, Behaviour
from workloads.base import ENDS, Event, Run, ended_once, ends

PAGES: Final = 3
WRITES: Final = ("charge", "ship", *(f"page:{index}" for index in range(PAGES)))
"""The logical writes of an order, each named by its step and loop path."""
CUSTOMERS: Final = 2
OPERATORS: Final = 3
OPEN_ORDERS_MAX: Final = 12
REQUEST_TIMEOUT_S: Final = 2.0
WAIT_S: Final = 120.0

_RETRY: Final = {"retry": {"max_attempts": 2, "initial_interval_s": 0.1}}
_DEAD_LETTER: Final = {"on_exhausted": "dead_letter"}
POLICIES: Final[tuple[dict[str, Any], ...]] = ({}, {}, {}, _RETRY, _DEAD_LETTER, _RETRY | _DEAD_LETTER)
RESPONSES: Final = {  # The values are weights.
    Behaviour(): 30,
    Behaviour(delay_s=0.5): 30,  # A fault or a cancellation can interrupt a slow request.
    Behaviour(status=402): 8,
    Behaviour(status=409): 3,
    Behaviour(status=429): 3,
    Behaviour(status=502): 3,
    Behaviour(status=504, applies_despite_error=True): 19,
    Behaviour(delay_s=2 * REQUEST_TIMEOUT_S): 4,  # The step gives up before the response arrives.
}


@dataclass(slots=True)
class Order:
    """An accepted order. An abandoned order is left failed, so that its writes can stay in doubt."""

    key: str
    execution_id: str
    is_abandoned: bool
    actions_left: int


class Action(NamedTuple):
    """An operator's request. `name` identifies its kind in the history."""

    name: str
    path: str

    @property
    def body(self) -> dict[str, Any]:
        """The request's body. The service honours idempotency keys, so in-doubt writes may be sent again."""
        return {"resend_unknown": True} if self.path.endswith(("/retry", "/redrive")) else {}


@dataclass(slots=True)
class Snapshot:
    """The API's view of an order's parent execution and its children, with their steps."""

    parent: dict[str, Any]
    children: list[dict[str, Any]] = field(default_factory=list)

    @property
    def executions(self) -> list[dict[str, Any]]:
        """The parent, followed by its children."""
        return [self.parent, *self.children]

    @property
    def has_ended(self) -> bool:
        """Whether the parent and all children have ended."""
        return all(execution["status"] in ENDS for execution in self.executions)

    def dead_letter_actions(self, verb: str) -> list[Action]:
        """Return a redrive or a purge for each dead letter."""
        ids = [id for execution in self.executions for id in _awaited(execution, "dead letter ")]
        return [Action(verb, f"/v1/dead-letters/{id}/{verb}") for id in ids]

    def retries(self) -> list[Action]:
        """Return a retry for each failed execution, that of the parent first."""
        has_failed_in_child = (self.parent.get("error") or {}).get("node") == "fulfil"
        of_parent = "retry-child-through-parent" if has_failed_in_child else "retry-parent"
        return [
            Action(of_parent if each is self.parent else "retry-child", f"/v1/executions/{each['id']}/retry")
            for each in self.executions
            if each["status"] == "failed"
        ]

    def cancellations(self) -> list[Action]:
        """Return a cancellation for each execution that has not ended."""
        running = [execution for execution in self.executions if execution["status"] not in ENDS]
        return [Action("cancel", f"/v1/executions/{execution['id']}/cancel") for execution in running]


class Payments:
    """Customers place orders, and operators retry, redrive and cancel them at random."""

    name = "payments"
    clients = CUSTOMERS + OPERATORS
    responses = RESPONSES
    abandoned_share = 0.4

    def __init__(self) -> None:
        self._orders: list[Order] = []
        self._open: dict[str, Order] = {}  # the orders that operators still attend to
        self._senders: dict[str, set[str]] = defaultdict(set)  # execution IDs by order

    async def client(self, run: Run, number: int) -> None:
        """Act as a customer or as an operator until the run stops."""
        rng = run.rng(self.name, number)
        if number == 0:
            self._set_up_service(run)
        if number < CUSTOMERS:
            await self._place_orders(run, number, rng)
            return
        while not run.stopping.is_set():
            if self._open:
                with contextlib.suppress(ApiFailed, Unknown):
                    await self._attend_to(run, number, rng.choice(list(self._open.values())), rng)
            await run.pause(rng.uniform(0.05, 0.35))

    def _set_up_service(self, run: Run) -> None:
        rng, for_other_workloads = run.rng(self.name, "service"), run.ledger.behave

        def behave(request: Attempt) -> Behaviour:
            if not _is_of_an_order(request.name):
                return for_other_workloads(request)
            self._senders[request.name.partition("/")[0]].add(_sender_of(request.key))
            if run.stopping.is_set():
                return Behaviour()
            return rng.choices(list(self.responses), list(self.responses.values()))[0]

        run.ledger.behave = behave

    async def _place_orders(self, run: Run, number: int, rng: random.Random) -> None:
        for index, policy in enumerate(POLICIES):
            await run.register(f"lab_fulfil_{index}", self._adapt(child_workflow(policy), run, rng), rng)
        count = 0
        while not run.stopping.is_set():
            if len(self._open) < OPEN_ORDERS_MAX:
                count += 1
                key = f"order{number}.{count}"
                body = {"workflow": self._adapt(parent_workflow(run.ledger.url(key), rng), run, rng)}
                execution_id = await run.start(self.name, number, key, body, rng)
                if execution_id is None:
                    return
                is_abandoned = rng.random() < self.abandoned_share
                order = Order(key, execution_id, is_abandoned, rng.randint(1, 2) if is_abandoned else 8)
                self._orders.append(order)
                self._open[key] = order
            await run.pause(rng.uniform(0.3, 1.2))

    def _adapt(self, workflow: dict[str, Any], run: Run, rng: random.Random) -> dict[str, Any]:
        """Return the workflow to use for a generated one. A subclass may change it."""
        return workflow

    async def _attend_to(self, run: Run, number: int, order: Order, rng: random.Random) -> None:
        """Send at most one request. Another operator may act on the same order at the same time."""
        node = rng.choice(run.nodes)
        snapshot = await self._read(run, order, node)
        actions = snapshot.retries() + snapshot.dead_letter_actions("redrive")
        if rng.random() < 0.04:
            actions = snapshot.cancellations() or actions
        order.actions_left -= bool(actions)
        if order.actions_left <= 0 or (snapshot.has_ended and not actions):
            self._open.pop(order.key, None)
        if actions:
            action = rng.choice(actions)
            with run.record.operation(self.name, number, action.name, order.key, action.path, node=node):
                await run.api.call(node, "POST", action.path, action.body)

    async def _read(self, run: Run, order: Order, node: int | None = None) -> Snapshot:
        """Read an order through `node`, or without one through any node that responds."""

        async def get(execution_id: str) -> Any:
            path, query = f"/v1/executions/{execution_id}", {"steps": "1"}
            if node is None:
                return await run.ask("GET", path, query=query)
            return await run.api.call(node, "GET", path, query=query)

        parent = await get(order.execution_id)
        ids = self._senders[order.key].union(_awaited(parent, "child ")) - {order.execution_id}
        return Snapshot(parent, [await get(id) for id in sorted(ids)])

    async def finish(self, run: Run) -> None:
        """Bring every order to an end, and record what the cluster and then the ledger say about it."""
        deadline = asyncio.get_running_loop().time() + WAIT_S
        limit = asyncio.Semaphore(10)

        async def settle(order: Order) -> None:
            async with limit:
                await self._settle(run, order, deadline)

        await asyncio.gather(*map(settle, self._orders))
        for order in self._orders:
            await self._record_end(run, order)
        for request in run.ledger.attempts:
            if _is_of_an_order(request.name):
                key, _, step = request.name.partition("/")
                run.record.write(
                    self.name,
                    "request",
                    key=key,
                    write=_write_name(step, [request.body["page"] - 1] if step == "page" else []),
                    idempotency_key=request.key,
                    applied=request.is_first,
                    moment=round(request.at - run.record.began_monotonic, 4),
                )

    async def _settle(self, run: Run, order: Order, deadline: float) -> None:
        """Purge the dead letters of an abandoned order. Retry and redrive any other order until it completes."""
        while asyncio.get_running_loop().time() < deadline:
            try:
                snapshot = await self._read(run, order)
                actions = snapshot.dead_letter_actions("purge" if order.is_abandoned else "redrive")
                if not order.is_abandoned and snapshot.parent["status"] == "failed":
                    actions += snapshot.retries()[:1]
                if snapshot.has_ended and not actions:
                    return
                for action in actions:
                    await run.ask("POST", action.path, action.body)
            except (ApiFailed, Unknown) as error:
                run.record.write(self.name, "settling_error", key=order.key, error=str(error)[:300])
            await asyncio.sleep(0.5)

    async def _record_end(self, run: Run, order: Order) -> None:
        end: dict[str, Any] = {"key": order.key, "id": order.execution_id, "abandoned": order.is_abandoned}
        try:
            # In this order, a late result that arrives between the two reads is in at least one of them.
            why = await run.ask("GET", f"/v1/executions/{order.execution_id}/why")
            snapshot = await self._read(run, order)
        except (ApiFailed, Unknown) as error:
            run.record.write(self.name, "end", **end, status="unreadable", error=str(error)[:300])
            return
        run.record.write(
            self.name,
            "end",
            **end,
            status=snapshot.parent["status"],
            error=(snapshot.parent.get("error") or {}).get("code"),
            children={child["id"]: child["status"] for child in snapshot.children},
            completed=[
                [_write_name(step["id"], step["path"]), execution["id"]]
                for execution in snapshot.executions
                for step in execution["steps"]
                if step["type"] == "http" and _has_succeeded(step)
            ],
            in_doubt=[
                [_write_name(write["step"], write["path"]), write["key"]]
                for write in why["writes"]
                if write["in_doubt"]
            ],
        )

    @staticmethod
    def check(events: list[Event]) -> list[str]:
        """Compare the ledger with the cluster's API. Any number of writes may stay in doubt."""
        wrong = ended_once(events, allowed=frozenset({"completed", "failed", "cancelled"}))
        effects = _effects(events)
        for key, writes in effects.items():
            wrong += [
                f"{key}: {write} took effect {len(keys)} times, under the keys {', '.join(keys)}"
                for write, keys in writes.items()
                if len(keys) > 1
            ]
        for key, end in ends(events).items():
            if end["status"] in ENDS:
                wrong += [f"{key}: {problem}" for problem in _problems(end, effects.get(key, {}))]
        return wrong

    @staticmethod
    def seen(events: list[Event]) -> dict[str, int]:
        """Count what the run exercised. A run without a completed order or a retry of a child does not pass."""
        done = Counter(event["f"] for event in events if event["type"] == "ok")
        orders = ends(events).values()
        required = {
            "completed orders": sum(end["status"] == "completed" for end in orders),
            "retries of a child": done["retry-child"] + done["retry-child-through-parent"],
        }
        optional = {
            "other retries": done["retry-parent"],
            "redrives": done["redrive"],
            "cancellations": done["cancel"],
            "effects": sum(len(writes) for writes in _effects(events).values()),
            "writes left in doubt": sum(len(end.get("in_doubt", ())) for end in orders),
        }
        return required | {name: count for name, count in optional.items() if count}


def _problems(end: Event, effects: dict[str, list[str]]) -> list[str]:
    """Return the violations of one ended order. `effects` has the applied keys of each logical write."""
    completed, in_doubt = end["completed"], end["in_doubt"]
    problems = [
        f"{write} took effect under {key}, but is neither completed nor listed as in doubt"
        for write, keys in effects.items()
        for key in keys
        if [write, _sender_of(key)] not in completed and [write, key] not in in_doubt
    ]
    expected = WRITES if end["status"] == "completed" else [write for write, _ in completed]
    problems += [f"{write} is completed, but never took effect" for write in expected if write not in effects]
    if end["status"] == "completed":
        problems += [f"the order is completed, but {write} is still in doubt" for write, _ in in_doubt]
    if end["status"] == "failed" and not end["abandoned"]:
        problems.append(f"retries against a healthy service left {end['id']} failed ({end['error']})")
    if len(end["children"]) > 1:
        problems.append(f"the order has several children: {', '.join(end['children'])}")
    problems += [f"child {id} is {status}" for id, status in end["children"].items() if status not in ENDS]
    return problems


def _effects(events: list[Event]) -> dict[str, dict[str, list[str]]]:
    """Return the idempotency keys that the service applied, by order and logical write."""
    found: dict[str, dict[str, list[str]]] = defaultdict(dict)
    for event in events:
        if event["type"] == "request" and event["applied"]:
            found[event["key"]].setdefault(event["write"], []).append(event["idempotency_key"])
    return found


def _has_succeeded(step: dict[str, Any]) -> bool:
    """Return whether the step has completed, or a lost worker has reported its success after it had failed."""
    late = step.get("late_result")
    return bool(step["status"] == "completed" or (late is not None and late["error"] is None))


def _is_of_an_order(name: str) -> bool:
    """Other workloads use the same ledger, and one of them sends requests named `ordered`."""
    return re.match(r"order\d+\.\d+/", name) is not None


def _sender_of(idempotency_key: str) -> str:
    """Return the execution ID with which every idempotency key starts."""
    return idempotency_key.partition(":")[0]


def _write_name(step: str, path: list[int]) -> str:
    return ":".join([step, *(str(int(index)) for index in path)])


def _awaited(execution: dict[str, Any], prefix: str) -> list[str]:
    """Return the IDs of the children or dead letters that the execution's steps wait for."""
    reasons = [step["waits_for"] or "" for step in execution["steps"]]
    return [reason.removeprefix(prefix) for reason in reasons if reason.startswith(prefix)]


def _post(step: str, url: str, body: dict[str, Any], policy: dict[str, Any]) -> dict[str, Any]:
    data = {"method": "POST", "url": f"{url}/{step}", "body": body, "timeout": f"{REQUEST_TIMEOUT_S:g}s"}
    return {"id": step, "type": "http", "data": data, "policy": policy}


def child_workflow(policy: dict[str, Any]) -> dict[str, Any]:
    """Return a workflow that charges and then ships, with `policy` on both steps."""
    nodes = [_post(step, "{{ inputs.url }}", {}, policy) for step in ("charge", "ship")]
    return {"language": 2, "nodes": nodes, "edges": [{"source": "charge", "target": "ship"}]}


def parent_workflow(url: str, rng: random.Random) -> dict[str, Any]:
    """Return an order's workflow with random policies. Its child runs before, after or beside its loop."""
    call = {"workflow_id": f"lab_fulfil_{rng.randrange(len(POLICIES))}", "inputs": {"url": url}}
    loop = {"condition": f"input.body.page < {PAGES}"}  # The ledger's response contains the request's body.
    nodes = [
        {"id": "fulfil", "type": "sub_workflow", "data": call, "policy": rng.choice(POLICIES)},
        {"id": "cursor", "type": "set", "data": {"values": {"body": {"page": 0}}}},
        {"id": "pages", "type": "while_loop", "data": loop, "policy": rng.choice(POLICIES)},
        _post("page", url, {"page": "{{ input.body.page + 1 }}"}, rng.choice(POLICIES)),
    ]
    edges = [
        {"source": "cursor", "target": "pages"},
        {"source": "pages", "sourceHandle": "body", "target": "page"},
    ]
    child_first = {"source": "fulfil", "target": "cursor"}
    loop_first = {"source": "pages", "sourceHandle": "done", "target": "fulfil"}
    edges += rng.choice(([child_first], [loop_first], []))
    return {"language": 2, "nodes": nodes, "edges": edges}
