"""The payment simulation with sagas, races, restarts and business keys. saga_checks.py has most of its checks.

A compensation is a logical write too, so the payment service detects one that takes effect twice. The operator also
sends signals, starts further orders, and resolves blocking writes from the service's ledger.
"""

from __future__ import annotations

import dataclasses
import json
import random
from collections import Counter
from itertools import takewhile

from node.coordinator.engine import StartOptions
from node.coordinator.leader.reads.cleanup_views import cleanup_view
from node.coordinator.operations import ResolveOperation
from node.coordinator.state.executions.saga import PERSON
from node.errors import RequestInvalid
from node.features.executions.explanations.why import explain_execution
from node.language import codec
from node.language.steps.base import HttpResponse
from tests.sim.coordinator.payment_workflows import ROOT
from tests.sim.coordinator.payment_world import NULL, PaymentWorld
from tests.sim.coordinator.saga_checks import Ending, HandlerRun, Run, SagaLedger, Site
from tests.sim.coordinator.saga_workflows import FINALLY, SIGNAL, SagaWorkflows

CONFLICT_RULES = ("reject", "use_existing", "replace", "queue")
STARTS_MAX = 4


class SagaWorld(PaymentWorld):
    generator = SagaWorkflows

    def __init__(self, seed, directory, **options):
        super().__init__(seed, directory, **options)
        self.service.trouble /= 2  # More executions should get far enough to have something to compensate.
        self.settings = dataclasses.replace(self.settings, flush_interval_s=0.2)  # This makes a seed cheaper.
        self.sagas = SagaLedger(self.workflows)
        self._holders = {}  # (workflow, business key) -> the live execution that has run a task with it
        self._running = set()  # the live executions that have run a task
        self._starts = 2

    def totals(self):
        statuses = Counter(run.status for run in self.sagas.runs.values())
        return super().totals() + self.sagas.seen + statuses

    # ---- observations

    def _place(self, x):
        caller = x.parent and Site(x.parent.id, self.workflows.callers[x.workflow_id], x.parent.path)
        self.sagas.runs[x.id] = Run(x.workflow_id, caller)
        if caller is None:
            return (x.id,)
        predecessor = x.saga and x.saga.restarted_from
        if predecessor in self.retried:
            self.retried.add(x.id)
        return (*self.write_at(*caller), "restarted") if predecessor else self.write_at(*caller)

    def write_at(self, id, step, path):
        """Omit a compensation's position in the cleanup, because a repeated compensation would have another one."""
        depth = self.sagas.handler_depth(step) if step in self.workflows.frames else None
        if depth is not None and self.workflows.frames[step][depth].id != FINALLY:
            path = path[:depth] + path[depth + 1 :]
        return super().write_at(id, step, path)

    def _applied(self, fx):
        super()._applied(fx)
        for x, plan in ((each.execution, each.definition.plan) for each in fx.finished):
            status = "restarted" if x.saga is not None and x.saga.restarted_as else x.status
            endings = self.sagas.runs[x.id].endings
            if x.generation in endings:
                continue  # A restarted node applies some entries again.
            endings[x.generation] = Ending(status, x.id in self._running, _unresolved(x, plan))
            self._running.discard(x.id)
            self._holders = {key: id for key, id in self._holders.items() if id != x.id}

    def _check_key(self, task):
        """A child that is reopened for its compensations does not wait for its key."""
        id, run = task.execution_id, self.sagas.runs[task.execution_id]
        has_key = "key" in self.workflows.payloads[run.workflow_id].get("policy", {})
        if has_key and not (run.endings and run.status == "completed"):
            key = run.workflow_id, codec.decode(task.context).get("order") if task.context else ""
            holder = self._holders.setdefault(key, id)
            self.require(holder == id, f"{holder} and {id} both hold the key {key}")

    def task_started(self, plan, task):
        self._check_key(task)
        self._running.add(task.execution_id)
        if task.resume is None:
            return
        step = plan.steps[plan.segments[task.segment].steps[0]].id
        site = Site(task.execution_id, step, task.path)
        if step.startswith("race"):
            winner = codec.decode(task.resume)
            self.require(self.sagas.winners.setdefault(site, winner) == winner, f"{site} has two winners")
        elif step.startswith("call") and b"\xa6status\xa9completed" in task.resume:
            self.sagas.awaited.add(site)

    async def send(self, engine, task, request):
        step = engine.state.definitions[task.plan_hash].program.last_steps[task.segment]
        site = Site(task.execution_id, step, task.path)
        if step in self.workflows.first_steps:
            self._check_input(self.sagas.owner_of(site), json.loads(request.body))
        response = await super().send(engine, task, request)
        if response.status != 200:
            return response
        self.sagas.confirmed.setdefault(site, self.clock.monotonic())
        return HttpResponse(200, {"content-type": "text/plain"}, _receipt(site).encode())

    def effect_applied(self, id, step, path):
        site, now = Site(id, step, path), self.clock.monotonic()
        owner = self.sagas.owner_of(site)
        if owner is None:
            self.sagas.effects[site] = now
            return
        generation = len(self.sagas.runs[owner.id].endings)
        times = self.sagas.handlers.setdefault(owner, HandlerRun(generation)).times
        # The operator may retry a handler's child after the handler was given up, so the order does not apply to it.
        children = takewhile(lambda each: each.id != owner.id, self.sagas.lineage(site))
        times.append(times[-1] if any(each.id in self.retried for each in children) else now)

    def _check_input(self, owner, given):
        if owner.step == FINALLY:
            self.sagas.finally_statuses[owner] = given["status"]
        elif owner.step.startswith("pay") and given["result"] is not None:
            self.require(given["result"] == _receipt(owner), f"{owner} was compensated with {given}")
        else:
            is_unknown = owner in self.supplied or self.workflows.policy(owner.step)["undo_if_in_doubt"]
            self.require(given["result"] or is_unknown, f"{owner} was compensated without its result")

    # ---- the operator

    async def _start(self, number, engine):
        if "key" not in self.workflows.payloads[ROOT]["policy"]:
            await super()._start(number, engine)
            return
        rng = random.Random(f"{self.seed} {number}")  # A repeated request must be the same.
        rule, inputs = rng.choice(CONFLICT_RULES), codec.encode({"order": rng.choice("aaab")})
        try:
            await super()._start(number, engine, inputs=inputs, options=StartOptions(on_conflict=rule))
        except RequestInvalid as error:
            self.require(
                (rule, error.detail_code) == ("reject", "key_in_use"), f"a start with {rule} got: {error}"
            )
        self.actions[rule] += 1

    async def _act(self, engine):
        rng, live = self.rng, list(engine.state.executions)
        if rng.random() < 0.5 and await self._resolve_a_write(engine):
            return
        if self._holders and self._starts < STARTS_MAX and rng.random() < 0.3:
            self._starts += 1
            await self._start(self._starts, engine)
        elif live and rng.random() < 0.15:
            await engine.signals.send(rng.choice(live), SIGNAL, NULL)
            self.actions["signal"] += 1
        else:
            await super()._act(engine)

    async def _resolve_a_write(self, engine):
        """Tell a blocked cleanup the truth about one write or child. Return False if no cleanup is blocked."""
        blocked = [x for x in engine.state.executions.values() if x.saga and x.saga.waits_for == PERSON]
        writes = [(x, write) for x in blocked for write in engine.executions.view(x).cleanup.in_doubt]
        if not writes:
            return False
        x, write = self.rng.choice(writes)
        site = Site(x.id, write.step, write.path)
        doubts = self.sagas.effects.keys() - self.sagas.confirmed.keys()
        has_effect = site in self.sagas.effects or any(site in self.sagas.lineage(each) for each in doubts)
        value = codec.encode(_receipt(site)) if has_effect else None
        self.note_supplied(*site)
        await engine.operations.execute(x.id, ResolveOperation(site.step, site.path, value))
        self.actions["resolve write"] += 1
        return True

    async def _wind_up(self, engine):
        while await self._resolve_a_write(engine):
            pass
        return await super()._wind_up(engine)

    async def _check_writes(self, engine):
        sagas = self.sagas
        sagas.check(self.retried, self.supplied)
        for id, run in sagas.runs.items():
            if list(run.endings.values())[-1].unresolved:
                text = (await explain_execution(engine, id)).text
                assert "given up" in text or "skipped" in text, f"`why` hides the cleanup of {id}: {text}"
        senders = [Site(*sender) for _, *sender in self.service.effects.values()]
        settled = [
            site
            for site in senders
            if any(each in self.supplied or each in sagas.handlers for each in sagas.lineage(site))
        ]
        # A parent shows a completed child whose compensation has failed, and the child shows its own writes.
        independent = [
            id
            for id, run in sagas.runs.items()
            if run.status == "restarted" or run.was_reopened or sagas.is_detached(id)
        ]
        await super()._check_writes(engine, settled=settled, independent=independent)


def _receipt(site):
    return f"receipt of {site.id} {site.step} {site.path}"


def _unresolved(x, plan):
    """Return the (step, loop path) of each handler that an ended execution's `cleanup` shows as failed or skipped."""
    cleanup = x.saga and cleanup_view(x, x.saga, plan)
    if cleanup is None:
        return frozenset()
    found = {(each.step, each.path) for each in (*cleanup.failures, *cleanup.skipped)}
    if cleanup.finally_status == "failed" or (cleanup.finally_status, x.status) == ("skipped", "terminated"):
        found.add((FINALLY, ()))
    return frozenset(found)
