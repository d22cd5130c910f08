"""Drives schedules through random histories of edits, leader decisions, task results, operator actions and retries.

Commands are built from the current state as the product builds them, and are applied immediately or later. After each
command, the schedule log is compared with a simple reference model, `ScheduleModel`.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from types import SimpleNamespace
from typing import Any, Final

from msgspec import json as msgspec_json

from node.coordinator.clock import ClusterClock, SystemClock
from node.coordinator.leader.admission.deferred_starts import DeferredStarts
from node.coordinator.leader.pending_call import refusal_error
from node.coordinator.leader.security.authorizer import Authorizer
from node.coordinator.run import commands as c
from node.coordinator.state.effects import CommandRefused, FeatureRecord
from node.coordinator.state.executions.execution import Execution, Gate, encode_execution
from node.coordinator.state.executions.trigger_origin import TriggerOrigin
from node.coordinator.state.feature_levels import LEVEL
from node.coordinator.state.limits import Limits, ScheduleLimits
from node.coordinator.state.state import State
from node.coordinator.state.tables import encode
from node.coordinator.state.timers import LATE_TIMER
from node.errors import Conflict, NotFound, Overloaded, RequestInvalid, ThaiyyalError
from node.features.triggers import queries as q
from node.features.triggers.backfills.runner import _next_step, _request
from node.features.triggers.definition import ScheduleDefinition, definition_of
from node.features.triggers.lookups import load_timetable
from node.features.triggers.planner import ALREADY_DECIDED, AdvanceDecision, StartDecision, next_step
from node.features.triggers.recurrence.watermarks import Watermark, watermark_at, watermark_timestamp
from node.features.triggers.rows import (
    BACKFILLS,
    INCOMPLETE_RUNS,
    NAME,
    SCHEDULE_PROGRESS,
    Key,
    RunClaim,
    ScheduleLogEntry,
    ScheduleProgress,
    decode_log_entry,
    log_owner_of,
    timer_of,
)
from node.features.triggers.run_lifecycle import SCHEDULES
from node.features.triggers.run_requests import run_request
from node.features.triggers.state import (
    AdvanceBackfill,
    AdvanceSchedule,
    PutCalendarCommand,
    PutScheduleCommand,
)
from tests.property.coordinator.test_all_tables import contents
from tests.sim.coordinator.runtime.virtual_loop import run
from tests.unit.coordinator.plans import Machine, Seg, done, failed, make_plan, start

TENANT: Final = "default"
NAMES: Final = ("a", "b", "c")
WORK: Final = make_plan([Seg()], name="work")
HANDLER: Final = make_plan([Seg()], name="told")
LIMITS: Final = Limits(schedules=ScheduleLimits(waiting_max=3, backfills_max=1))
WHENS: Final = (
    {"cron": "* * * * *"},
    {"cron": "*/5 * * * *"},
    {"every": "7m"},
    {"at": ["2023-11-14T22:20:10", "2023-11-14T22:25", "2023-11-14T23:59:59"]},
    {"event": "paid"},
)
CLOSED: Final = (
    {},
    {"closed": [{"from": "2023-11-14T22:16", "to": "2023-11-14T22:31", "why": "lunch"}]},
    {"closed": [{"from": "2023-11-14T22:21", "to": "2023-11-15T00:10", "why": "freeze"}]},
)
CONCURRENCY_POLICIES: Final = (
    {},
    {"on_full": "queue"},
    {"max": 2},
    {"on_full": "cancel_oldest"},
    {"on_full": "queue", "max": 3},
)


NOT_DUE: Final = RunClaim(None, None)
EVENT: Final = encode(NOT_DUE)


class ScheduleModel:
    """A simple reference model of what one schedule's log must contain."""

    def __init__(self, definition: ScheduleDefinition, place: ScheduleProgress) -> None:
        self.definition = definition
        self.mark = place.mark
        self.first = place.number
        self.covered = place.since
        """Runs cover all time before this without gaps."""
        self.due: list[float] = []
        """The scheduled times up to the watermark, and the times of events."""
        self.last = 0.0
        self.unsettled: dict[float, str] = {}
        """Scheduled times that were missed or whose run failed, and that no run has covered since."""
        self.missed: set[float] = set()
        self.told: set[tuple[str, str]] = set()

    def go_on(self, mark: Watermark) -> list[float]:
        """Advance the rule to this watermark, and return the scheduled times that it passes."""
        rule, passed = self.definition.rule, []
        while self.mark != mark:
            found = rule.after(self.mark) if rule is not None else None
            assert rule is not None, f"without a rule nothing moves the mark to {mark}"
            assert found is not None, f"no due time has the mark {mark}"
            assert found[1] <= watermark_timestamp(mark, rule.zone), (
                f"the mark went back from {self.mark} to {mark}"
            )
            assert self.last < found[1], f"{found[1]} is decided a second time"
            self.mark, self.last = found[0], found[1]
            passed.append(self.last)
        self.due += passed
        return passed

    def change(
        self,
        definition: ScheduleDefinition,
        mark: Watermark,
        passed: list[ScheduleLogEntry],
        now: float,
        asked: float,
    ) -> None:
        """Apply a new definition, and check that each earlier scheduled time is decided or still pending."""
        rule, at = self.definition.rule, self.mark
        passed = [line for line in passed if not line.reason.startswith(ALREADY_DECIDED)]
        if rule is not None and (mark != at or not self.definition.body.calendar):
            found = rule.after(at)
            while found is not None and passed and found[1] <= passed[-1].until:
                self.due.append(found[1])
                found = rule.after(found[0])
            assert found is None or now < found[1], f"nobody has decided about {found[1]}"
        until = watermark_timestamp(mark, definition.zone)  # This is in the future if the clock went back.
        self.due += sorted(
            times_between(definition, asked, until) - times_between(self.definition, asked, until)
        )
        self.definition, self.mark = definition, mark


def times_between(definition: ScheduleDefinition, after: float, until: float) -> set[float]:
    """Return the scheduled times of a definition in this period."""
    times, mark = set(), watermark_at(after, definition.zone)
    while definition.rule and (found := definition.rule.after(mark)) and found[1] <= until:
        mark = found[0]
        times.add(found[1])
    return times


class ScheduleDriver:
    """Performs the actions that a script of bytes selects."""

    def __init__(self, script: bytes) -> None:
        self.script = list(script)
        self.machine = Machine(WORK, HANDLER, now=1_700_000_000.0)
        self.plan = WORK  # New runs use this plan.
        self.ahead_s = 0.0
        self.proposed_at = 0.0
        """The leader's wall time when it proposed the latest command."""
        self.count = 0
        clocks = SystemClock(), ClusterClock(SystemClock())
        self.authorizer = Authorizer(lambda: self.state, *clocks)
        self.deferred_starts = DeferredStarts(lambda: self.state, self.authorizer, self.do, *clocks)
        self.lines: dict[tuple[str, int], ScheduleLogEntry] = {}
        self.books: dict[Key, ScheduleModel] = {}
        self.runs: dict[str, str] = {}
        """The final status of each run, or "" while it is running."""
        self.failed: dict[str, bytes] = {}
        self.late: list[c.Command] = []
        """Decisions that have not reached the Raft log yet."""
        self.decided: list[c.Command] = []
        self.alarms: set[Any] = set()
        self.machine.do(
            c.Configure(LIMITS),
            c.MemberUp("n1", "a:1", "a:2", "voter", "1", 1, None, {}, LEVEL),
            c.RaiseLevel(LEVEL),
            c.RegisterWorkflow("work", WORK.hash, "", ""),
            c.RegisterWorkflow("told", HANDLER.hash, "", ""),
            PutCalendarCommand(TENANT, "office", b"{}", "ann"),
        )

    @property
    def state(self) -> State:
        return self.machine.state

    def byte(self, below: int) -> int:
        return self.script.pop(0) % below if self.script else 0

    def one(self, *of: Any) -> Any:
        return of[self.byte(len(of))]

    # ---- the log -------------------------------------------------------------------------------------------------

    def do(self, command: c.Command, after: float = 0.002) -> Any:
        """Apply a command, update the models, check the invariants, and return the command's result."""
        gates = {x.id: x.gate for x in self.state.executions.values()}
        if isinstance(command, c.Revive):
            gates[command.id] = Gate.OPEN  # The retried run had already started.
        fx = self.machine.do(command, after=after)
        for timer in fx.timers_cleared:
            self.alarms.discard(timer)
        self.alarms.update(fx.timers)
        for row in fx.recorded:
            self._record(row, command)
        for x in self.state.executions.values():
            if x.starter is not None:
                self.runs[x.id] = ""
        self._keep_books(command, fx.answers[0])
        for ended in fx.finished:
            self._ended(ended.execution)
        self._check(gates)
        return fx.answers[0]

    def _record(self, row: FeatureRecord, command: c.Command) -> None:
        line = decode_log_entry(row.row)
        known = self.lines.get((row.owner, row.line))
        self.lines[row.owner, row.line] = line
        if known is not None:
            assert known.execution_id == line.execution_id != "", f"{line} is written over {known}"
            assert (known.time, known.since, known.batch) == (line.time, line.since, line.batch)
        elif line.what == "started" and not line.batch:
            assert isinstance(command, c.Start)
            assert command.starter is not None
            book = self.books[TENANT, command.starter.name]
            assert line.by or line.since <= book.covered, (
                f"nobody covers the time from {book.covered} to {line.since}"
            )
            if line.since <= book.covered:
                book.covered = max(book.covered, line.time)

    def _keep_books(self, command: c.Command, answer: Any) -> None:
        schedules, places = SCHEDULES.of(self.state), SCHEDULE_PROGRESS.of(self.state)
        for key in [key for key in self.books if key not in schedules]:
            del self.books[key]
        for key, schedule in schedules.items():
            place, definition = places[key], definition_of(schedule.definition)
            book = self.books.get(key)
            if book is None:
                self.books[key] = ScheduleModel(definition, place)
            elif book.definition != definition:
                passed = command.passed if isinstance(command, PutScheduleCommand) else []
                book.change(definition, place.mark, passed, self.wall(), self.proposed_at)
            else:
                passed = book.go_on(place.mark)
                for line in command.lines if passed and isinstance(command, AdvanceSchedule) else ():
                    if line.what == "missed":
                        missed = [time for time in passed if line.time <= time <= line.until]
                        book.missed.update(missed)
                        book.unsettled |= {t: "" for t in missed if place.since < t}  # else a run covers it
        if isinstance(command, c.Start) and command.claim == EVENT:
            is_decided = not isinstance(answer, CommandRefused) or answer.code == "skipped"
            if command.starter is not None and is_decided:
                self.books[TENANT, command.starter.name].due.append(command.starter.time)

    def _ended(self, x: Execution) -> None:
        starter = x.starter
        if starter is None:
            return
        self.runs[x.id] = x.status
        if x.status == "failed":
            self.failed[x.id] = encode_execution(x)
        book = self.books.get((x.tenant, starter.name))
        if book is None:
            return
        if x.status == "completed":
            for time in [time for time in book.unsettled if is_covered(time, starter)]:
                del book.unsettled[time]
        elif x.status == "failed":
            book.unsettled[starter.time] = x.id
        elif book.unsettled.get(starter.time) == x.id:
            if starter.time in book.missed:
                book.unsettled[starter.time] = ""
            else:
                del book.unsettled[starter.time]

    def of(self, key: Key) -> list[ScheduleLogEntry]:
        """Return the log lines of a schedule, oldest first."""
        found = [
            (n, line)
            for (owner, n), line in self.lines.items()
            if owner == log_owner_of(key) and n > self.books[key].first
        ]
        place = SCHEDULE_PROGRESS.of(self.state)[key]
        if place.open is not None:
            found.append((place.number, place.open))
        return [line for _, line in sorted(found, key=lambda each: each[0])]

    # ---- invariants ----------------------------------------------------------------------------------------

    def _check(self, gates: dict[str, int]) -> None:
        state = self.state
        for key, book in self.books.items():
            check_decisions(book.due, [line for line in self.of(key) if not line.by and not line.batch])
            place = SCHEDULE_PROGRESS.of(state)[key]
            assert not place.start or timer_of(key, place.start) in self.alarms, f"no alarm rings for {key}"
        started = [line.execution_id for line in self.lines.values() if line.what == "started"]
        assert len(started) == len(set(started)), "an execution has two lines"
        assert set(started) == set(self.runs), "lines and executions are not one to one"
        for line in self.lines.values():
            if line.what == "started" and self.runs[line.execution_id]:
                assert line.status == self.runs[line.execution_id], (
                    f"{line} has ended as {self.runs[line.execution_id]}"
                )
                assert line.since <= line.time, f"{line} ends before it begins"
        for x in state.executions.values():
            if x.starter is None:
                continue
            waits = self.waits_for(x, x.starter)
            if x.gate == Gate.AFTER:
                assert waits or self.is_among_missed(x, x.starter), f"{x.id} waits for what has happened"
            elif x.gate == Gate.OPEN and gates.get(x.id, Gate.TURN) != Gate.OPEN:
                assert not waits, f"{x.id} has begun before {waits}"
            elif x.paused is not None and x.paused.by != "ann":
                assert SCHEDULE_PROGRESS.of(state)[TENANT, x.starter.name].paused, f"{x.id} was not resumed"
            elif x.gate == Gate.TURN and x.paused is None:
                queue = [
                    state.executions[each[-1]] for each in state.slots.waiters_of((TENANT, x.starter.key))
                ]
                first = next(each for each in queue if each.paused is None)
                held = state.slots.held((TENANT, x.starter.key))
                assert first.starter is not None
                assert held >= first.starter.most, f"{first.id} waits for its turn, and {held} have it"

    def waits_for(self, x: Execution, starter: TriggerOrigin) -> list[str]:
        """Return what this run must wait for according to the models: a paused backfill, or runs of other
        schedules.
        """
        schedule = SCHEDULES.of(self.state).get((x.tenant, starter.name))
        found = []
        if starter.batch:
            batch = BACKFILLS.of(self.state).get((x.tenant, starter.name, starter.batch))
            if batch is not None and batch.status == "paused":
                found.append("its backfill")
        for name in schedule.after if schedule is not None else ():
            key = x.tenant, name
            times = set(self.books[key].unsettled)
            times.update(r.starter.time for r in self.state.runs_of(NAME, *key) if r.starter is not None)
            place = SCHEDULE_PROGRESS.of(self.state)[key]
            if place.start:
                times.add(place.time)
            found += [f"{name} of {time}" for time in sorted(times) if is_covered(time, starter)]
        return found

    def is_among_missed(self, x: Execution, starter: TriggerOrigin) -> bool:
        """Return whether the run overlaps a series of missed times of a schedule that it depends on.

        Only the first and last time of a series are stored, so any run between them waits too.
        """
        rows = INCOMPLETE_RUNS.of(self.state)
        for name in SCHEDULES.of(self.state)[x.tenant, starter.name].after:
            for time in rows.keys_for((x.tenant, name)):
                first = rows[x.tenant, name, time].first
                if first and first <= starter.time and starter.since < time:
                    return True
        return False

    # ---- the leader ----------------------------------------------------------------------------------------------

    def wall(self) -> float:
        return self.machine.now + self.ahead_s

    def expected_end(self, x: Any) -> None:
        """Return no ETA, because there are no analytics tables."""

    @property
    def dependents(self) -> ScheduleDriver:
        return self

    async def check_unused(self, *resource: str, **options: object) -> None:
        """Skip the leader's check, so that the state machine has to refuse a deletion itself."""

    def ask(self, question: Any) -> Any:
        """Execute a query or mutation as the leader. Return None if it is rejected."""
        answer: Callable[..., Coroutine[Any, Any, Any]] = question.execute
        try:
            return run(answer(self, False) if isinstance(question, q.Mutation) else answer(self))
        except Conflict, NotFound, Overloaded, RequestInvalid:
            return None

    @property
    def commands(self) -> Any:
        return self

    workflows = commands

    async def propose(self, command: c.Command, *, size: int = 0) -> Any:
        """Apply a command, as `CommandLog.propose` does."""
        self.proposed_at = self.wall()
        answer = self.do(command)
        if isinstance(answer, ThaiyyalError | CommandRefused):
            raise refusal_error(answer)
        return answer

    consensus_wall_time = wall
    is_leading = True

    async def check_inputs(self, tenant: str, workflow: str, version: str, given: bytes) -> None:
        """Accept all inputs; the driver sends only valid ones."""

    def caller_names(self, claimed: str) -> tuple[str, str]:
        return "ann", claimed

    @property
    def cluster_clock(self) -> Any:
        return SimpleNamespace(now=lambda: self.machine.now)

    @property
    def leader(self) -> Any:
        listeners = {NAME: lambda rows: None}
        return SimpleNamespace(timers=SimpleNamespace(listeners=listeners, wall=self.wall))

    @property
    def stores(self) -> Any:
        return SimpleNamespace(recorded=self._recorded)

    async def _recorded(self, owner: str, *, below: int, limit: int) -> list[FeatureRecord]:
        rows = [(n, line) for (of, n), line in self.lines.items() if of == owner and n < below]
        rows.sort(key=lambda each: -each[0])
        return [FeatureRecord(owner, n, 0, 0.0, encode(line)) for n, line in rows[:limit]]

    def next_decision(self, key: Key) -> c.Command | None:
        """Return the command that the leader would propose now, if any."""
        schedule, place = SCHEDULES.of(self.state).get(key), SCHEDULE_PROGRESS.of(self.state).get(key)
        if schedule is None or place is None:
            return None
        outlook = load_timetable(self.state, key, schedule)
        step = next_step(outlook, place, self.wall())
        if step is None:
            return None
        if isinstance(step, AdvanceDecision):
            return AdvanceSchedule(*key, place.mark, step.lines, step.position)
        assert isinstance(step, StartDecision)
        late_s = outlook.definition.finish_within_s
        return self.start(
            run_request(
                *key,
                outlook.definition,
                schedule.inputs,
                time=step.due.time,
                since=place.since,
                claim=RunClaim(place.mark, step.position),
                deadline=step.due.start + late_s if late_s else 0.0,
            )
        )

    def start(self, request: Any) -> c.Start:
        """Build the `Start` command for a request, as the engine does."""
        self.count += 1
        more = {"tenant": request.tenant, "priority": request.priority, "workflow_id": request.workflow_id}
        return start(self.plan, f"x{self.count}", starter=request.starter, claim=request.claim, **more)

    def decide(self, key: Key) -> None:
        """Apply decisions until nothing is due."""
        for _ in range(200):
            command = self.next_decision(key)
            if command is None:
                return
            if not isinstance(self.do(command), CommandRefused) and getattr(command, "lines", True):
                self.decided.append(command)
        raise AssertionError(f"there is always something to decide about {key}")

    # ---- actions -------------------------------------------------------------------------------------------

    def act(self) -> None:
        """Perform the next action of the script."""
        kind = self.byte(16)
        key = TENANT, self.one(*NAMES)
        if kind < 5:
            self.machine.now += self.one(1.0, 20.0, 61.0, 61.0, 61.0, 130.0, 300.0, 3600.0)
            self.ahead_s = self.one(0.0, 0.0, 0.0, 0.0, -0.5, 0.5, -90.0)
            self.ring()
            for each in list(self.books) if self.byte(3) else ():
                self.decide(each)
        elif kind == 5:
            self.decide(key)
        elif kind == 6:
            command = self.next_decision(key)
            if command is not None:
                self.late.append(command)
        elif kind == 7 and self.late:
            self.do(self.late.pop(self.byte(len(self.late))))
        elif kind == 8 and self.decided:
            self.repeat(self.one(*self.decided[-20:]))
        elif kind == 9:
            self.put(key[1])
        elif kind == 10:
            self.ask(
                self.one(
                    q.PauseSchedule(*key, True), q.PauseSchedule(*key, False), q.DeleteSchedule(*key, True)
                )
            )
        elif kind == 11:
            self.run_now(key, self.one(None, *self.books[key].due[-3:]) if key in self.books else None)
        elif kind == 12:
            self.backfill(key)
        elif kind == 13 and not self.byte(3):
            self.ask(q.PutCalendar(TENANT, "office", msgspec_json.encode(self.one(*CLOSED))))
        elif kind == 13:
            self.send()
        else:
            self.work()

    def send(self) -> None:
        """Send an event."""
        found = self.ask(q.FindSchedulesByEvent(TENANT, [("paid", "/shop")]))
        for each in found:
            request = run_request(
                TENANT,
                each.name,
                definition_of(each.definition),
                b"",
                time=each.now,
                since=each.since,
                claim=NOT_DUE,
            )
            self.do(self.start(request))

    def put(self, name: str) -> None:
        """Create or update a schedule with a definition that the script selects."""
        body: dict[str, Any] = {
            "workflow": "work",
            "when": self.one(*WHENS),
            "concurrency": self.one(*CONCURRENCY_POLICIES),
            "after": self.one([], ["a"], ["b"], ["a", "b"]),
        }
        if self.byte(2):
            body |= {"tell": "told", "finish_within": "10m", "pause_after": self.byte(3)}
        if "event" in body["when"]:
            del body["after"]
        elif self.byte(3) == 1:
            body["start_within"] = self.one("30s", "1h")
        elif self.byte(3) == 1:
            body |= {"calendar": "office", "on_closed": self.one("skip", "next_open", "previous_open")}
        self.ask(q.PutSchedule(TENANT, name, msgspec_json.encode(body), None))

    def run_now(self, key: Key, time: float | None) -> None:
        """Start a manual run, as `POST /v1/schedules/{name}/run` does."""
        plan = self.ask(q.PlanManualRun(*key, time))
        if plan is not None:
            claim = RunClaim(None, None, "ann")
            definition = definition_of(plan.definition)
            self.do(
                self.start(run_request(*key, definition, b"", time=plan.time, since=plan.since, claim=claim))
            )

    def backfill(self, key: Key) -> None:
        """Start a backfill, advance it, or change its status."""
        rows = BACKFILLS.of(self.state)
        ids = rows.keys_for(key)
        if not ids or not self.byte(6):
            now = self.wall()
            plan = self.ask(q.PlanBackfill(*key, now - 900.0, now, 1 + self.byte(2), bool(self.byte(2))))
            if plan is not None:
                self.count += 1
                self.ask(q.PutBackfill(*key, f"{self.count:04}", plan.backfill))
            return
        id = (*key, ids[-1])
        if not self.byte(4):
            self.ask(q.ChangeBackfill(*id, self.one("paused", "running", "cancelled")))
        elif rows[id].status == "running":
            outlook = load_timetable(self.state, key, SCHEDULES.of(self.state)[key])
            step = _next_step(id, rows[id], outlook, frozenset(), SCHEDULE_PROGRESS.of(self.state)[key])
            command = (
                step
                if isinstance(step, AdvanceBackfill)
                else self.start(_request(id, rows[id], outlook, b"", *step))
            )
            if not isinstance(self.do(command), CommandRefused):
                self.decided.append(command)

    def ring(self) -> None:
        """Fire the timers of overdue runs."""
        for x in list(self.state.executions.values()):
            if 0 < x.late_at <= self.machine.now:
                self.do(c.TimerFired(x.id, LATE_TIMER, (), 0))

    def work(self) -> None:
        """Complete or fail a step, or cancel or retry a run."""
        kind = self.byte(6)
        if kind == 0 and self.failed:
            self.retry(self.one(*self.failed))
            return
        live = list(self.state.executions.values())
        if not live:
            return
        x = self.one(*live)
        if kind == 1:
            self.do(c.Cancel(x.id, "enough"))
        elif x.attempts:
            self.end(x, well=kind > 2)

    def retry(self, id: str) -> None:
        self.machine.finished.pop(id)
        self.do(c.Revive(id, self.failed.pop(id), "ann", "", f"r{self.count}"))

    def end(self, x: Execution, *, well: bool) -> None:
        plan = WORK if x.plan == WORK.hash else HANDLER
        result = done(plan, 0) if well else failed(retryable=False)
        self.do(c.Completed(x.id, 0, (), x.attempts[0].number, result))

    def repeat(self, command: c.Command) -> None:
        """Propose an applied decision again, as an unaware leader would, and assert that nothing changes."""
        self.machine.do()
        before = contents(self.state)
        self.do(command, after=0.0)
        assert contents(self.state) == before, f"{command} has changed something again"

    def calm(self) -> None:
        """Finish all work, retry failed runs, and run the missed times."""
        self.ahead_s = 0.0
        for key in self.books:
            self.decide(key)
            for id in BACKFILLS.of(self.state).keys_for(key):
                self.ask(q.ChangeBackfill(*key, id, "running"))
        for _ in range(len(NAMES)):
            self.work_off()
            for id in list(self.failed):
                self.retry(id)
                self.work_off()
            for key in self.books:
                for time in INCOMPLETE_RUNS.of(self.state).keys_for(key):
                    self.run_now(key, time)
                    self.work_off()

    def work_off(self) -> None:
        while working := [x for x in self.state.executions.values() if x.attempts]:
            self.end(working[0], well=True)
        for key in {
            (TENANT, x.starter.name) for x in self.state.executions.values() if x.starter and x.paused
        }:
            self.ask(q.PauseSchedule(*key, False))
            self.work_off()


def is_covered(time: float, starter: TriggerOrigin) -> bool:
    """Return whether the time is in the period of this run."""
    return starter.since < time <= starter.time or time == starter.time


def check_decisions(due: list[float], lines: list[ScheduleLogEntry]) -> None:
    """Assert that each scheduled time is in exactly one log line, and that each line's count is correct."""
    place = 0
    for line in lines:
        covered = due[place : place + line.count]
        assert covered, f"{line} is about no due time"
        assert (covered[0], covered[-1], len(covered)) == (line.time, line.until, line.count), (
            f"{line} is for {covered}"
        )
        place += line.count
    assert place == len(due), f"nothing says what became of {due[place:]}"
