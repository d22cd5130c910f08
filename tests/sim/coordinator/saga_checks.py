"""Checks compensations and `finally` steps against the requests that the payment service has received.

The expected outcome of a write follows from the generated structure, the winners that the workers were given, and the
final statuses. The engine's own account of a cleanup is used only to excuse a compensation that it shows as unresolved.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from dataclasses import dataclass, field
from itertools import permutations
from typing import NamedTuple

from tests.sim.coordinator.saga_workflows import FINALLY, SagaWorkflows

NEVER, MAY, MUST = range(3)


class Site(NamedTuple):
    """A step in one loop iteration of one execution."""

    id: str
    step: str
    path: tuple[int, ...]


class Ending(NamedTuple):
    """One end of an execution. A retry, or the compensation of a completed child, leads to another one."""

    status: str  # or "restarted"
    has_run: bool  # whether a worker has started one of its tasks since the previous ending
    unresolved: frozenset  # the (step, loop path) of each handler that is shown as failed or skipped


@dataclass
class Run:
    """The facts about one execution."""

    workflow_id: str
    caller: Site | None  # the `sub_workflow` step
    endings: dict[int, Ending] = field(default_factory=dict)  # by generation

    @property
    def status(self) -> str:
        """The execution's own final status, from before its parent may have compensated it."""
        statuses = [ending.status for ending in self.endings.values()]
        return "completed" if "completed" in statuses else statuses[-1]

    @property
    def was_reopened(self) -> bool:
        """Whether the execution completed, and later compensated its writes for its parent."""
        return self.status != list(self.endings.values())[-1].status


@dataclass
class HandlerRun:
    """The effects of one compensation, or of one run of the `finally` steps."""

    generation: int
    times: list[float] = field(default_factory=list)


class SagaLedger:
    """Collects the observations of one run, and checks them when all executions have ended."""

    def __init__(self, workflows: SagaWorkflows) -> None:
        self.workflows = workflows
        self.runs: dict[str, Run] = {}
        self.effects: dict[Site, float] = {}  # the time of each effect in the normal flow
        self.confirmed: dict[Site, float] = {}  # the time of each write's first successful response
        self.handlers: dict[Site, HandlerRun] = {}  # by the result of `owner_of`
        self.finally_statuses: dict[Site, str] = {}
        self.winners: dict[Site, str] = {}  # by race
        self.awaited: set[Site] = set()  # the `sub_workflow` steps that have received a completed child
        self.seen: Counter[str] = Counter()

    # ---- structure

    def handler_depth(self, step: str) -> int | None:
        """Return the position of the handler's index in a step's loop path, or None in the normal flow."""
        kinds = [frame.kind for frame in self.workflows.frames[step]]
        return kinds.index("handler") if "handler" in kinds else None

    def owner_of(self, site: Site) -> Site | None:
        """Return the step that a write compensates. For `finally`, the path is the handler's index."""
        depth = self.handler_depth(site.step)
        if depth is None:
            caller = self.runs[site.id].caller
            return caller and self.owner_of(caller)
        owner = self.workflows.frames[site.step][depth].id
        return Site(site.id, owner, site.path[: depth if owner else 1])

    def lineage(self, site: Site) -> list[Site]:
        """Return the step, and then the `sub_workflow` steps above it."""
        caller = self.runs[site.id].caller
        return [site, *self.lineage(caller)] if caller else [site]

    def is_detached(self, id: str) -> bool:
        """Return whether the execution was started with `wait: false`."""
        caller = self.runs[id].caller
        return caller is not None and self._mode(caller.step) == "detached"

    def _mode(self, call: str) -> str:
        data = self.workflows.steps[call]["data"]
        return "detached" if data.get("wait") is False else data.get("on_cancel", "cancel")

    def _branches(self, site: Site) -> dict[Site, int]:
        """Return the races around a step, each with the need to compensate the step because of that race."""
        found, depth = {}, 0
        for frame in self.workflows.frames[site.step]:
            depth += frame.kind == "loop"
            if frame.kind == "branch":
                race = Site(site.id, frame.id, site.path[:depth])
                winner, last = self.winners.get(race), self.workflows.last_steps[frame.id][frame.branch]
                # A race can be decided, and then be stopped before a worker has seen the winner.
                found[race] = MAY if winner is None else NEVER if winner == last else MUST
        return found

    def _trail(self, site: Site) -> list[tuple[str, str, int]]:
        """Return the execution, step and iteration of each loop and call from the root down to a step."""
        trail = []
        for each in reversed(self.lineage(site)):
            loops = [frame.id for frame in self.workflows.frames[each.step] if frame.kind == "loop"]
            trail += [(each.id, loop, index) for loop, index in zip(loops, each.path, strict=True)]
            trail.append((each.id, each.step, 0))
        return trail

    def _common_execution(self, earlier: Site, later: Site) -> str | None:
        """Return the execution in which `later` depends on `earlier`, or None if it does not depend on it."""
        for first, second in zip(self._trail(earlier), self._trail(later), strict=False):
            if first == second:
                continue
            if first[:2] == second[:2]:
                is_after = self.workflows.steps[first[1]]["type"] == "while_loop" and first[2] < second[2]
            else:
                is_after = first[0] == second[0] and self.workflows.leads_to(first[1], second[1])
            return first[0] if is_after else None
        return None

    # ---- expectations

    def _need(self, site: Site, retried: set[str]) -> int:
        """Return whether an effect must, may, or must never be compensated."""
        run = self.runs[site.id]
        need = max(self._branches(site).values(), default=NEVER)
        if run.status in ("failed", "cancelled", "terminated"):
            return MUST
        call = run.caller
        if run.status == "restarted" or call is None or self.is_detached(site.id):
            return need
        if "undo" in self.workflows.policy(call.step):
            return need
        return max(need, min(self._need(call, retried), self._attachment(site.id, retried)))

    def _attachment(self, child: str, retried: set[str]) -> int:
        """Return `MAY` if the parent may have given the completed child up, and otherwise `MUST`."""
        call = self.runs[child].caller
        is_loose = self._mode(call.step) == "abandon" or child in retried
        return MAY if is_loose and call not in self.awaited else MUST

    def _compensable(self, retried: set[str]) -> dict[Site, int]:
        """Return the steps with `undo` that have taken effect, each with the need to compensate it."""
        found = dict.fromkeys(self.effects, MUST)
        for id, run in self.runs.items():
            if self.is_detached(id):
                found[run.caller] = MUST
            elif run.caller is not None and run.status == "completed":
                found[run.caller] = self._attachment(id, retried)
        return {
            site: min(limit, self._need(site, retried))
            for site, limit in found.items()
            if "undo" in self.workflows.policy(site.step)
        }

    def _is_shown_as_unresolved(self, site: Site) -> bool:
        for each in self.lineage(site):
            if any(each[1:] in ending.unresolved for ending in self.runs[each.id].endings.values()):
                return True
        return False

    # ---- checks

    def check(self, retried: set[str], supplied: dict[Site, float]) -> None:
        """`retried` are the executions that the operator has retried, and `supplied` the writes that it resolved."""
        needs = self._compensable(retried)
        compensations = {site: run for site, run in self.handlers.items() if site.step != FINALLY}
        for site, need in needs.items():
            expected = self.workflows.writes_from(self.workflows.policy(site.step)["undo"])
            count = len(compensations[site].times) if site in compensations else 0
            if count != expected and (count or need == MUST):
                assert self._is_shown_as_unresolved(site), (
                    f"{site} was not compensated: {count} of {expected} writes took effect"
                )
                self.seen["unresolved"] += 1
        for site in compensations:
            is_safe = self.workflows.policy(site.step)["undo_if_in_doubt"]
            assert site in needs or is_safe, f"{site} was compensated, but had not taken effect"
            assert self._need(site, retried) != NEVER, f"{site} was compensated, but is still needed"
            self._check_doubts(site, retried, supplied)
            self.seen["compensations"] += 1
            self.seen["compensated losers"] += MUST in self._branches(site).values()
        for earlier, later in permutations(compensations, 2):
            if self._waits_for(earlier, later, retried):
                self.seen["ordered pairs"] += 1
                assert compensations[later].times[-1] <= compensations[earlier].times[0], (
                    f"{earlier} was compensated before {later}, which depends on it"
                )
        self._check_finally(compensations)

    def _waits_for(self, earlier: Site, later: Site, retried: set[str]) -> bool:
        """Return whether the compensation of `earlier` has to wait until that of `later` has ended."""
        common = self._common_execution(earlier, later)
        if common is None or not self._is_attached(later, common, retried):
            return False
        outer = {race: need for each in self.lineage(later) for race, need in self._branches(each).items()}
        for each in self.lineage(earlier):
            if any(need != NEVER and race not in outer for race, need in self._branches(each).items()):
                return False  # It may have lost a race that does not include the later step.
            if each.id == common:
                return True
            if self.runs[each.id].status != "completed":
                return False  # The child has compensated its own writes, and its parent has continued.
        raise AssertionError("the common execution is an ancestor")

    def _is_attached(self, site: Site, ancestor: str, retried: set[str]) -> bool:
        """Return whether the ancestor waits for all executions between itself and the step."""
        for each in self.lineage(site):
            if each.id == ancestor:
                return True
            call = self.runs[each.id].caller
            if call is None or self._mode(call.step) != "cancel" or each.id in retried:
                return False
        return False

    def _check_doubts(self, site: Site, retried: set[str], supplied: dict[Site, float]) -> None:
        """Check that a compensation has waited for each write whose success the engine could not know."""
        if any(need != NEVER for need in self._branches(site).values()):
            return  # The other writes of the execution may still have been running.
        started = self.handlers[site].times[0]
        for write, at in self.effects.items():
            is_relevant = write.id == site.id or self._waits_for(site, write, retried)
            if not is_relevant or at > started or self.confirmed.get(write, started + 1) <= started:
                continue
            is_settled = any(
                self.workflows.policy(each.step).get("undo_if_in_doubt")
                or supplied.get(each, started + 1) <= started
                for each in self.lineage(write)
            )
            self.seen["doubts before a compensation"] += 1
            assert is_settled, f"{site} was compensated while {write} was in doubt"

    def _check_finally(self, compensations: dict[Site, HandlerRun]) -> None:
        found = defaultdict(list)
        for site, handler in self.handlers.items():
            if site.step == FINALLY:
                found[site.id, handler.generation].append(site)
        for id, run in self.runs.items():
            first = self.workflows.finally_steps.get(run.workflow_id)
            has_completed = False
            for generation, ending in run.endings.items() if first else ():
                sites = found[id, generation]
                is_due = ending.status != "restarted" and not has_completed
                has_completed |= ending.status == "completed"
                assert len(sites) <= is_due, f"the finally steps of {id} ran too often: {sites}"
                times = self.handlers[sites[0]].times if sites else []
                if is_due and ending.has_run and len(times) != self.workflows.writes_from(first):
                    assert (FINALLY, ()) in ending.unresolved, f"the finally steps of {id} did not run"
                if not sites:
                    continue
                self.seen["finally"] += 1
                status = self.finally_statuses[sites[0]]
                assert ending.status in (status, "terminated"), f"the finally steps of {id} saw {status}"
                for site, handler in compensations.items():
                    if site.id == id and handler.generation <= generation:
                        assert handler.times[-1] <= times[0], f"the finally steps ran before {site}"
