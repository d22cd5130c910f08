"""Checks that timers never fire early, twice, or after their execution was cancelled."""

from __future__ import annotations

from collections import defaultdict

from lab.api import ApiFailed
from lab.record import Unknown

from workloads.base import Event, Run, acknowledged, ended_once, ends

WAIT_S = 60.0
EARLY_S = 0.002  # tolerance, because two clocks are read in sequence


class Timers:
    """Runs a delay followed by an effect that shows when it ended. One execution in five is cancelled."""

    name = "timers"
    clients = 4

    def __init__(self) -> None:
        self._accepted: dict[str, str] = {}

    async def client(self, run: Run, number: int) -> None:
        """Start executions in sequence, without waiting for them to end."""
        rng = run.rng(self.name, number)
        count = 0
        while not run.stopping.is_set():
            count += 1
            key = f"t{number}.{count}"
            delay_s = rng.choice((0.0, 0.01, 0.2, 1.0, 3.0, 8.0))
            nodes = [
                {"id": "wait", "type": "delay", "data": {"duration": delay_s}},
                {
                    "id": "fire",
                    "type": "lab_pay",
                    "data": {"url": run.ledger.url(key), "n": count},
                    "policy": {"retry": {"max_attempts": 6, "initial_interval_s": 0.1, "max_interval_s": 1}},
                },
            ]
            workflow = {"language": 2, "nodes": nodes, "edges": [{"source": "wait", "target": "fire"}]}
            run.record.write(self.name, "begun", key=key, value=delay_s)
            accepted = await run.start(self.name, number, key, {"workflow": workflow}, rng)
            if accepted is None:
                return
            self._accepted[key] = accepted
            await run.pause(rng.uniform(0.0, 0.3))
            if rng.random() < 0.2:
                await self._cancel(run, number, key, rng.choice(run.nodes))

    async def _cancel(self, run: Run, number: int, key: str, node: int) -> None:
        path = f"/v1/executions/{self._accepted[key]}"
        try:
            with run.record.operation(self.name, number, "cancel", key, node=node) as answer:
                answer["value"] = (await run.api.call(node, "POST", f"{path}/cancel"))["status"]
            found = await run.api.call(node, "GET", path, query={"wait_s": "3"}, timeout_s=8)
            run.record.write(self.name, "seen", key=key, value=found["status"])
        except ApiFailed, Unknown:
            pass  # the final status shows whether it was cancelled

    async def finish(self, run: Run) -> None:
        """Record the final statuses, then the time of each effect in the ledger."""
        await run.note_ends(self.name, self._accepted, WAIT_S)
        offset = run.record.began_monotonic
        for attempt in run.ledger.attempts:
            if attempt.name.startswith("t"):
                run.record.write(
                    self.name, "fired", key=attempt.name, moment=attempt.at - offset, first=attempt.is_first
                )

    @staticmethod
    def check(events: list[Event]) -> list[str]:
        """Return the violations. Delays are measured on one clock, from the first try to start the execution."""
        wrong = ended_once(events, allowed=frozenset({"completed", "cancelled"}))
        begun = {event["key"]: event for event in events if event["type"] == "begun"}
        cancel_requested = {
            event["key"] for event in events if event["type"] == "invoke" and event["f"] == "cancel"
        }
        over = {
            event["key"]: event["at"]
            for event in events
            if event["type"] == "seen" and event["value"] == "cancelled"
        }
        fired: dict[str, list[Event]] = defaultdict(list)
        for event in events:
            if event["type"] == "fired":
                fired[event["key"]].append(event)
        found = ends(events)
        for key in acknowledged(events):
            begin, moments = begun[key], [event["moment"] for event in fired[key]]
            if moments and min(moments) < begin["at"] + begin["value"] - EARLY_S:
                early = begin["at"] + begin["value"] - min(moments)
                wrong.append(f"{key}: a timer of {begin['value']} s was {early:.3f} s early")
            if sum(event["first"] for event in fired[key]) > 1:
                wrong.append(f"{key}: fired twice")
            if key in over and any(moment > over[key] for moment in moments):
                wrong.append(f"{key}: fired after it was cancelled")
            if key in found and found[key]["status"] == "completed" and not moments:
                wrong.append(f"{key}: completed, and never fired")
            if key in found and found[key]["status"] == "cancelled" and key not in cancel_requested:
                wrong.append(f"{key}: cancelled, and nobody asked for it")
        return wrong

    @staticmethod
    def seen(events: list[Event]) -> dict[str, int]:
        """Count the fired timers. Lateness is reported but not checked, because it depends on the machine and the
        faults.
        """
        begun = {event["key"]: event["value"] for event in events if event["type"] == "begun"}
        accepted = {
            event["key"]: event["at"] for event in events if event["type"] == "ok" and event["f"] == "start"
        }
        late = sorted(
            max(event["moment"] - accepted[event["key"]] - begun[event["key"]], 0.0)
            for event in events
            if event["type"] == "fired" and event["first"] and event["key"] in accepted
        )
        figures = ""
        if late:
            middle, most = late[len(late) // 2], late[len(late) * 95 // 100]
            figures = (
                f", half within {middle:.2f} s, 95 of 100 within {most:.2f} s, all within {late[-1]:.2f} s"
            )
        return {f"timers fired{figures}": len(late)}
