"""Runs one workflow function: numbers its calls, and passes events to it.

The function runs until it is idle after each single event, so the way in which events are split into turns never
matters.
"""

from __future__ import annotations

import asyncio
import contextlib
import gc
import math
import sys
from collections.abc import Callable, Iterable, Mapping
from contextvars import Context
from dataclasses import dataclass
from functools import cached_property
from random import Random
from types import FrameType
from typing import Any, Final, NoReturn

from thaiyyal.contract.module_context import own_context
from thaiyyal.step_types import StepFailed
from thaiyyal.workflows.asyncio_rules import OLD_BUILTINS
from thaiyyal.workflows.bugs import BugPause
from thaiyyal.workflows.call_sites import CallSite, call_sites_of, undo_id
from thaiyyal.workflows.declarations import DeclaredWorkflow
from thaiyyal.workflows.durable_timers import DurableTimers
from thaiyyal.workflows.errors import CallFailed, NondeterminismError
from thaiyyal.workflows.event_loop import CURRENT_RULES, Rules, WorkflowLoop
from thaiyyal.workflows.failures import RestartRequested, failed_events, failure_of, first_member
from thaiyyal.workflows.guards import Guards
from thaiyyal.workflows.handlers.conditions import Conditions, current_handler
from thaiyyal.workflows.handlers.hold import Hold
from thaiyyal.workflows.handlers.intake import MessageIntake
from thaiyyal.workflows.handlers.running import Handlers, RunningHandler
from thaiyyal.workflows.hidden_calls import imported_names, watcher
from thaiyyal.workflows.history_check import HistoryCheck
from thaiyyal.workflows.repeated_writes import RepeatedWrites
from thaiyyal.workflows.tasks.activity import SIGNAL_TYPE, TaskActivity
from thaiyyal.workflows.tasks.supervisor import TaskSupervisor
from thaiyyal.workflows.values.arrivals import set_aside_bad_starts
from thaiyyal.workflows.values.generated import GeneratedValues
from thaiyyal.workflows.values.stored import stored_result

RESULT, FAILURE, STOPPED, CANCELLATION, MESSAGE = range(5)
_READS_ONLY: Final = "a query can only read the function's state; use an update to make calls or to restart"
_DISCARD_ROUNDS_MAX: Final = 5
_REFUSALS_MAX: Final = 100

Log = Callable[[str, str, Mapping[str, Any]], None]
"""Receives a log line as (stream, text, fields)."""


class _Abandoned(BaseException):
    """Unwinds the code of a function that must not continue. `except Exception` does not catch it."""


@dataclass(slots=True)
class _OpenCall:
    """A call whose event has not arrived. A cancelled one has no `waiter`."""

    step: str
    location: str
    waiter: asyncio.Future[Any] | asyncio.TimerHandle | None
    is_signal: bool = False
    handler: RunningHandler | None = None  # that has made it


class FunctionRun:
    """A workflow function with its event loop. `request` is that of a turn without a session (turns.py)."""

    def __init__(self, declared: DeclaredWorkflow, request: Mapping[str, Any], rules: Rules) -> None:
        self.declared: Final = declared
        self.sites: Final = call_sites_of(declared)
        self.loop: Final = WorkflowLoop(self, self.sites.own, rules)  # type: ignore[abstract]
        self.execution_id: Final[str] = request["execution_id"]
        self.version: Final[int] = request.get("version", 1)  # See `FUNCTION_VERSION`.
        self.context: Final = own_context() if self.version > 1 else Context()
        self.exact_result: Final[str] = request.get("exact_result", "")
        self.started_at: Final[float] = request["started_at"]
        self.inputs: Final[dict[str, Any]] = dict(request["inputs"])
        self.generated: Final = GeneratedValues(request, lambda: self.received)
        self.seed: Final[str] = request["seed"]
        self._random: Random | None = None
        self.history: Final = HistoryCheck(self, request)
        self.received: int = 0
        self.calls = 0
        self.open: Final[dict[int, _OpenCall]] = {}
        self.new_calls: list[list[Any]] = []
        self.new_cancellations: list[list[int]] = []
        self.new_repeats: list[list[int]] = []
        self.new_policies: list[list[Any]] = []
        self._writes: Final = RepeatedWrites()
        self.outcome = ""
        self.result: Any = None
        self.failure: StepFailed | None = None
        self.failed_at = 0
        self.bugs: Final = BugPause(self)
        self.unpatched: Final[dict[str, None]] = {}
        """The names for which `ctx.patched` has returned False."""
        self._load_error: Exception | None = None
        self._refusals = 0
        self._is_abandoned = self._is_cancelled = self._has_returned = self._has_cancelled_calls = False
        self.main: asyncio.Task[None] | None = None
        self.frame: FrameType | None = None  # The function's own frame retains its locals after it has ended.
        self._log: Log | None = None
        self.new_emitted: list[tuple[str, str]] = []  # JSON, and its cause
        self._retries = len(request.get("retried", ()))
        self._cause: object = None  # identifies the latest event
        self._emitted = 0  # since that event
        self.activity: Final = TaskActivity(
            self.sites, self.loop, request.get("retried", ()), returns_signals=self.version > 1
        )
        self.timers: Final = DurableTimers(
            self.loop,
            self._start_timer,
            self.cancel,
            self.activity.location_of,
            checks_durations=self.version > 1,
        )
        self.supervisor: Final = TaskSupervisor(
            self.sites, lambda text: self.report_log("stderr", text, {}), ends_function=self.version > 1
        )
        self.new_cut_offs: list[list[Any]] = []
        self.conditions: Final = Conditions()
        self.handlers: Final = Handlers(self)
        self._hold: Final = Hold(self)
        self._is_inspected = False
        self.intake: Final = MessageIntake(self)

    # ---- turns

    def advance(
        self,
        events: Iterable[list[Any]],
        log: Log,
        make_context: Callable[[FunctionRun], Any],
        messages: Iterable[list[Any]] = (),
    ) -> None:
        """Start the function if necessary, and pass these events to it, and the messages that it can take.

        Raises `FunctionBug`, or `StepFailed` with the code `nondeterministic` if the function differs from its history.
        """
        self._log, waiting = log, list(messages)
        with self._new_guards() as guards:
            if self.main is None:
                self.main = self.loop.create_task(self._run(make_context(self)), context=self.context)
                self.run_until_idle()
            for kind, number, at, value in events:
                if waiting and self.received >= self.history.events and not self.intake.take(waiting, at):
                    break
                value = guards.load(value) if callable(value) else value
                if kind == MESSAGE:
                    self.intake.replay(number[0], number[1], at, value)
                    continue
                self.begin_event(at, (kind, number))
                if self._is_held(number):
                    self._hold.events.append((kind, number, value))
                else:
                    self._receive(kind, number, value)
                self.run_until_idle()
            else:
                if waiting:
                    self.intake.take(waiting, math.inf)
        self._log = None

    def _new_guards(self) -> Guards:
        patches, needs_watch = imported_names(self.sites)
        patches = patches if self.loop.rules == CURRENT_RULES else [*patches, OLD_BUILTINS]
        watch = watcher(self.loop, self._forbid) if needs_watch and self.version > 1 else None
        self._guards = Guards(self.loop, self._interrupt, patches, watch)
        return self._guards

    def begin_event(self, at: float, cause: object) -> None:
        """Count an event that arrived at the time `at`. `cause` identifies it in a repeated turn."""
        self._guards.progress()
        self.received += 1
        self.loop.now = max(self.loop.now, at - self.started_at)
        self.activity.next_event()
        self._cause, self._emitted = cause, 0
        if self.handlers.sites:
            self._hold.start_if_marked(self.intake.count)

    def commands(self) -> list[list[Any]]:
        """Return the lists of everything that the node does not have yet."""
        return [
            *(self.new_calls, self.new_cancellations, self.new_repeats, self.new_policies, self.new_cut_offs),
            *(self.generated.new, self.new_emitted),
        ]

    def inspect[T](self, read: Callable[[], T]) -> T:
        """Call code that reads the idle function's state. Raises `StepFailed` if it does something forbidden."""
        results: list[T] = []
        generators = [
            (each, each.getstate()) for each in (self._random, vars(self).get("library_random")) if each
        ]
        before = self.outcome, self.failure, self._random
        self.outcome, self.failure, self._is_inspected, self.loop.is_stopped = "", None, True, False
        self.loop.ready.appendleft(
            asyncio.Handle(lambda: results.append(read()), (), self.loop, self.context.copy())
        )
        sets_aside, self.loop.sets_aside = self.loop.sets_aside, None
        with self._new_guards(), contextlib.suppress(_Abandoned):
            self.loop.run_until_idle(only_first=True)
        self.loop.sets_aside = sets_aside
        if self.failure is not None or not results:
            raise self.failure or StepFailed(_READS_ONLY, code="forbidden_call")
        self.outcome, self.failure, self._random = before
        self._is_inspected = False
        for generator, state in generators:
            generator.setstate(state)
        return results[0]

    def discard(self) -> None:
        """Release the function. Its `finally` blocks run, but can make no call and write no log line."""
        self._is_abandoned, self._log = True, None
        self._hold.end()
        for _ in range(_DISCARD_ROUNDS_MAX):
            if not self.loop.tasks:
                return
            self._run_guarded(self._cancel_tasks)
            if self.loop.is_stopped:
                break
        self._run_guarded(self._collect_tasks)

    def _run_guarded(self, callback: Callable[[], None]) -> None:
        self.loop.is_stopped = False
        self.loop.call_soon(callback)
        with Guards(self.loop, self._interrupt), contextlib.suppress(_Abandoned):
            self.loop.run_until_idle()

    def _cancel_tasks(self) -> None:
        for task in self.loop.tasks:
            task.cancel()

    def _collect_tasks(self) -> None:
        """Destroy the tasks that ignore their cancellation. Their code runs once more, so it needs the guards."""
        self.main = None
        for references in (self.loop.tasks, self.loop.ready, self.open, self.timers):
            references.clear()
        gc.collect()

    def run_until_idle(self) -> None:
        """Run the function until it waits, and check it. Raises like `advance`."""
        try:
            self._settle()
            self.activity.forgotten.report()
            main = None if self._has_returned or self._is_abandoned else self.main
            if main and self.supervisor.should_interrupt(
                is_stuck=not (self.open or self.handlers.is_listening), is_cancelled=self._is_cancelled
            ):
                self.bugs.judge(self.supervisor.raised, is_of_task=self._is_of_task(self.supervisor.raised))
                self.activity.is_ending = True
                main.cancel()
                self._settle()
        except _Abandoned:
            pass
        if self._load_error is not None:
            raise self._load_error
        if self._hold.needed is not None:
            raise self._hold.needed
        if not (
            self.open
            or self.outcome
            or self.history.mismatch
            or self.bugs.found
            or self.handlers.is_listening
        ):
            text = (
                "the function waits for something that can never happen, because none of its calls is running"
            )
            if restart := self.supervisor.restart:
                text += f"; after ctx.restart() at {restart.call[2]}, signals go to the next execution"
            if self.timers.endless_at:
                text += f"; the duration of the timer at {self.timers.endless_at} must be below 95 years"
            self._abandon(self.waiting_location(), text + self.handlers.stuck_hint(), "deadlock")
        if self.bugs.found is not None:
            raise self.bugs.found
        if self.outcome and not self._has_cancelled_calls:
            self._has_cancelled_calls = True
            for number in list(self.open):
                self.cancel(number)
        if self.received <= self.history.events:
            self.history.check_event()
        if self.history.mismatch:
            raise StepFailed(self.history.mismatch, code="nondeterministic", retryable=False)

    def _settle(self) -> None:
        """Run the function until no callback is ready, and no condition holds."""
        self.loop.run_until_idle()
        while (self.conditions.waiting or self.handlers.sites) and not self.loop.is_stopped and self._wake():
            self.loop.run_until_idle()

    def _wake(self) -> bool:
        """Do the next thing that an idle function is waiting for, and return whether there was one."""
        hold, handlers = self._hold, self.handlers
        if hold.is_on:
            if not self._is_cancelled and self.conditions.wake_one(hold.lets_run):
                return True
            if not self._is_cancelled and hold.is_awaiting_call():
                return False
            hold.end()
        elif self.conditions.wake_one():
            pass
        elif hold.events:
            self._receive(*hold.events.popleft())
        elif handlers.is_finishing and not handlers.is_busy():
            # Without a step or child that a background task waits for, nothing would wake these handlers.
            is_working = any(
                isinstance(each.waiter, asyncio.Future) and not each.is_signal for each in self.open.values()
            )
            return not is_working and handlers.interrupt()
        else:
            return False
        return True

    def _receive(self, kind: int, number: int, value: Any) -> None:
        if kind == CANCELLATION:
            if self.handlers.is_finishing:
                self.handlers.interrupt()
            elif not self._has_returned and self.main is not None:
                self.supervisor.log_unretrieved()
                self._is_cancelled = self.main.cancel()
            return
        call = self.open.pop(number, None)
        if call is None:
            self.history.differs(self.waiting_location(), f"it has not made call {number}", number)
        elif call.waiter is None:
            return
        elif kind == STOPPED:
            self.history.differs(
                call.location, f"it still waits for call {number}, which it had cancelled", number
            )
        elif isinstance(call.waiter, asyncio.Future):
            if kind == RESULT:
                call.waiter.set_result(value)
            else:
                call.waiter.set_exception(CallFailed(value["error"], call.location, self.received - 1))
        elif kind == RESULT:
            timer = call.waiter
            for earlier in self.timers.take_earlier(timer):
                self.loop.ready.append(earlier)
                self.open[number] = call  # Its handler is still waiting.
                with contextlib.suppress(_Abandoned):
                    self.loop.run_until_idle()
                del self.open[number]
            self.loop.ready.append(timer)
        else:
            self._abandon(
                call.location, f"the timer failed: {value['error']['message']}", value["error"]["code"]
            )

    # ---- handlers

    @property
    def takes_messages(self) -> bool:
        """Whether a handler may start."""
        return not (self._has_returned or self._is_abandoned or self.supervisor.restart or self._hold.is_on)

    def held_signals(self) -> list[int]:
        """Return the ended calls whose signal the function may still give back."""
        held = self.activity.held_signals.calls()
        return held + [number for _, number, _ in self._hold.events] if self._hold.events else held

    def _is_held(self, number: int) -> bool:
        call = self.open.get(number) if self._hold.is_on else None
        return call is not None and not self._hold.lets_run(call.handler)

    def _wait_for_handlers(self) -> None:
        """Abandon a function that is about to end while a handler waits for a call, to repeat the turn with a hold."""
        if not self._is_cancelled and self._hold.check_end():
            self.stop()
            raise _Abandoned

    # ---- calls

    @property
    def random(self) -> Random:
        """The function's random number generator."""
        self._random = self._random or Random(self.seed)  # noqa: S311 - it must replay
        return self._random

    @cached_property
    def library_random(self) -> Random | None:
        """The generator that replaces the shared one of `random` for libraries. It leaves `ctx.random()` unchanged."""
        return Random(f"{self.seed} libraries") if self.version > 1 else None  # noqa: S311

    def _refuse(self) -> None:
        """Unwind an abandoned function that makes a call. If it catches that again and again, let the call hang."""
        self._refusals += 1
        if self._refusals <= _REFUSALS_MAX + len(self.open):
            raise _Abandoned

    def issue(self, site: CallSite, arguments: dict[str, Any], location: str) -> int:
        """Number a call, and compare it with the history if it is not new."""
        if self._is_abandoned:
            raise _Abandoned
        if self._is_inspected:
            raise StepFailed(_READS_ONLY, code="forbidden_call")
        if asyncio._get_running_loop() is not self.loop:
            raise NondeterminismError("ctx works only in the tasks of its own workflow function")
        step, number = undo_id(site) if site.method == "undo" else site.id, self.calls
        if number >= len(self.history.calls):
            self.new_calls.append([step, arguments, location, self.received])
            if site.computed_values:
                self.new_policies.append([number, site.computed_values])
        elif not self.history.check_call(self._recorded_call(number), step, arguments, location):
            raise _Abandoned
        self.calls += 1
        self.bugs.has_effects |= site.method == "undo"
        return number

    def _recorded_call(self, number: int) -> list[Any]:
        """Return a call of the history. If its arguments cannot be loaded, the turn fails, and not the function."""
        recorded = self.history.calls[number]
        if not callable(recorded[1]):
            return recorded
        try:
            return [recorded[0], self._guards.load(recorded[1]), *recorded[2:]]
        except Exception as error:
            self._load_error, self._is_abandoned, self.loop.is_stopped = error, True, True
            raise _Abandoned from None

    async def call(self, site: CallSite, arguments: dict[str, Any], location: str) -> Any:
        """Make a call, and return its plain result. Cancelling the task cancels the call."""
        future: asyncio.Future[Any] = asyncio.Future(loop=self.loop)
        if self._is_abandoned:
            self._refuse()
            return await future
        if self.activity.forgotten.report() and not (self._is_cancelled or self.activity.is_ending):
            return await future  # The function is cancelled instead.
        if (handled := sys.exception()) is not None:
            self.bugs.judge_early(handled)
        is_signal = site.type == SIGNAL_TYPE
        if is_signal and self.supervisor.restart:  # The next execution gets the signal.
            return await self.activity.wait_for_call(future, site, location, -1)
        name = arguments.get("name", "") if is_signal else ""
        if is_signal:
            self._return_unwanted_signals(name)
        number = self.issue(site, arguments, location)
        first = self._writes.first_call(site, arguments, number)
        if first != number and number >= len(self.history.calls) and self.version > 1:
            self.new_repeats.append([number, first])
        self.open[number] = _OpenCall(site.id, location, future, is_signal, current_handler.get())
        try:
            return await self.activity.wait_for_call(future, site, location, number, name)
        except asyncio.CancelledError:
            self.cancel(number)
            raise

    def _return_unwanted_signals(self, name: str) -> None:
        """Give back the held signals that the next call should receive. A replay does what its history shows."""
        for number, task in self.activity.held_signals.unwanted(name):
            is_new = self.calls >= len(self.history.calls)
            task.has_returned_signal = is_new or self.history.was_cancelled(number)
            if is_new:
                self.new_cancellations.append([number, self.received])

    def _start_timer(self, timer: asyncio.TimerHandle, seconds: float, location: str) -> int | None:
        if self._is_abandoned:
            self._refuse()
            return None
        number = self.issue(self.sites.timer, {"duration": round(seconds, 6)}, location)
        self.open[number] = _OpenCall(self.sites.timer.id, location, timer, False, current_handler.get())
        return number

    def cancel(self, number: int) -> None:
        """Cancel a call, unless it has ended."""
        call = self.open.get(number)
        if call is None or call.waiter is None:
            return
        call.waiter = None
        if self.history.was_cancelled(number):
            self.history.cancelled.add(number)
        else:
            self.new_cancellations.append([number, self.received])

    def waiting_location(self) -> str:
        """Return the source line at which the function's own task waits."""
        frames = [] if self.main is None else list(self.activity.frames_of(self.main))
        return self.activity.location_of(frames[-1] if frames else None)

    # ---- the function and its end

    def restart(self, site: CallSite, arguments: dict[str, Any], location: str) -> NoReturn:
        """Unwind the current task. The function receives no further signal, and restarts when it has ended."""
        if self._is_inspected:
            raise StepFailed(_READS_ONLY, code="forbidden_call")
        if self.handlers.running:
            self._wait_for_handlers()
            self.activity.is_ending = True
            self.handlers.interrupt(spares_readers=True)  # The restart would lose their changes.
        restart, self.activity.is_ending = RestartRequested(site, arguments, location), True
        if self.version > 1:
            self.supervisor.restart = self.supervisor.restart or restart
            self.supervisor.is_main_restarting |= asyncio.current_task() is self.main
            for number in [number for number, call in self.open.items() if call.is_signal]:
                self.cancel(number)
        raise restart

    async def _run(self, ctx: Any) -> None:
        """Run the function. Its remaining tasks are then cancelled and awaited, as in `asyncio.run`."""
        error: BaseException | None = None
        try:
            set_aside_bad_starts(self)
            inputs = self.generated.load_inputs(self.declared.function, self.inputs)
            coroutine = self.declared.function(ctx, **inputs)
            self.frame = getattr(coroutine, "cr_frame", None)
            result = await coroutine
            if self.handlers.running:
                self._wait_for_handlers()
            self.result = stored_result(self.declared.function, result, self.exact_result)
        except BaseException as raised:
            error, self.activity.forgotten.has_unwound = raised, True
        self._has_returned, ended_at = True, self.received - 1
        self.bugs.judge(error)
        if self.handlers.running and not self.is_unwinding:
            await self.handlers.finish()
        self.activity.is_ending = True
        if not self._is_abandoned:
            await self.activity.finish_retried_tasks(error)
            await self.loop.end_tasks(closes_generators=self.version > 1)
            self.activity.forgotten.function_ended(self.frame)
        error = self.supervisor.final_error(error)
        self.bugs.judge(error, is_of_task=self._is_of_task(error))
        restart = first if isinstance(first := first_member(error), RestartRequested) else None
        self.new_cut_offs = self.activity.cut_offs() if self.is_live else []
        for number in reversed(self.activity.held_signals.calls()) if error is None or restart else ():
            if not self.history.was_cancelled(number):
                self.new_cancellations.insert(0, [number, self.received])  # Its signal is the oldest.
        if restart is not None and not self._is_cancelled and not self._is_abandoned:
            try:  # If the call succeeds, the execution ends without another turn.
                await self.call(*restart.call)
            except CallFailed as refused:
                error = refused
        if self._is_abandoned:
            return
        if error is None:
            self.outcome = "completed"
        elif self._is_cancelled and (restart is not None or isinstance(error, asyncio.CancelledError)):
            self.outcome = "cancelled"
        else:
            self.outcome, self.failed_at = "failed", min([ended_at, *failed_events(error)])
            self.failure, trace = failure_of(error, self.sites, is_of_task=self._is_of_task(error))
            if trace:
                self.report_log("stderr", trace, {})

    def _is_of_task(self, error: BaseException | None) -> bool:
        return error is self.supervisor.raised and error is not self.handlers.raised

    def _abandon(self, location: str, text: str, code: str) -> None:
        """Fail the function without running any more of its code."""
        failure = StepFailed(f"{location}: {text}", code=code, retryable=False)
        if not self.outcome:
            self.bugs.judge(failure, is_located=True)
        self.stop()
        if not self.outcome:
            self.outcome, self.failed_at, self.failure = "failed", self.received - 1, failure

    def _forbid(self, frame: FrameType, problem: str) -> NoReturn:
        self._abandon(self.activity.location_of(frame), problem, "forbidden_call")
        raise _Abandoned

    def _interrupt(self, frame: FrameType | None, limit: str) -> None:
        location = self.activity.location_of(frame)
        if location == self.sites.location:
            location = self.waiting_location()
        text = (
            f"the function ran for more than {limit} without waiting for a call; move slow work into a step"
        )
        self._abandon(location, text, "function_stuck")
        while frame is not None and frame.f_code is not WorkflowLoop.run_until_idle.__code__:
            frame = frame.f_back
        if frame is not None:  # Otherwise the function has already been left.
            raise _Abandoned

    @property
    def is_unwinding(self) -> bool:
        """Whether the function is cancelled or abandoned."""
        return self._is_cancelled or self._is_abandoned

    def stop(self) -> None:
        """Run no more of the function's code."""
        self._is_abandoned = self.loop.is_stopped = True

    # ---- replay

    @property
    def is_live(self) -> bool:
        """Whether the function is past the events that earlier turns have passed on."""
        return self.received > self.history.events

    def is_patched(self, name: str) -> bool:
        """Return False while the function replays events that it had received before its code had this patch."""
        since = 0 if self._is_inspected else self.generated.marked_at(f"patch {name}")
        if since > self.received and self.is_live and self.generated.may_mark(f"patch {name}"):
            self.generated.mark(f"patch {name}", self.received)
        elif since > self.received:
            self.unpatched[name] = None
            return False
        return True

    # ---- logs

    def report_log(self, stream: str, text: str, fields: Mapping[str, Any]) -> None:
        """Write a log line, unless an earlier turn has already written it."""
        if self._log is not None and self.is_live:
            self._log(stream, text, fields)

    def emit(self, text: str) -> None:
        """Emit a value when the turn has succeeded, unless an earlier turn has done so."""
        self._emitted += 1
        if self._log is not None and self.is_live:
            self.new_emitted.append((text, f"{self._retries} {self._cause} {self._emitted}"))

    def report_unhandled(self, context: dict[str, Any]) -> None:
        """Handle the exception of a callback. Any other report may come from the garbage collector, so only log it."""
        if not self._is_abandoned and "handle" in context:
            self.supervisor.callback_failed(context["exception"])
        elif not self._is_abandoned:
            self.report_log("stderr", f"{context['message']}: {context.get('exception')!r}", {})
