"""Trips that are booked with sagas under a customer's business key, and loyalty points that are signalled by key.

A trip charges the customer, books a flight in a child workflow, and lets two hotels race. It then waits for the
customer to confirm or withdraw. A loyalty account lets a signal race against a timer, and restarts after each round, so
its signals keep arriving at steps and executions that are being replaced.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import threading
from collections import Counter, defaultdict
from itertools import pairwise
from typing import Any, Final
from urllib.parse import quote

from lab.api import ApiFailed
from lab.record import Unknown

from tests.support.servers.ledger import Attempt, Behaviour
from workloads.base import ENDS, Event, Run, acknowledged

CUSTOMERS: Final = ("ann", "bob", "eve/2")
"""The business keys. One has a slash, which must survive the address `WORKFLOW/KEY`."""
ROLES: Final = ("book", "book", "answer", "operate", "collect", "collect")
HOTELS: Final = ("inn", "motel")
BOOKINGS: Final = ("charge", "flight", *HOTELS)
ORDER: Final = (("charge", "flight"), *((first, hotel) for first in BOOKINGS[:2] for hotel in HOTELS))
"""Pairs of a booking and one that depends on it."""
CONFLICT_RULES: Final = ("reject", "use_existing", "replace", "queue", "queue")
POINTS_PER_ACCOUNT: Final = 50
STOP: Final = -1
WAIT_S: Final = 120.0
RESPONSES: Final = {  # The values are weights.
    Behaviour(): 50,
    Behaviour(delay_s=0.3): 35,
    Behaviour(status=402): 4,
    Behaviour(status=502): 3,
    Behaviour(status=504, applies_despite_error=True): 8,
}


class Agency:
    """The service that takes the bookings. It is unreliable until the faults are over."""

    def __init__(self, run: Run) -> None:
        self._run, self._rng, self._for_other_workloads = run, run.rng("trips", "service"), run.ledger.behave
        self._lock = threading.Lock()  # The ledger calls `behave` in its own thread.
        self._applied: set[str] = set()
        self._closed: set[str] = set()

    def behave(self, request: Attempt) -> Behaviour:
        """Choose the response to a request."""
        if not request.name.startswith("trips/"):
            return self._for_other_workloads(request)
        with self._lock:
            if request.key in self._closed:
                return Behaviour(status=410)
            chosen = self._rng.choices(list(RESPONSES), list(RESPONSES.values()))[0]
            behaviour = Behaviour() if self._run.stopping.is_set() else chosen
            if behaviour.status == 200 or behaviour.applies_despite_error:
                self._applied.add(request.key)
            return behaviour

    def close(self, key: str) -> bool:
        """Return whether a request with this idempotency key took effect, and refuse any that is still in transit."""
        with self._lock:
            self._closed.add(key)
            return key in self._applied


class Trips:
    """Clients book, confirm, withdraw and cancel trips, resolve in-doubt writes, and send loyalty points."""

    name = "trips"
    clients = len(ROLES)

    def __init__(self) -> None:
        self._agency: Agency | None = None
        self._accounts: list[str] = []

    async def client(self, run: Run, number: int) -> None:
        """Act in one of the `ROLES` until the run stops."""
        rng, role = run.rng(self.name, number), ROLES[number]
        if self._agency is None:
            self._agency = Agency(run)
            run.ledger.behave = self._agency.behave
        if role == "book":
            await self._book(run, number, rng)
        elif role == "collect":
            await self._collect_points(run, number, rng)
        while not run.stopping.is_set():
            with contextlib.suppress(ApiFailed, Unknown):
                act = self._answer if role == "answer" else self._unblock
                await act(run, number, rng.choice(CUSTOMERS), rng)
            await run.pause(rng.uniform(0.1, 0.5))

    async def _book(self, run: Run, number: int, rng: random.Random) -> None:
        await run.register("lab_flight", flight_workflow(run.ledger.url("trips")), rng)
        await run.register("lab_trip", trip_workflow(run.ledger.url("trips")), rng)
        count = 0
        while not run.stopping.is_set():
            count += 1
            key = f"trip{number}.{count}"
            inputs = {"trip": key, "customer": rng.choice(CUSTOMERS)}
            body = {"workflow_id": "lab_trip", "inputs": inputs, "on_conflict": rng.choice(CONFLICT_RULES)}
            await run.start(self.name, number, key, body, rng)
            await run.pause(rng.uniform(0.5, 2.0))

    async def _answer(self, run: Run, number: int, customer: str, rng: random.Random) -> None:
        action = rng.choices(["confirm", "withdraw", "cancel"], [16, 3, 1])[0]
        path = _address("lab_trip", customer) + ("/cancel" if action == "cancel" else f"/signals/{action}")
        node = rng.choice(run.nodes)
        with run.record.operation(self.name, number, action, customer, node=node) as answer:
            answer["value"] = (await run.api.call(node, "POST", path, {}))["id"]

    async def _unblock(self, run: Run, number: int, customer: str, rng: random.Random) -> None:
        """Resolve the in-doubt writes of the key's holder and its child, and redrive their dead letters."""
        assert self._agency is not None
        node, path = rng.choice(run.nodes), _address("lab_trip", customer)
        while path:
            execution = await run.api.call(node, "GET", path)
            id, cleanup = execution["id"], execution.get("cleanup") or {}
            for write in cleanup.get("in_doubt", ()):
                step = write["step"]
                body = {"took_effect": self._agency.close(f"{id}:{step}")}
                with run.record.operation(self.name, number, "resolve", id, [step, body], node=node):
                    await run.api.call(node, "POST", f"/v1/executions/{id}/steps/{step}/resolve", body)
            for failure in cleanup.get("failures", ()):
                if failure["dead_letter"]:
                    redrive = f"/v1/dead-letters/{failure['dead_letter']}/redrive"
                    await run.api.call(node, "POST", redrive, {"resend_unknown": True})
            child = (cleanup.get("running") or {}).get("child")
            path = child and f"/v1/executions/{child}"

    async def _collect_points(self, run: Run, number: int, rng: random.Random) -> None:
        """Open one account after another, so that the inputs of a long run stay small."""
        await run.register("lab_points", points_workflow(), rng)
        while not run.stopping.is_set():
            account = f"account{number}.{len(self._accounts)}"
            body = {"workflow_id": "lab_points", "business_key": account}
            if await run.start(self.name, number, account, body, rng) is not None:
                self._accounts.append(account)
                await self._send_points(run, number, account, rng)

    async def _send_points(self, run: Run, number: int, account: str, rng: random.Random) -> None:
        """Send the numbers 0, 1, 2, … and then `STOP`. Each number is repeated until it is acknowledged."""
        path, position = f"{_address('lab_points', account)}/signals/points", 0
        while position < POINTS_PER_ACCOUNT and not run.stopping.is_set():
            node = rng.choice(run.nodes)
            with contextlib.suppress(ApiFailed, Unknown):
                with run.record.operation(self.name, number, "points", account, position, node=node):
                    await run.api.call(node, "POST", path, {"payload": position, "key": str(position)})
                position += 1
            await run.pause(rng.uniform(0.0, 0.8))
        if position == POINTS_PER_ACCOUNT:
            with contextlib.suppress(ApiFailed, Unknown):  # `finish` repeats it.
                await run.api.call(rng.choice(run.nodes), "POST", path, {"payload": STOP, "key": "stop"})

    async def finish(self, run: Run) -> None:
        """Let every trip and account end, and record what the cluster and then the ledger say about them."""
        deadline, rng = asyncio.get_running_loop().time() + WAIT_S, run.rng(self.name, "finish")
        for account in self._accounts:
            await self._close_account(run, account, deadline)
        while True:
            trips = await run.executions(workflow="lab_trip")
            if all(trip["status"] in ENDS for trip in trips) or asyncio.get_running_loop().time() > deadline:
                break
            for customer in CUSTOMERS:
                for act in (self._unblock, self._answer):
                    with contextlib.suppress(ApiFailed, Unknown):
                        await act(run, 0, customer, rng)
            await asyncio.sleep(0.5)
        for trip in trips:
            history = (await run.ask("GET", f"/v1/executions/{trip['id']}/history"))["events"]
            signals = [event["detail"]["name"] for event in history if event["type"] == "signal_received"]
            end = {"key": trip["tags"]["key"], "id": trip["id"], "status": trip["status"], "signals": signals}
            run.record.write(self.name, "end", **end)
        for request in run.ledger.attempts:
            if request.name.startswith("trips/") and request.is_first:
                step = request.name.removeprefix("trips/")
                run.record.write(self.name, "effect", step=step, **request.body)

    async def _close_account(self, run: Run, account: str, deadline: float) -> None:
        path = _address("lab_points", account)
        while True:
            with contextlib.suppress(ApiFailed, Unknown):
                await run.ask("POST", f"{path}/signals/points", {"payload": STOP, "key": "stop"})
            found = await run.ask("GET", path)
            has_ended = found["status"] in ENDS and not found.get("restarted_as")
            if has_ended or asyncio.get_running_loop().time() > deadline:
                break
            await asyncio.sleep(0.5)
        run.record.write(
            self.name, "account", key=account, status=found["status"], points=found.get("final_output")
        )

    @staticmethod
    def check(events: list[Event]) -> list[str]:
        """Check that no money is lost, no key has two holders, and no acknowledged signal is lost."""
        trips = _of_type(events, "end")
        effects: dict[str, list[str]] = defaultdict(list)
        for effect in _of_type(events, "effect"):
            effects[effect["trip"]].append(effect["step"])
        wrong = [f"{key}: it took effect, but has no execution" for key in effects.keys() - _keys(trips)]
        wrong += [f"{key}: it has {count} executions" for key, count in _keys(trips).items() if count > 1]
        known = {trip["id"] for trip in trips}
        for key, ids in acknowledged(events).items():
            if key.startswith("trip") and not ids <= known:
                wrong.append(f"{key}: it was accepted as {min(ids - known)}, which does not exist")
        for trip in trips:
            problems = _money_problems(trip["status"], effects.get(trip["key"], []))
            wrong += [f"{trip['key']}: {problem}" for problem in problems]
        return wrong + _shared_keys(events) + _lost_answers(events) + _lost_points(events)

    @staticmethod
    def seen(events: list[Event]) -> dict[str, int]:
        """Count what the run exercised. It must have completed a trip, refunded one, and delivered points."""
        steps = Counter(effect["step"] for effect in _of_type(events, "effect"))
        done = Counter(event["f"] for event in _of_type(events, "ok"))
        statuses = Counter(trip["status"] for trip in _of_type(events, "end"))
        required = {
            "completed trips": statuses["completed"],
            "refunds": steps["undo_charge"],
            "signals to accounts": done["points"],
        }
        optional = {
            "failed trips": statuses["failed"],
            "cancelled trips": statuses["cancelled"],
            "cancelled hotels": sum(steps[f"undo_{hotel}"] for hotel in HOTELS),
            "resolved writes": done["resolve"],
            "signals to trips": done["confirm"] + done["withdraw"],
        }
        return required | {name: count for name, count in optional.items() if count}


def _money_problems(status: str, steps: list[str]) -> list[str]:
    """Return the violations of one trip. `steps` are the steps that took effect, in order."""
    if status not in ("completed", "failed", "cancelled"):
        return [f"it is {status}"]
    problems = [f"{step} took effect {count} times" for step, count in Counter(steps).items() if count > 1]
    undone = [booking for booking in BOOKINGS if f"undo_{booking}" in steps]
    problems += [f"{booking} was undone, but never booked" for booking in undone if booking not in steps]
    left = [booking for booking in BOOKINGS if booking in steps and booking not in undone]
    if left not in ([["charge", "flight", hotel] for hotel in HOTELS] if status == "completed" else [[]]):
        problems.append(f"it is {status} with the bookings {left}")
    problems += [
        f"{first} was undone before {second}"
        for first, second in ORDER
        if first in undone
        and second in undone
        and steps.index(f"undo_{first}") < steps.index(f"undo_{second}")
    ]
    if steps and steps[-1] != "close":
        problems.append("its finally step was not the last to take effect")
    return problems


def _shared_keys(events: list[Event]) -> list[str]:
    """A trip holds its key until its finally step has ended, so the effects of a customer's trips never alternate."""
    trips: dict[str, list[str]] = defaultdict(list)
    for effect in _of_type(events, "effect"):
        trips[effect["customer"]].append(effect["trip"])
    wrong = []
    for customer, sequence in trips.items():
        last = {trip: position for position, trip in enumerate(sequence)}
        overlaps = {
            min((first, second), (second, first))
            for position, (first, second) in enumerate(pairwise(sequence))
            if first != second and last[first] > position
        }
        wrong += [f"{first} and {second} both held the key {customer}" for first, second in sorted(overlaps)]
    return wrong


def _lost_answers(events: list[Event]) -> list[str]:
    """An answer may lose the race, but it must be in the history of the trip that acknowledged it."""
    sent = Counter(
        (event["value"], event["f"])
        for event in _of_type(events, "ok")
        if event["f"] in ("confirm", "withdraw")
    )
    stored = Counter((trip["id"], name) for trip in _of_type(events, "end") for name in trip["signals"])
    return [f"{id} has lost an acknowledged signal {name}" for id, name in sent - stored]


def _lost_points(events: list[Event]) -> list[str]:
    wrong = []
    sent = Counter(event["key"] for event in _of_type(events, "ok") if event["f"] == "points")
    accounts = {account["key"]: account for account in _of_type(events, "account")}
    for key in sorted(sent.keys() | accounts.keys()):
        account = accounts.get(key, {"status": "missing"})
        expected = list(range(sent[key]))
        if account["status"] != "completed":
            wrong.append(f"{key}: it is {account['status']}")
        elif account["points"] not in (expected, [*expected, sent[key]]):  # The last outcome may be unknown.
            wrong.append(f"{key}: {sent[key]} signals were acknowledged, but it received {account['points']}")
    return wrong


def _of_type(events: list[Event], type: str) -> list[Event]:
    return [event for event in events if event["type"] == type]


def _keys(trips: list[Event]) -> Counter[str]:
    return Counter(trip["key"] for trip in trips)


def _address(workflow: str, key: str) -> str:
    return f"/v1/executions/{quote(f'{workflow}/{key}', safe='')}"


def _post(step: str, url: str, policy: dict[str, Any]) -> dict[str, Any]:
    body = {"trip": "{{ inputs.trip }}", "customer": "{{ inputs.customer }}"}
    data = {"method": "POST", "url": f"{url}/{step}", "body": body, "timeout": "2s"}
    return {"id": step, "type": "http", "data": data, "policy": policy}


def _retry(attempts: int) -> dict[str, Any]:
    return {"retry": {"max_attempts": attempts, "initial_interval_s": 0.1}}


def _booking(step: str, url: str, *, attempts: int = 2) -> list[dict[str, Any]]:
    return [
        _post(step, url, _retry(attempts) | {"undo": f"undo_{step}"}),
        _post(f"undo_{step}", url, _retry(3)),
    ]


def _edges(*paths: str) -> list[dict[str, Any]]:
    """Return the edges of paths such as `a b:true c`, in which a port follows the colon."""
    edges = []
    for source, target in (pair for path in paths for pair in pairwise(path.split())):
        id, _, port = source.partition(":")
        edges.append({"source": id, "target": target.partition(":")[0], "sourceHandle": port or None})
    return edges


def flight_workflow(url: str) -> dict[str, Any]:
    """Return the child workflow. It has one attempt, so that its write is often in doubt."""
    return {"language": 2, "nodes": _booking("flight", url, attempts=1), "edges": []}


def trip_workflow(url: str) -> dict[str, Any]:
    """Return the saga. It fails if the customer withdraws, or has not confirmed by the deadline."""
    inputs = {"trip": "{{ inputs.trip }}", "customer": "{{ inputs.customer }}"}
    nodes = [
        *(node for step in ("charge", *HOTELS) for node in _booking(step, url)),
        {"id": "fly", "type": "sub_workflow", "data": {"workflow_id": "lab_flight", "inputs": inputs}},
        {"id": "hotel", "type": "race"},
        *({"id": name, "type": "wait_signal", "data": {"name": name}} for name in ("confirm", "withdraw")),
        {"id": "answer", "type": "race"},
        {"id": "withdrawn", "type": "fail", "data": {"message": "the customer has withdrawn"}},
        _post("close", url, _retry(3)),
    ]
    edges = _edges(
        "charge fly inn hotel confirm answer", "fly motel hotel withdraw answer", "withdraw withdrawn"
    )
    policy = {"key": "inputs.customer", "deadline": "15s", "finally": "close"}
    return {"language": 2, "policy": policy, "nodes": nodes, "edges": edges}


def points_workflow() -> dict[str, Any]:
    """Return the account. Its result lists the payloads of its signals, up to `STOP`."""
    received = "input.winner == 'points' ? [input.value.payload] : []"
    nodes = [
        {"id": "points", "type": "wait_signal", "data": {"name": "points"}},
        {"id": "tick", "type": "delay", "data": {"duration": "400ms"}},
        {"id": "first", "type": "race"},
        {"id": "new", "type": "expression", "data": {"expression": received}},
        {"id": "is_last", "type": "condition", "data": {"condition": f"node.new == [{STOP}]"}},
        {"id": "total", "type": "expression", "data": {"expression": "inputs.points"}},
        {"id": "again", "type": "restart", "data": {"inputs": {"points": "{{ inputs.points + node.new }}"}}},
    ]
    edges = _edges("points first new is_last:true total", "tick first", "is_last:false again")
    return {
        "language": 2,
        "inputs": {"points": {"type": "array", "default": []}},
        "nodes": nodes,
        "edges": edges,
    }
