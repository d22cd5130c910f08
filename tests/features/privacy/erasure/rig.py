"""An in-process leader with a controllable clock. Its background jobs run only when a test calls them."""

from __future__ import annotations

import contextlib
import itertools
import time

from node.coordinator.clock import SystemClock
from node.coordinator.run import commands as core
from node.coordinator.settings import Settings
from node.coordinator.state.cluster.members import ClusterMember
from node.coordinator.state.invariants import check_invariants
from node.features.privacy.erasure import queries as q
from node.features.privacy.erasure import state as c
from node.features.privacy.erasure.driver import ErasureDriver
from node.features.privacy.erasure.retention import RetentionSweeper
from node.features.privacy.erasure.rows import SCRUBS
from node.features.privacy.protection.key_rows import key_rows_of
from node.features.privacy.protection.legal_holds import HOLDS, LegalHold
from node.language.messages import NewDataKey, RetryPolicy, StepPolicy
from node.schema.feature_levels import LEVEL_0_23
from node.values.class_keys import hash_subjects, new_seed
from node.values.classified_format import encode_classes
from node.values.key_row_format import KeyRow
from tests.unit.coordinator import plans
from tests.unit.coordinator.rig import raise_level, running

DAY = 86_400.0
TENANT = "default"
ANN, BOB, CEM = (hash_subjects(b"key", [f"{name}@example.org"]) for name in ("ann", "bob", "cem"))
CLASSES = ("payment", "personal")
PLAN = plans.chain(1, policy=StepPolicy(retry=RetryPolicy(max_attempts=1), on_exhausted="dead_letter"))
_numbers = itertools.count(1)


class MovedClock:
    ahead_s = 0.0
    wall = staticmethod(time.time)

    def monotonic(self):
        return SystemClock.monotonic() + self.ahead_s


class ErasureRig:
    def __init__(self, leader):
        self.leader, self.state, self.do = leader, leader.state, leader.commands.propose
        self.erasing, self.retention = ErasureDriver(leader), RetentionSweeper(leader)

    def wait(self, seconds):
        self.leader.clock.ahead_s += seconds

    def ended(self, subjects, workflow="w", **more):
        """Add the key row of an execution that has just ended, and return its ID."""
        id, now = next(_numbers).to_bytes(13, "big"), int(self.leader.cluster_clock.now())
        key_rows_of(self.state).add(
            id, KeyRow(TENANT, encode_classes(CLASSES), new_seed(), subjects, workflow, now, **more)
        )
        return id

    def batch(self, *people):
        """Add a batch with one item per person. Return the ID of its key row, followed by those of the items."""
        id = self.ended(b"")
        for each in people:
            key_rows_of(self.state).add(id + each[:8], KeyRow(TENANT, subjects=each, feeds=(id,)))
        return id, *[id + each[:8] for each in people]

    async def start(self, subjects, **more):
        id = next(_numbers).to_bytes(13, "big")
        start = plans.start(PLAN, id.hex(), row=NewDataKey(id, new_seed(), subjects, CLASSES), **more)
        await self.do(start, first=plans.put(PLAN))
        return id

    async def end(self, id, result=None):
        await self.do(core.Completed(id.hex(), 0, (), 1, result or plans.done(PLAN, 0)))

    async def join(self, node):
        _, token = await self.leader.cluster.create_token("voter", 60, 1)
        await self.leader.cluster.admit(
            token.hash,
            ClusterMember(node, f"{node}:1", "", "voter", "1", 1, None, {}, level=LEVEL_0_23),
        )

    async def hold(self, name, **what):
        return await self.do(c.PutLegalHold(TENANT, name, LegalHold("court", "lea", **what)))

    async def release(self, name):
        await self.do(c.ReleaseLegalHold(TENANT, name))

    async def ask(self, subject, *, now=False, shared=False, key=""):
        change = q.RequestErasureMutation(TENANT, subject, "request", now, shared, key or str(next(_numbers)))
        return int((await change.execute(self.leader, False))["id"][3:])

    async def erase(self, subject, **how):
        return await self.step(await self.ask(subject, **how))

    async def step(self, number=1):
        """Run the leader's next erasure pass, and return the erasure."""
        self.wait(10)
        await self.erasing.step()
        check_invariants(self.state)
        HOLDS.of(self.state).check_invariants()
        return await q.GetErasure(TENANT, number).execute(self.leader)

    async def confirm(self, node):
        await self.do(c.ConfirmScrub(node, SCRUBS.of(self.state).last.number))

    def opens(self, *ids, name="personal"):
        return [bool(key_rows_of(self.state).part(id, name)) for id in ids]

    def barred(self, *ids):
        return [key_rows_of(self.state).get(id).is_barred for id in ids]


def waits(erasure):
    return {each["kind"]: each["names"] for each in erasure["waits_for"]}


@contextlib.asynccontextmanager
async def erasure_rig(directory, signer=None, log=None, **settings):
    given = {"settings": Settings(**settings), "clock": MovedClock(), "log": log}
    async with running(directory, {"plan": PLAN}, capacity=0, level=LEVEL_0_23, **given) as rig:
        await raise_level(rig.engine, LEVEL_0_23)  # This also registers the voter n1.
        rig.engine.signer = lambda: signer
        yield ErasureRig(rig.engine)
