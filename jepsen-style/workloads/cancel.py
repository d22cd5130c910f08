"""Checks that a cancelled execution starts no more steps, ends once, and cancels its children.

The check needs no timing tolerance, because the ledger records when each payment arrived. A payment that arrives after
the cancel was acknowledged must come from a step that was already running, so the next step must never start.
"""

from __future__ import annotations

from collections import defaultdict
from typing import Any, Final

from lab.api import ApiFailed
from lab.record import Unknown

from workloads.base import ENDS, Event, Run, ended_once, ends

WAIT_S = 60.0
STEPS = 4
CHILD_STEPS = 3
LASTS_S = 0.8  # slightly longer than all steps together
RETRY: Final = {"max_attempts": 6, "initial_interval_s": 0.1, "max_interval_s": 1}


class Cancel:
    """Runs chains of payments with a parallel sub-workflow, which is either cancelled with its parent or abandoned."""

    name = "cancel"
    clients = 3

    def __init__(self) -> None:
        self._accepted: dict[str, str] = {}

    async def client(self, run: Run, number: int) -> None:
        """Start executions in sequence and cancel 80 % of them, some just before or after they end."""
        rng = run.rng(self.name, number)
        await run.register("lab_payments", chain(CHILD_STEPS, "{{ inputs.url }}"), rng)
        count = 0
        while not run.stopping.is_set():
            count += 1
            along = rng.random() < 0.5
            key = f"{'along' if along else 'alone'}{number}.{count}"
            workflow = chain(STEPS, run.ledger.url(f"{key}/own"))
            data = {
                "workflow_id": "lab_payments",
                "inputs": {"url": run.ledger.url(f"{key}/child")},
                "on_cancel": "cancel" if along else "abandon",
            }
            workflow["nodes"].append({"id": "child", "type": "sub_workflow", "data": data})
            accepted = await run.start(self.name, number, key, {"workflow": workflow}, rng)
            if accepted is None:
                return
            self._accepted[key] = accepted
            await run.pause(rng.uniform(0.0, LASTS_S))
            if rng.random() < 0.8:
                await self._cancel(run, number, key, rng.choice(run.nodes))

    async def _cancel(self, run: Run, number: int, key: str, node: int) -> None:
        """Request the cancellation and watch for the execution's end, after which nothing may happen."""
        path = f"/v1/executions/{self._accepted[key]}"
        try:
            with run.record.operation(self.name, number, "cancel", key, node=node) as answer:
                answer["value"] = (await run.api.call(node, "POST", f"{path}/cancel"))["status"]
        except ApiFailed, Unknown:
            pass  # it has already ended, or may have been cancelled anyway
        try:
            found = await run.api.call(node, "GET", path, query={"wait_s": "3"}, timeout_s=8)
        except ApiFailed, Unknown:
            return
        if found["status"] in ENDS:
            run.record.write(self.name, "seen", key=key, value=found["status"])

    async def finish(self, run: Run) -> None:
        """Record the final status of all executions and their children, and their payments in the ledger."""
        await run.note_ends(self.name, self._accepted, WAIT_S)
        keys = {id: key for key, id in self._accepted.items()}
        for child in await run.executions(workflow="lab_payments"):
            found = await run.end_of(child["id"], WAIT_S)
            if found["parent"] in keys:
                run.record.write(
                    self.name, "child", key=keys[found["parent"]], id=found["id"], value=found["status"]
                )
        for attempt in run.ledger.attempts:
            key, _, part = attempt.name.partition("/")
            if key in self._accepted and attempt.is_first:
                moment = round(attempt.at - run.record.began_monotonic, 4)
                run.record.write(self.name, "paid", key=key, part=part, step=attempt.body["n"], moment=moment)

    @staticmethod
    def check(events: list[Event]) -> list[str]:
        """Return the violations. All times come from the harness's clock."""
        wrong = ended_once(events, allowed=frozenset({"completed", "cancelled"}))
        requested = {event["key"] for event in events if event["type"] == "invoke" and event["f"] == "cancel"}
        answered = {
            event["key"]: event for event in events if event["type"] == "ok" and event["f"] == "cancel"
        }
        seen = {event["key"]: event for event in events if event["type"] == "seen"}
        children = {event["key"]: event for event in events if event["type"] == "child"}
        paid: dict[tuple[str, str], dict[int, float]] = defaultdict(dict)
        for event in events:
            if event["type"] == "paid":
                paid[event["key"], event["part"]][event["step"]] = event["moment"]
        for key, end in ends(events).items():
            own, of_child = paid[key, "own"], paid[key, "child"]
            status, child = end["status"], children.get(key)
            if status == "cancelled" and key not in requested:
                wrong.append(f"{key}: cancelled, and nobody asked for it")
            for reported in (seen.get(key), answered.get(key)):
                if (
                    reported
                    and reported["value"] != status
                    and (reported["value"], status) != ("cancelling", "cancelled")
                ):
                    wrong.append(f"{key}: was {reported['value']}, and in the end is {status}")
            if key in seen and any(moment > seen[key]["at"] for moment in own.values()):
                wrong.append(f"{key}: paid after it was {seen[key]['value']}")
            if status == "completed" and len(own) < STEPS:
                wrong.append(f"{key}: completed with the payments {sorted(own)} of {STEPS}")
            if key in answered:
                chains = {"it": own} | ({"its child": of_child} if key.startswith("along") else {})
                wrong += [
                    f"{key}: {who} began a step after the cancel was answered"
                    for who, moments in chains.items()
                    if sum(moment > answered[key]["at"] for moment in moments.values()) > 1
                ]
            if child is not None:
                wrong += _check_child(key, status, child, len(of_child))
        return wrong

    @staticmethod
    def seen(events: list[Event]) -> dict[str, int]:
        statuses = [end["status"] for end in ends(events).values()]
        children = sum(event["type"] == "child" for event in events)
        return {"executions cancelled": statuses.count("cancelled"), "sub-workflows": children}


def _check_child(key: str, status: str, child: Event, paid: int) -> list[str]:
    """Check that a child is cancelled only with its parent, and never if it was to be abandoned."""
    may_be_cancelled = key.startswith("along") and status == "cancelled"
    if child["value"] != "completed" and not (may_be_cancelled and child["value"] == "cancelled"):
        return [f"{key}: is {status}, and {child['id']}, which it started, is {child['value']}"]
    if child["value"] == "completed" and paid < CHILD_STEPS:
        return [f"{key}: {child['id']}, which it started, completed with {paid} payments of {CHILD_STEPS}"]
    return []


def chain(count: int, url: str) -> dict[str, Any]:
    """Return a workflow that makes payments 0, 1, 2, … in sequence to the ledger URL."""
    nodes = [
        {
            "id": f"p{n}",
            "type": "lab_pay",
            "data": {"url": url, "n": n, "before_s": 0.05, "after_s": 0.05},
            "policy": {"retry": RETRY},
        }
        for n in range(count)
    ]
    edges = [{"source": f"p{n}", "target": f"p{n + 1}"} for n in range(count - 1)]
    return {"language": 2, "nodes": nodes, "edges": edges}
