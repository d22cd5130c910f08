"""A coordinator that leads, in this process, with a clock to move. Its chores are done when a test says so."""

from __future__ import annotations

import contextlib
import itertools
import time

from node.coordinator.clock import SystemClock
from node.coordinator.run import commands as core
from node.coordinator.settings import Settings
from node.coordinator.state.holds import Hold
from node.coordinator.state.invariants import check_invariants
from node.coordinator.state.key_rows import KeyRow
from node.coordinator.state.members import Member
from node.features.erasure import questions as q
from node.features.erasure import state as c
from node.features.erasure.erasing import Erasing
from node.features.erasure.retention import Retention
from node.features.erasure.rows import SCRUBS
from node.values.class_keys import digests_of, new_seed
from node.values.marked import classes_text
from tests.unit.coordinator import plans
from tests.unit.coordinator.rig import running
from workflow.messages import NewKey, RetryPolicy, StepPolicy

DAY = 86_400.0
TENANT = "default"
ANN, BOB, CEM = (digests_of(b"key", [f"{name}@example.org"]) for name in ("ann", "bob", "cem"))
CLASSES = ("payment", "personal")
PLAN = plans.chain(1, policy=StepPolicy(retry=RetryPolicy(max_attempts=1), on_exhausted="dead_letter"))
_numbers = itertools.count(1)


class MovedClock:
    ahead_s = 0.0
    wall = staticmethod(time.time)

    def monotonic(self):
        return SystemClock.monotonic() + self.ahead_s


class Office:
    def __init__(self, leader):
        self.leader, self.state, self.do = leader, leader.state, leader.propose
        self.erasing, self.retention = Erasing(leader), Retention(leader)

    def wait(self, seconds):
        self.leader.clock.ahead_s += seconds

    def ended(self, subjects, workflow="w", **more):
        """The row of an execution that has just ended."""
        id, now = next(_numbers).to_bytes(13, "big"), int(self.leader.cluster_clock.now())
        self.state.key_rows.add(
            id, KeyRow(TENANT, classes_text(CLASSES), new_seed(), subjects, workflow, now, **more)
        )
        return id

    def batch(self, *people):
        """Its row, and those of its items."""
        id = self.ended(b"")
        for each in people:
            self.state.key_rows.add(id + each[:8], KeyRow(TENANT, subjects=each, feeds=(id,)))
        return id, *[id + each[:8] for each in people]

    async def start(self, subjects, **more):
        id = next(_numbers).to_bytes(13, "big")
        start = plans.start(PLAN, id.hex(), row=NewKey(id, new_seed(), subjects, CLASSES), **more)
        await self.do(start, first=plans.put(PLAN))
        return id

    async def end(self, id, result=None):
        await self.do(core.Completed(id.hex(), 0, (), 1, result or plans.done(PLAN, 0)))

    async def join(self, node):
        _, token = await self.leader.create_token("voter", 60, 1)
        await self.leader.admit(
            token.hash, Member(node, f"{node}:1", "", "voter", "1", 1, None, {}, level=c.LEVEL)
        )

    async def hold(self, name, **what):
        return await self.do(c.PutHold(TENANT, name, Hold("court", "lea", **what)))

    async def release(self, name):
        await self.do(c.ReleaseHold(TENANT, name))

    async def ask(self, subject, *, now=False, shared=False, key=""):
        change = q.AskErasure(TENANT, subject, "request", now, shared, key or str(next(_numbers)))
        return int((await change.answer(self.leader, False))["id"][3:])

    async def erase(self, subject, **how):
        return await self.step(await self.ask(subject, **how))

    async def step(self, number=1):
        """The erasure after the leader's next look."""
        self.wait(10)
        await self.erasing.step()
        check_invariants(self.state)
        self.state.holds.check_invariants()
        return await q.GetErasure(TENANT, number).answer(self.leader)

    async def confirm(self, node):
        await self.do(c.ConfirmScrub(node, SCRUBS.of(self.state).last.number))

    def opens(self, *ids, name="personal"):
        return [bool(self.state.key_rows.part(id, name)) for id in ids]

    def barred(self, *ids):
        return [self.state.key_rows.get(id).is_barred for id in ids]


def waits(erasure):
    return {each["kind"]: each["names"] for each in erasure["waits_for"]}


@contextlib.asynccontextmanager
async def in_office(directory, signer=None, log=None, **settings):
    given = {"settings": Settings(**settings), "clock": MovedClock(), "log": log}
    async with running(directory, {"plan": PLAN}, capacity=0, level=c.LEVEL, **given) as rig:
        rig.engine.signer = lambda: signer
        yield Office(rig.engine)
