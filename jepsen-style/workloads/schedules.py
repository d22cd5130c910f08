"""Checks that each scheduled time is decided once, and that each started one has exactly one execution.

This must hold across leader changes and clock skew. A schedule fires at most once a minute, so there are two schedules
for each second of the minute. One lists explicit times with seconds, so that something is due right away. The other
fires every minute with `spread`. Each version of a list uses a different second, so a scheduled time identifies its
version.

due_times.py computes the expected times from the harness's clock.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import secrets
import time
from collections import Counter, defaultdict
from collections.abc import Iterator
from typing import Any, Final

from lab.api import ApiFailed
from lab.faults.disks import JUMP_S_MAX
from lab.record import Unknown

from node.features.triggers.planner import ALREADY_DECIDED
from workloads.base import Event, Run
from workloads.due_times import (
    COUNT_S,
    NEVER,
    Lifetime,
    clock_bounds,
    lifetimes,
    moment_of,
    name_of,
    second_of,
    text_of,
    times_of,
)

WAIT_S: Final = 60.0
LIST_S: Final = JUMP_S_MAX + 3600.0
"""The horizon of a list's times. No skewed clock reaches its end, where the list would be rejected."""
PATIENCE_S: Final = 15.0
"""A request timeout that outlasts a node's wait for a leader, so that the node can report the outcome."""
EARLY_S: Final = 0.05
"""The tolerance for early runs. Two clocks are read in sequence, and the time service adjusts one of them."""
WORKFLOW: Final = "lab_due"
ACTS: Final = ("put", "pause", "resume", "resume", "run", "delete")


class Schedules:
    """Maintains 120 schedules. Each client changes, pauses, runs, and deletes a quarter of them."""

    name = "schedules"
    clients = 4

    def __init__(self) -> None:
        self._versions: dict[str, int] = {}  # the last version sent for each schedule
        self._there: set[str] = set()

    async def client(self, run: Run, number: int) -> None:
        """Change schedules. The first client also monitors the number of voters."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._change(run, number))
            for node in run.nodes if number == 0 else ():
                tasks.create_task(self._count_voters(run, node))

    async def _count_voters(self, run: Run, node: int) -> None:
        """Record a reduced voter count. Two voters that cannot become three shrink to one, whose clock then
        decides.
        """
        while not run.stopping.is_set():
            with contextlib.suppress(ApiFailed, Unknown):
                log = (await run.api.call(node, "GET", "/v1/status", timeout_s=COUNT_S)).get("raft") or {}
                if log.get("role") == "leader" and len(log["voters"]) < run.voters:
                    run.record.write(self.name, "voters", key=node, value=len(log["voters"]))
            await run.pause(COUNT_S / 4)

    async def _change(self, run: Run, number: int) -> None:
        """Change this client's own schedules. After an unknown outcome, abandon that schedule and create another."""
        rng = run.rng(self.name, number)
        await run.register(WORKFLOW, workflow(), rng)
        places = [(kind, second) for second in range(number, 60, self.clients) for kind in ("list", "each")]
        names = {place: name_of(*place, 0) for place in places}
        new = [*places]
        while not run.stopping.is_set():
            place, act = new.pop() if new else rng.choice(places), rng.choice(ACTS)
            name = names[place]
            try:
                if name not in self._there or act == "put":
                    await self._put(run, number, name, rng)
                elif act == "run":
                    await self._run(run, number, name, rng)
                elif act != "delete":
                    reason = {"reason": secrets.token_hex(4)}  # or two pauses would share one log line
                    await self._until_known(run, number, act, name, rng, "POST", f"/{act}", reason)
                elif name.startswith("list"):
                    self._there.discard(name)
                    await self._until_known(run, number, act, name, rng, "DELETE")
            except Unknown:
                names[place] = name_of(*place, int(name.rpartition(".")[2]) + 1)
            if not new:
                await run.pause(rng.uniform(0.1, 1.0))

    async def _put(self, run: Run, number: int, name: str, rng: random.Random) -> None:
        """Write the next version of the schedule. Raises `Unknown`."""
        version = self._versions[name] = self._versions.get(name, 0) + 1
        self._there.add(name)
        body: dict[str, Any] = {
            "workflow": WORKFLOW,
            "inputs": {"url": run.ledger.url("due"), "time": "{{ schedule.time }}", "version": version},
        }
        if name.startswith("list"):
            now = time.time()
            body["when"] = {"at": list(map(text_of, times_of(name, version, now, now + LIST_S)))}
        else:
            body |= {"when": {"cron": "* * * * *"}, "spread": "1m"}
        await self._until_known(run, number, "put", name, rng, "PUT", "", body, value=version)

    async def _run(self, run: Run, number: int, name: str, rng: random.Random) -> None:
        """Start a manual run with an idempotency key. It is rejected while another run is in progress."""
        body = {"key": secrets.token_hex(8)}
        while True:
            try:
                await self._until_known(
                    run, number, "run", name, rng, "POST", "/run", body, value=body["key"]
                )
                return
            except Unknown:
                await asyncio.sleep(rng.uniform(0.02, 0.3))

    async def _until_known(
        self,
        run: Run,
        number: int,
        act: str,
        name: str,
        rng: random.Random,
        method: str,
        path: str = "",
        body: Any = None,
        value: Any = None,
    ) -> None:
        """Retry the request while it certainly had no effect, even after the run stops. Raises `Unknown`."""
        while True:
            node = rng.choice(run.nodes)
            try:
                with run.record.operation(self.name, number, act, name, value, node=node) as answer:
                    found = await run.api.call(
                        node, method, f"/v1/schedules/{name}{path}", body, timeout_s=PATIENCE_S
                    )
                    if act == "run":
                        answer["id"] = found["id"]
                    return
            except ApiFailed as error:
                if error.status == 409 and act == "run":
                    return
                if error.status not in (0, 409, 429, 503):
                    run.record.write(self.name, "refused", key=name, value=act, error=str(error))
                    return
            await asyncio.sleep(rng.uniform(0.02, 0.3))

    async def finish(self, run: Run) -> None:
        """Wait for everything due to be decided, then pause all schedules so that the final reads are consistent."""
        run.record.write(self.name, "wall", value=time.time() - run.record.now())
        for host, shim in run.shims.items():
            for moment, offset_s, drift in shim.clocks:
                at = moment - run.record.began_monotonic
                if host <= run.voters:
                    run.record.write(self.name, "clock", key=host, value=[at, offset_s, drift])
        semaphore = asyncio.Semaphore(20)
        await asyncio.gather(*(self._look(run, name, semaphore) for name in self._versions))
        found = await run.executions(workflow=WORKFLOW)
        await asyncio.gather(*(self._note_end(run, each["id"], semaphore) for each in found))
        for attempt in run.ledger.attempts:
            if attempt.name.startswith("due/") and attempt.is_first:
                at = attempt.at - run.record.began_monotonic
                run.record.write(self.name, "paid", id=attempt.name.removeprefix("due/"), moment=at)
        for name in self._versions:
            with contextlib.suppress(ApiFailed):  # the request was sent twice
                await run.ask("DELETE", f"/v1/schedules/{name}")

    async def _look(self, run: Run, name: str, gate: asyncio.Semaphore) -> None:
        """Pause the schedule and record its log. A deleted schedule is recreated first, which continues its
        old log.
        """
        path, rng = f"/v1/schedules/{name}", run.rng(self.name, name)
        async with gate:
            while not await self._is_there(run, path):
                with contextlib.suppress(Unknown):
                    await self._put(run, self.clients, name, rng)
            until = run.record.now() + WAIT_S
            while True:
                read_at, now = run.record.now(), time.time()
                coming = (await run.ask("GET", path))["next"]
                starts = moment_of(coming[0].get("starts_at", coming[0]["time"])) if coming else NEVER
                if starts > now or read_at > until:
                    break
                await asyncio.sleep(0.2)
            late = "" if starts > now else f"what was due at {coming[0]['time']} is not decided"
            run.record.write(self.name, "looked", key=name, value=read_at, error=late)
            if not coming:
                run.record.write(self.name, "used_up", key=name)
            await run.ask("POST", f"{path}/pause", {"reason": "the end"})
            lines: list[Any] = []
            cursor: str | None = ""
            while cursor is not None:
                query = {"limit": "500"} | ({"cursor": cursor} if cursor else {})
                page = await run.ask("GET", f"{path}/log", query=query)
                lines += page["items"]
                cursor = page["cursor"]
            run.record.write(self.name, "log", key=name, value=lines)

    async def _is_there(self, run: Run, path: str) -> bool:
        try:
            await run.ask("GET", path)
        except ApiFailed as error:
            if error.status != 404:
                raise
            return False
        return True

    async def _note_end(self, run: Run, id: str, gate: asyncio.Semaphore) -> None:
        async with gate:
            end = await run.end_of(id, WAIT_S)
        started_by, output = end.get("started_by"), end.get("final_output")
        run.record.write(self.name, "end", id=id, status=end["status"], by=started_by, value=output)

    @staticmethod
    def check(events: list[Event]) -> list[str]:
        """Compare each schedule's log with the expected times, then the executions and payments with the logs."""
        wrong = [f"{e['key']}: {e['value']}: {e['error']}" for e in events if e["type"] == "refused"]
        wrong += [f"{e['key']}: {e['error']}" for e in events if e["type"] == "looked" and e["error"]]
        wrong += [f"{e['key']}: nothing is due any more" for e in events if e["type"] == "used_up"]
        found = lifetimes(events)
        logs = {event["key"]: event["value"] for event in events if event["type"] == "log"}
        for name, log in logs.items():
            wrong += _decided_once(name, found[name], [line for line in log if "by" not in line])
        wrong += _check_manual_runs(events, logs)
        return wrong + _one_execution_each(events, logs)

    @staticmethod
    def seen(events: list[Event]) -> dict[str, int]:
        """Count the decisions. As for timers, lateness is reported but not checked."""
        counts: Counter[str] = Counter()
        for event in events:
            for line in event["value"] if event["type"] == "log" else ():
                counts["run by hand" if "by" in line else line["what"]] += line.get("count", 1)
        started = counts.pop("started", 0)
        others = "".join(f", {count} {what}" for what, count in sorted(counts.items()))
        late = sorted(_start_delays(events))
        if late:
            others += f"; half ran within {late[len(late) // 2]:.2f} s, all within {late[-1]:.2f} s"
        return {f"due times started{others}": started}


def workflow() -> dict[str, Any]:
    """Return a workflow that pays under its execution id and returns its scheduled time."""
    retry = {"max_attempts": 20, "initial_interval_s": 0.1, "max_interval_s": 1}
    pay = {"url": "{{ inputs.url }}/{{ execution.id }}", "n": 0}
    nodes = [
        {"id": "pay", "type": "lab_pay", "data": pay, "policy": {"retry": retry}},
        {"id": "time", "type": "expression", "data": {"expression": "inputs.time"}},
    ]
    return {"language": 2, "nodes": nodes, "edges": [{"source": "pay", "target": "time"}]}


def _decided_once(name: str, found: list[Lifetime], log: list[dict[str, Any]]) -> list[str]:
    """Check that each scheduled time is covered by exactly one log line. A line can cover several times."""
    wrong = []
    may = [life.may(name) for life in found]
    must = {due for life in found for due in life.must(name)}
    decided: Counter[float] = Counter()
    for line in log:
        first, last = moment_of(line["time"]), moment_of(line.get("until", line["time"]))
        is_of_one_version = line.get("reason", "").startswith(ALREADY_DECIDED)
        versions = [dues for dues in may if last in dues][-1:] if is_of_one_version else may
        among, count = _covered_times(versions, first, last), line.get("count", 1)
        if not sum(due in must for due in among) <= count <= len(among):
            description = f"{line['what']} for {line['time']} to {line.get('until', line['time'])}"
            wrong.append(f"{name}: {count} due times are {description}, where {len(among)} were due")
        decided.update(among)
    for due, count in sorted(decided.items()):
        if count > 1:
            wrong.append(f"{name}: what was due at {text_of(due)} was decided {count} times")
    missing = sorted(must - decided.keys())
    return wrong + [f"{name}: what was due at {text_of(due)} was never decided" for due in missing]


def _covered_times(may: list[list[int]], first: float, last: float) -> list[int]:
    """Return the scheduled times that a log line covers, given the times of each version.

    A clock that ran ahead may have decided future times of one version, but not those of later versions.
    """
    ends = [number for number, dues in enumerate(may) if last in dues]
    versions = may[: ends[-1] + 1] if ends else may
    return [due for dues in versions for due in dues if first <= due <= last]


def _start_delays(events: list[Event]) -> Iterator[float]:
    """Yield the delay from each run's scheduled start to its payment."""
    began = clock_bounds(events).began
    paid = {event["id"]: began + event["moment"] for event in events if event["type"] == "paid"}
    for event in events:
        for line in event["value"] if event["type"] == "log" else ():
            if "by" not in line and line.get("execution_id") in paid:
                yield max(paid[line["execution_id"]] - _starts(event["key"], line), 0.0)


def _starts(name: str, line: dict[str, Any]) -> float:
    """Return the planned start for a log line, including the spread."""
    return moment_of(line["time"]) + (0 if name.startswith("list") else second_of(name))


def _check_manual_runs(events: list[Event], logs: dict[str, Any]) -> list[str]:
    """Check that every accepted manual run is in the log, and that there are no more runs than requests."""
    wrong = []
    requested: dict[str, set[str]] = defaultdict(set)
    accepted: dict[str, set[str]] = defaultdict(set)
    for event in events:
        if event["type"] == "invoke" and event["f"] == "run":
            requested[event["key"]].add(event["value"])
        elif event["type"] == "ok" and event["f"] == "run":
            accepted[event["key"]].add(event["id"])
    for name, log in logs.items():
        ids = [line["execution_id"] for line in log if "by" in line]
        if len(ids) > len(requested[name]):
            wrong.append(f"{name}: {len(requested[name])} runs were asked for, and {len(ids)} are in its log")
        wrong += [f"{name}: its log lacks {id}, which was asked for" for id in accepted[name] - set(ids)]
    return wrong


def _one_execution_each(events: list[Event], logs: dict[str, Any]) -> list[str]:
    """Check that each started run has exactly one execution, for the right time, which paid and was not early."""
    wrong = []
    ends = {event["id"]: event for event in events if event["type"] == "end"}
    paid: dict[str, list[float]] = defaultdict(list)
    for event in events:
        if event["type"] == "paid":
            paid[event["id"]].append(event["moment"])
    clocks = clock_bounds(events)
    lines = [(name, line) for name, log in logs.items() for line in log if line["what"] == "started"]
    for id, count in Counter(line["execution_id"] for _, line in lines).items():
        if count > 1:
            wrong.append(f"{id} stands for {count} due times")
    for name, line in lines:
        id, due = line["execution_id"], f"{name}, due at {line['time']}"
        end = ends.pop(id, None)
        if end is None:
            wrong.append(f"{due}: there is no execution {id}")
            continue
        by = end["by"] or {"name": None, "time": text_of(0)}
        if (by["name"], int(moment_of(by["time"]))) != (name, moment_of(line["time"])):
            wrong.append(f"{due}: {id} says that it was started by {by}")
        if end["status"] == "cancelled" and not paid[id] and _was_deleted(events, name, line, clocks.began):
            continue
        if (end["status"], end["value"]) != ("completed", line["time"]):
            wrong.append(f"{due}: {id} is {end['status']} with {end['value']}")
        elif len(paid[id]) != 1:
            wrong.append(f"{due}: {id} has paid {len(paid[id])} times")
        elif "by" not in line:
            early_s = _starts(name, line) - clocks.latest(paid[id][0], paid[id][0])
            if early_s > EARLY_S:
                wrong.append(f"{due}: {id} ran {early_s:.3f} s early")
    return wrong + [f"{id}, started by {end['by']}, is in no log" for id, end in ends.items()]


def _was_deleted(events: list[Event], name: str, line: dict[str, Any], began: float) -> bool:
    """Return whether the schedule was being deleted when the run ended.

    A run that starts in the same log entry as the deletion never executes.
    """
    ended = moment_of(line["ended_at"]) - began
    deletes = [e["at"] for e in events if e.get("f") == "delete" and e["key"] == name]
    return any(
        first - 1.0 <= ended <= last + 1.0 for first, last in zip(deletes[::2], deletes[1::2], strict=False)
    )
