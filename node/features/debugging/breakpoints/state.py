"""The commands that add, extend and remove breakpoints. The coordinator owns the table, as its run rule reads it."""

from __future__ import annotations

from msgspec import Struct
from msgspec.structs import replace

from node.coordinator.run.interventions.breakpoints import timer_of
from node.coordinator.run.transition import Transition
from node.coordinator.state.commands import AuditDescription, Command
from node.coordinator.state.executions.breakpoints import (
    Breakpoint,
    BreakpointKey,
    breakpoint_s_max,
    breakpoints_max,
)
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.state import State, scope_at
from node.feature_levels import BREAKPOINTS_LEVEL


class PausedStepView(Struct, frozen=True, array_like=True):
    """A step that is paused at a breakpoint."""

    execution_id: str
    step: str
    path: tuple[int, ...]
    since: float


class BreakpointView(Struct, frozen=True, array_like=True):
    """A breakpoint as queries return it. `when` and `problem` may be "". `held` lists the longest-paused
    step first.
    """

    id: str
    workflow_id: str
    step: str
    when: str
    most: int
    created_at: float
    created_by: str
    expires_at: float
    problem: str
    held: list[PausedStepView]


def view_of(state: State, key: BreakpointKey) -> BreakpointView:
    """Return the view of a breakpoint, which must exist."""
    row, held = state.breakpoints[key], []
    for id, spots in state.breakpoints.paused_attempts.get(key, {}).items():
        x = state.executions[id]
        for segment, path in spots:
            scope = scope_at(x, state.definitions[x.plan].program, segment, path)
            assert scope is not None, "the index has what is held"
            held.append(PausedStepView(id, row.step, path, scope.attempts[segment].since))
    held.sort(key=lambda each: (each.since, each.execution_id, each.path))
    terms = row.workflow_id, row.step, row.when, row.most
    return BreakpointView(key[1], *terms, row.created_at, row.created_by, row.expires_at, row.problem, held)


def not_found_message(id: str) -> str:
    """Return the error message for a breakpoint that does not exist."""
    return f"there is no breakpoint {id[:100]!r}: it may have expired, or have been removed"


class AddBreakpoint(Command, frozen=True, tag=412):
    """Adds a breakpoint and sets the times of `row`. An identical breakpoint with this ID is left unchanged."""

    feature_level = BREAKPOINTS_LEVEL
    tenant: str
    id: str
    row: Breakpoint
    for_s: float

    def apply(self, t: Transition) -> BreakpointView:
        rows, key, new = t.state.breakpoints, (self.tenant, self.id), self.row
        known = rows.get(key)
        if known is None:
            if sum([tenant == self.tenant for tenant, _ in rows]) >= breakpoints_max:
                text = f"there are {breakpoints_max} breakpoints (limit breakpoints_max): remove one"
                raise Refusal("conflict", text)
            row = rows[key] = replace(new, created_at=t.now, expires_at=t.now + self.for_s)
            t.fx.timers.append(timer_of(key, row.expires_at))
        elif _settings(known) != _settings(new):
            raise Refusal("conflict", "the key of this request has made another breakpoint: take a new key")
        return view_of(t.state, key)

    def audit_description(self) -> AuditDescription:
        row = self.row
        return AuditDescription(
            "addBreakpoint", self.id, f"{row.workflow_id} step {row.step}{_data_classes_note(row)}"
        )


class ExtendBreakpoint(Command, frozen=True, tag=413):
    """Extends a breakpoint to at least `for_s` from now, up to a day after its creation.

    Its condition loses access to any data class that is not in `classes`.
    """

    feature_level = BREAKPOINTS_LEVEL
    tenant: str
    id: str
    for_s: float
    classes: tuple[str, ...]

    def apply(self, t: Transition) -> BreakpointView:
        key = self.tenant, self.id
        row = _row(t, key)
        until = max(row.expires_at, min(t.now + self.for_s, row.created_at + breakpoint_s_max))
        classes = tuple([name for name in row.classes if name in self.classes])
        t.state.breakpoints[key] = replace(row, expires_at=until, classes=classes)
        if until != row.expires_at:
            t.fx.timers_cleared.append(timer_of(key, row.expires_at))
            t.fx.timers.append(timer_of(key, until))
        return view_of(t.state, key)

    def audit_description(self) -> AuditDescription:
        return AuditDescription("extendBreakpoint", self.id)


class RemoveBreakpoint(Command, frozen=True, tag=414):
    """Expires a breakpoint, so that its timer resumes the steps that only it pauses. Returns it with its
    paused steps.
    """

    feature_level = BREAKPOINTS_LEVEL
    tenant: str
    id: str
    by: str

    def apply(self, t: Transition) -> BreakpointView:
        key = self.tenant, self.id
        row, rows = _row(t, key), t.state.breakpoints
        view = view_of(t.state, key)
        t.fx.timers_cleared.append(timer_of(key, row.expires_at))
        if key in rows.paused_attempts:
            rows[key] = replace(row, expires_at=t.now, removed_by=self.by)
            t.fx.timers.append(timer_of(key, t.now))
        else:
            del rows[key]
        return view

    def audit_description(self) -> AuditDescription:
        return AuditDescription("removeBreakpoint", self.id)


def _row(t: Transition, key: BreakpointKey) -> Breakpoint:
    row = t.state.breakpoints.get_active(key, t.now)
    if row is None:
        raise Refusal("not_found", not_found_message(key[1]))
    return row


def _settings(row: Breakpoint) -> tuple[str, str, str, int]:
    return row.workflow_id, row.step, row.when, row.most


def _data_classes_note(row: Breakpoint) -> str:
    return f", with a condition that may see {' '.join(row.classes)}" if row.classes else ""
