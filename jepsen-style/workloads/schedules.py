"""Schedules: each due time is decided once, and each that has started is one execution, whoever leads and whatever
clocks show.

A schedule is due once a minute at most, so there are two for each second. One lists its times, with seconds, so that
something is due from the beginning; the other is due each minute, with `spread`. Each time that a list is written it
has another second, so that a due time tells which version it is of.

What is due when is worked out here (due_times.py), from the clock of the test's host.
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
"""So far ahead a list has a due time in each minute. No wrong clock reaches its end, where it would be refused."""
PATIENCE_S: Final = 15.0
"""Longer than nodes wait for a leader: they say whether it is done."""
EARLY_S: Final = 0.05
"""Two clocks of one machine are read one after the other, and one of them is set right by its time service."""
WORKFLOW: Final = "lab_due"
ACTS: Final = ("put", "pause", "resume", "resume", "run", "delete")


class Schedules:
    """A hundred and twenty at a time; each client changes, pauses, runs and deletes a quarter of them."""

    name = "schedules"
    clients = 4

    def __init__(self) -> None:
        self._versions: dict[str, int] = {}  # the last one that was sent
        self._there: set[str] = set()

    async def client(self, run: Run, number: int) -> None:
        """Beside the first one the voters are counted."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._change(run, number))
            for node in run.nodes if number == 0 else ():
                tasks.create_task(self._count_voters(run, node))

    async def _count_voters(self, run: Run, node: int) -> None:
        """Two that cannot become three are made one, and then dates go by one clock."""
        while not run.stopping.is_set():
            with contextlib.suppress(ApiFailed, Unknown):
                log = (await run.api.call(node, "GET", "/v1/status", timeout_s=COUNT_S)).get("raft") or {}
                if log.get("role") == "leader" and len(log["voters"]) < run.voters:
                    run.record.write(self.name, "voters", key=node, value=len(log["voters"]))
            await run.pause(COUNT_S / 4)

    async def _change(self, run: Run, number: int) -> None:
        """Nobody else touches its schedules. Of one that may have changed or not it keeps away, and makes another."""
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
                    reason = {"reason": secrets.token_hex(4)}  # else due times of two pauses are one line
                    await self._until_known(run, number, act, name, rng, "POST", f"/{act}", reason)
                elif name.startswith("list"):
                    self._there.discard(name)
                    await self._until_known(run, number, act, name, rng, "DELETE")
            except Unknown:
                names[place] = name_of(*place, int(name.rpartition(".")[2]) + 1)
            if not new:
                await run.pause(rng.uniform(0.1, 1.0))

    async def _put(self, run: Run, number: int, name: str, rng: random.Random) -> None:
        """The next version of it. Raises Unknown."""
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
        """By hand, under a key. It is refused while another run is under way."""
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
        """Again while it certainly had no effect, also when the run stops meanwhile. Raises Unknown."""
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
        """What was due is decided by now. Then all are paused, so that what is read of them belongs together."""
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
            with contextlib.suppress(ApiFailed):  # it was asked twice
                await run.ask("DELETE", f"/v1/schedules/{name}")

    async def _look(self, run: Run, name: str, gate: asyncio.Semaphore) -> None:
        """One that is not there is made again: its log is behind that of the earlier one."""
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
        """The log of each schedule against what was due, then the executions and payments against the logs."""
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
        """See Judge. How late runs were is told and not judged, as for timers."""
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
    """Pays under the id of its execution; its result is the time for which it was started."""
    retry = {"max_attempts": 20, "initial_interval_s": 0.1, "max_interval_s": 1}
    pay = {"url": "{{ inputs.url }}/{{ execution.id }}", "n": 0}
    nodes = [
        {"id": "pay", "type": "lab_pay", "data": pay, "policy": {"retry": retry}},
        {"id": "time", "type": "expression", "data": {"expression": "inputs.time"}},
    ]
    return {"language": 2, "nodes": nodes, "edges": [{"source": "pay", "target": "time"}]}


def _decided_once(name: str, found: list[Lifetime], log: list[dict[str, Any]]) -> list[str]:
    """Each due time has one line, or is one of the several that a line stands for."""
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
    """What a line stands for, of the due times of each version. Clocks that were ahead have decided the future of one
    version, and not that of later ones."""
    ends = [number for number, dues in enumerate(may) if last in dues]
    versions = may[: ends[-1] + 1] if ends else may
    return [due for dues in versions for due in dues if first <= due <= last]


def _start_delays(events: list[Event]) -> Iterator[float]:
    """How long after they were due runs have paid."""
    began = clock_bounds(events).began
    paid = {event["id"]: began + event["moment"] for event in events if event["type"] == "paid"}
    for event in events:
        for line in event["value"] if event["type"] == "log" else ():
            if "by" not in line and line.get("execution_id") in paid:
                yield max(paid[line["execution_id"]] - _starts(event["key"], line), 0.0)


def _starts(name: str, line: dict[str, Any]) -> float:
    """When this due time was to start."""
    return moment_of(line["time"]) + (0 if name.startswith("list") else second_of(name))


def _check_manual_runs(events: list[Event], logs: dict[str, Any]) -> list[str]:
    """Runs by hand: one for each key that was accepted, and none for what nobody asked for."""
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
    """What has started is there, once, for this due time, has paid, and not before it was due."""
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
    """Was its schedule being deleted when this run ended? One that is started in the same entry has not begun."""
    ended = moment_of(line["ended_at"]) - began
    deletes = [e["at"] for e in events if e.get("f") == "delete" and e["key"] == name]
    return any(
        first - 1.0 <= ended <= last + 1.0 for first, last in zip(deletes[::2], deletes[1::2], strict=False)
    )
