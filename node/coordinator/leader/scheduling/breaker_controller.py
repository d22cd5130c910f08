"""Breakers at the leader: it counts what calls tell, asks for changes, and keeps attempts from open destinations.

Part of the leader, in a file of its own. Everything here is volatile: a new leader has the rows and the held attempts
from the state, begins its windows anew, and lets a half-open breaker's next attempt be the probe.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from node.coordinator.engine import is_test_run
from node.coordinator.leader.scheduling.scheduler import key_of
from node.coordinator.leader.scheduling.worker_selection import Worker
from node.coordinator.operations import BreakerState, BreakerView
from node.coordinator.run import commands as c
from node.coordinator.state.effects import ReadyAttempt
from node.coordinator.state.flow_control.breakers import (
    ANSWERED,
    CLOSED,
    FAILED,
    HALF_OPEN,
    NOT_CALLED,
    OPEN,
    Breaker,
    BreakerName,
    BreakerRules,
    CallWindows,
    classify_outcome,
    destinations,
    step_duration_s,
)
from node.coordinator.state.state import AttemptKey, State
from node.language.messages import SegmentResult

if TYPE_CHECKING:
    from node.coordinator.leader.leader import Leader


class BreakerController:
    """Owner of the windows and of the probes that are out."""

    def __init__(self, leader: Leader, rules: BreakerRules, windows_max: int) -> None:
        self._leader = leader
        self._rules = rules
        self._windows = CallWindows(rules.window_s, windows_max)
        self._probes: dict[str, dict[AttemptKey, None]] = {}  # out, by breaker
        self._probe_of: dict[AttemptKey, str] = {}
        self._proposed: dict[
            str, float
        ] = {}  # a change of these is on the way: since when the row was as it is
        self._releasing: set[str] = set()
        self._armed: dict[str, float] = {}  # rows whose `until` is waited for, by their `since`

    def clear(self) -> None:
        """Begin or end an office."""
        self._windows.clear()
        self._probes.clear()
        self._probe_of.clear()
        self._proposed.clear()
        self._releasing.clear()
        self._armed.clear()

    def load_from_state(self) -> None:
        """Take up what the state says."""
        for id in {*self._state.breakers.rows, *self._state.breakers.parked}:
            self.reconcile(id)

    @property
    def _state(self) -> State:
        return self._leader.state

    def name_of(self, ready: ReadyAttempt) -> BreakerName | None:
        """The breaker that an attempt's call counts for."""
        found = ready.program.destinations
        if found is None:
            definition = self._state.definitions.get(ready.execution.plan)
            if definition is None:
                return None  # its execution has ended, and it is forgotten
            found = ready.program.destinations = destinations(definition.payload, definition.plan)
        destination = found[ready.attempt.segment]
        return None if destination is None else BreakerName(ready.execution.tenant, *destination)

    # ---- hand-outs -------------------------------------------------------------------------------------------

    def filter_batches(
        self, batches: list[tuple[Worker, list[ReadyAttempt]]]
    ) -> tuple[list[tuple[Worker, list[ReadyAttempt]]], dict[str, list[AttemptKey]]]:
        """(what may go, what is to be parked by breaker). Probes are let through."""
        if not self._state.breakers.rows:
            return batches, {}
        allowed: list[tuple[Worker, list[ReadyAttempt]]] = []
        refused: dict[str, list[AttemptKey]] = {}
        for worker, batch in batches:
            may_go = []
            for ready in batch:
                id = self._blocking_breaker(ready)
                if id is None:
                    may_go.append(ready)
                else:
                    refused.setdefault(id, []).append(key_of(ready))
            if may_go:
                allowed.append((worker, may_go))
        return allowed, refused

    def has_active_breaker(self, ready: ReadyAttempt) -> bool:
        """Is its destination in trouble? Then nothing is sent there that need not be."""
        name = self.name_of(ready)
        return name is not None and name.id in self._state.breakers.rows

    def _blocking_breaker(self, ready: ReadyAttempt) -> str | None:
        name = self.name_of(ready)
        row = self._state.breakers.rows.get(name.id) if name is not None else None
        if row is None or row.state == CLOSED:
            return None
        if row.state == HALF_OPEN:
            probes = self._probes.setdefault(row.id, {})
            if len(probes) < self._rules.probes:
                key = key_of(ready)
                probes[key] = None
                self._probe_of[key] = row.id
                return None
        return row.id

    # ---- reports ---------------------------------------------------------------------------------------------

    def record_result(self, key: AttemptKey, ready: ReadyAttempt, result: SegmentResult, now: float) -> None:
        """An attempt has ended, at this cluster time."""
        name = self.name_of(ready)
        if name is None:
            return
        program, x = ready.program, ready.execution
        of_package = bool(program.segments[key[1]].package)
        outcome = classify_outcome(
            name.step_type, result.error, program.last_steps[key[1]], of_package=of_package
        )
        if x.tags and is_test_run(x.workflow_id, x.tags):
            outcome = NOT_CALLED  # what is being drawn may be wrong, and says nothing about the service
        stop = ready.attempt.stop
        if result.wait is not None or (stop is not None and program.last_steps[key[1]] in stop.results):
            outcome = NOT_CALLED  # it is held at a breakpoint, or was skipped there: nothing was sent
        slow = outcome == ANSWERED and (
            step_duration_s(result, program.segments[key[1]].steps[-1]) >= self._rules.slow_s
        )
        if slow and program.resources[key[1]] is not None and name.step_type != "http":
            slow = False  # it takes long by its own work, and so would every probe
        rows = self._state.breakers.rows
        row = rows.get(name.id) if rows else None  # the id is a hash, and there are hardly ever any
        if row is None:
            if outcome != NOT_CALLED:
                window = self._windows.get_or_create(name)
                window.add(now, failed=outcome == FAILED, slow=slow)
                reason = window.reason_to_open(now, self._rules) if outcome == FAILED or slow else ""
                if reason:
                    self._propose_transition(None, name, OPEN, self._rules.open_s, reason)
            return
        if row.state != HALF_OPEN:
            self.release_probe(key)
            return
        probes = self._probes.get(row.id)
        if probes and key not in probes:
            return  # handed out before it opened
        self.release_probe(key, again=outcome == NOT_CALLED)
        if outcome == FAILED or slow:
            text = result.error.message[:200] if result.error is not None else "it was slow"
            longer = min(max(2 * row.open_s, self._rules.open_s), self._rules.open_s_max)
            self._propose_transition(row, name, OPEN, longer, f"the probe failed: {text}")
        elif outcome == ANSWERED:
            self._propose_transition(row, name, CLOSED, 0.0, "")

    def release_probe(self, key: AttemptKey, *, again: bool = True) -> None:
        """An attempt will tell nothing (any more). `again`: if it was a probe, another one may go."""
        id = self._probe_of.pop(key, None)
        if id is None:
            return
        self._probes.get(id, {}).pop(key, None)
        if again:
            self.reconcile(id)

    # ---- changes ---------------------------------------------------------------------------------------------

    def _propose_transition(
        self, row: Breaker | None, name: BreakerName, to: BreakerState, for_s: float, reason: str
    ) -> None:
        """Propose a change, once for each state of the row."""
        since = row.since if row is not None else 0.0
        if self._proposed.get(name.id) == since:
            return
        self._proposed[name.id] = since
        self._leader.proposer.submit(
            c.MoveBreaker(name.tenant, name.step_type, name.destination, to, since, for_s, reason),
            size=len(name.destination) + len(name.tenant) + len(reason),
        )

    def on_transition(self, id: str) -> None:
        """A command that changes this breaker has been applied."""
        self._proposed.pop(id, None)
        for key in self._probes.pop(id, {}):
            self._probe_of.pop(key, None)
        row = self._state.breakers.rows.get(id)
        if row is not None:
            self._windows.forget(BreakerName(row.tenant, row.step_type, row.destination))
        self.reconcile(id)

    def on_attempts_released(self, id: str) -> None:
        """A part of what waited goes on."""
        self._releasing.discard(id)
        if not self._state.breakers.is_blocking(id):
            self.reconcile(id)

    def reconcile(self, id: str) -> None:
        """Look at a breaker: what is due, and who may go on."""
        breakers = self._state.breakers
        row = breakers.rows.get(id)
        if row is None or row.state == CLOSED:
            if breakers.count(id) and id not in self._releasing:
                self._releasing.add(id)
                self._leader.proposer.submit(c.ReleaseAttempts(id))
            return
        if row.forced:
            return
        name = BreakerName(row.tenant, row.step_type, row.destination)
        left = row.until - self._leader.cluster_time
        if left <= 0:
            if row.state == HALF_OPEN and not breakers.count(id) and not self._probes.get(id):
                self._propose_transition(row, name, CLOSED, 0.0, "")  # nobody goes there any more
                return
            self._propose_transition(row, name, HALF_OPEN, self._rules.probe_s, "")
            return
        is_idle = not self._probes.get(id) and id not in self._releasing
        if row.state == HALF_OPEN and is_idle and breakers.count(id):
            self._releasing.add(id)
            self._leader.proposer.submit(c.ReleaseAttempts(id, self._rules.probes))
        if self._armed.get(id) != row.since:
            self._armed[id] = row.since
            self._leader.later_in_cluster_time(("breaker", id), left, lambda: self._on_timer(id, row.since))

    def _on_timer(self, id: str, since: float) -> None:
        if self._armed.get(id) == since:
            del self._armed[id]
        row = self._state.breakers.rows.get(id)
        if row is not None and row.since == since:
            self.reconcile(id)

    # ---- for people ------------------------------------------------------------------------------------------

    def views(self) -> list[BreakerView]:
        """Every breaker that is not closed or holds something, and those with calls in their window."""
        return breaker_views(self._state, self._windows, self._leader.cluster_time)

    def name_for(self, id: str) -> BreakerName | None:
        """What a breaker of `views` is for."""
        for view in self.views():
            if view.id == id:
                return BreakerName(view.tenant, view.step_type, view.destination)
        return None


def breaker_views(state: State, windows: CallWindows, now: float) -> list[BreakerView]:
    """Those that are open first, then by name."""
    counted = {name.id: (name, window.counts(now)) for name, window in windows.items()}
    views = []
    for id in {*state.breakers.rows, *counted}:
        row = state.breakers.rows.get(id)
        calls, failures, slow = counted[id][1] if id in counted else (0, 0, 0)
        if row is None and not calls:
            continue
        name = counted[id][0] if row is None else BreakerName(row.tenant, row.step_type, row.destination)
        view = BreakerView(
            id=id,
            tenant=name.tenant,
            step_type=name.step_type,
            destination=name.destination,
            state="closed" if row is None else row.state,
            since=row.since if row is not None else None,
            until=(row.until or None) if row is not None else None,
            forced=row is not None and row.forced,
            by=row.by if row is not None else "",
            claimed_by=row.claimed_by if row is not None else "",
            reason=row.reason if row is not None else "",
            calls=calls,
            failures=failures,
            slow=slow,
            parked=state.breakers.count(id),
        )
        views.append(view)
    return sorted(views, key=lambda v: (v.state == "closed", v.tenant, v.step_type, v.destination))
