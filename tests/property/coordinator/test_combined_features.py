"""Random logs that use breakpoints, canary releases, budgets, regions and personal data in one state.

Commands and tables are found by name, and nested rows are tuples that `Machine` decodes. The same generator can
therefore record logs for tests/equivalence in a checkout with a different layout.
"""

from __future__ import annotations

from random import Random
from types import SimpleNamespace
from typing import Any, Final

import pytest
from msgspec.structs import replace

from node.authorization.caller import Caller
from node.coordinator.run.interventions.operation_rules import build_fork
from node.coordinator.state.executions.execution import Execution, Gate, Stage, encode_execution
from node.coordinator.state.executions.scopes import scopes_of
from node.features import schema
from node.features.debugging.breakpoints.state import Continue
from node.features.workflows.releases.state import (
    ApplyCanaryVerdict,
    BeginRelease,
    CountRefusedStart,
    CountSlow,
    RollBack,
    SetSlowThreshold,
    SteerRelease,
)
from node.identity.sites import Site
from node.language import codec
from node.language.messages import (
    ClassifiedDataUse,
    Concurrency,
    NewDataKey,
    RateLimit,
    SegmentResult,
    StepPolicy,
    Usage,
    WorkflowClassification,
)
from node.schema import feature_levels as levels
from node.values.class_keys import SEED_BYTES
from node.values.classified_format import ROW_BYTES
from node.values.data_subjects import DIGEST_BYTES
from tests.seeds import examples
from tests.unit.coordinator.cluster.test_members import HASH, member, token
from tests.unit.coordinator.plans import Machine, Seg, done, failed, make_plan, retrying, spawns, start, waits

c: Final = SimpleNamespace(**{command.__name__: command for command in schema().commands})
TABLES: Final[dict[str, Any]] = {table.name: table for table in schema().tables}
TENANT: Final = "default"
ANN: Final = Caller("ann", TENANT, "admin", "token")
REGIONS: Final = ("ap", "eu", "us")  # each has one voter, which is named after it
SUBJECTS: Final = (b"a" * DIGEST_BYTES, b"b" * DIGEST_BYTES)
CLASSES: Final = ("payment", "personal")
FIRST_LEVELS: Final = (levels.LEVEL_0_22, levels.LEVEL_0_23, *[schema().level] * 3)
DEAD_LETTER: Final = StepPolicy(on_exhausted="dead_letter")
LIMITED: Final = StepPolicy(concurrency=Concurrency(1), rate=RateLimit(0.5))
VERSIONS: Final = {
    "parent": (
        make_plan(
            [Seg(effect="wait", policy=retrying(2)), Seg(effect="write", after=[0], policy=DEAD_LETTER)]
        ),
        replace(
            make_plan([Seg(body=1), Seg(effect="wait", scope=1)]),
            concurrency=Concurrency(2),
            marks=WorkflowClassification(("inputs.email",), {"*": CLASSES}),
        ),
    ),
    "child": (
        make_plan([Seg(effect="read", policy=LIMITED), Seg(effect="write")]),
        replace(make_plan([Seg(steps=2, policy=DEAD_LETTER)]), rate=RateLimit(0.2)),
    ),
}


class CombinedLog:
    """Applies random commands to a cluster that starts at `level` and may be upgraded."""

    def __init__(self, seed: int, level: int) -> None:
        self.rng = Random(seed)
        self.machine = Machine(*[plan for plans in VERSIONS.values() for plan in plans])
        self.state = self.machine.state
        self.timers: dict[Any, None] = {}
        self.ended: dict[str, Execution] = {}
        self.key_rows: list[bytes] = []
        self.machine.do(token(uses=len(REGIONS)))
        for name in REGIONS:
            m = member(name, labels=Site(name).labels(), level=schema().level)
            up = c.MemberUp(name, m.address, m.api_address, m.role, m.version, 4, None, m.labels, m.level)
            self.machine.do(c.AdmitMember(HASH, m), up)
        self.machine.do(c.RaiseLevel(level))
        for name, plans in VERSIONS.items():
            self.machine.do(*[c.RegisterWorkflow(name, plan.hash, "", "") for plan in plans])

    def one(self, *choices: Any) -> Any:
        return self.rng.choice(choices)

    def new_id(self) -> str:
        return self.rng.randbytes(ROW_BYTES).hex()

    def new_key(self, id: str) -> NewDataKey:
        self.key_rows.append(bytes.fromhex(id))
        return NewDataKey(self.key_rows[-1], self.rng.randbytes(SEED_BYTES), self.one(*SUBJECTS), CLASSES)

    def step(self) -> None:
        """Apply one batch. `Machine` checks the invariants after it."""
        kinds = [self.region, self.operation, self.retry_or_fork]
        kinds += [self.breakpoint, self.release, self.personal_data, self.timer] * 2
        kinds += [self.start, self.budget] * 3 + [self.report] * 12
        # `Machine` requires a lone command to write to one partition, which the erasure commands do not.
        commands, size = [], self.one(2, 2, 4)
        while len(commands) < size:
            command = self.rng.choice(kinds)()
            if command is not None and command.feature_level <= max(
                self.state.level, levels.SERVED_LEVEL_MIN
            ):
                commands.append(command)
        if self.rng.random() < 0.005:
            commands.append(c.RaiseLevel(schema().level))
        self.machine.finished.clear()  # a retried execution ends again
        fx = self.machine.do(
            *commands, after=self.one(0, 0, 1, 5), chance=self.rng.random(), by=self.one(None, ANN)
        )
        for timer in fx.timers_cleared:
            self.timers.pop(timer, None)
        self.timers |= dict.fromkeys(fx.timers)
        self.ended |= self.machine.finished

    def start(self) -> Any:
        if len(self.state.executions) >= 10:
            return self.operation()
        id, name, version = self.new_id(), self.one(*VERSIONS), self.one(1, 2)
        plan = VERSIONS[name][version - 1]
        return start(
            plan,
            id,
            workflow_id=name,
            workflow_version=version,
            priority=self.one(5, 5, 9),
            timeout_s=self.one(0.0, 60.0),
            row=self.new_key(id) if plan.marks or self.one(True, False) else None,
            label=self.one("live", "live", ""),
        )

    def attempts(self, *stages: Stage) -> list[tuple[Execution, tuple[int, ...], Any]]:
        return [
            (x, scope.path, attempt)
            for x in self.state.executions.values()
            for scope in scopes_of(x)
            for attempt in scope.attempts.values()
            if attempt.stage in stages
        ]

    def report(self) -> Any:
        if not (running := self.attempts(Stage.QUEUED, Stage.ACTIVE)):
            return None
        x, path, attempt = self.one(*running)
        key = x.id, attempt.segment, path, attempt.number
        if attempt.stage == Stage.QUEUED:
            return c.GrantWrites([key])
        if self.rng.random() < 0.1:
            return self.one(c.Lost(*key, "runner_died", "", True), c.AttemptWithheld(*key))
        marked = self.one(None, ClassifiedDataUse(CLASSES, ("example.org",))) if x.key_rows else None
        result = replace(self.result(x, attempt), usage=Usage(5, 4, 3, 2, 1), marked=marked)
        return c.Completed(*key, result, node=self.one(*REGIONS))

    def result(self, x: Execution, attempt: Any) -> SegmentResult:
        plan, segment = self.state.definitions[x.plan].plan, attempt.segment
        if self.rng.random() < 0.2:
            return failed(None, retryable=self.one(True, False))
        if attempt.resume is not None:
            return done(plan, segment)
        if attempt.stop is None and self.one(True, False):
            return waits(plan, segment, "breakpoint", name="bp-1 bp-2 bp-3")
        if plan.segments[segment].body:
            return spawns(plan, segment, [b"\x01", b"\x02"])
        if plan.segments[segment].effect != "wait":
            return done(plan, segment)
        if self.one(True, False, False):
            return waits(plan, segment, duration_s=10.0)
        request = codec.encode({"workflow_id": "child", "marks": ""})
        key = self.new_key(self.new_id()) if x.key_rows else None
        return waits(plan, segment, "child", name="child", data=request, key=key)

    def timer(self) -> Any:
        if not (due := [timer for timer in self.timers if timer.due <= self.machine.now]):
            return None
        del self.timers[due[0]]
        key = due[0].key
        return c.TimerFired(key.id, key.segment, key.path, key.attempt)

    def operation(self) -> Any:
        paused = [x.id for x in self.state.executions.values() if x.paused]
        id = self.one("unknown", *self.state.executions, *paused * 5)
        dead = [attempt.dead for _, _, attempt in self.attempts(*Stage) if attempt.dead]
        return self.one(
            *[kind(id, "ann", "", self.new_id()) for kind in (c.Pause, c.Resume, c.Resume, c.Terminate)],
            c.Cancel(id, ""),
            self.one(c.RedriveDeadLettersCommand, c.PurgeDeadLettersCommand)(dead[:1]),
        )

    def retry_or_fork(self) -> Any:
        if not self.ended:
            return None
        x, id = self.ended.pop(self.one(*self.ended)), self.new_id()
        if x.status == "failed" and self.one(True, True, False):
            return c.Revive(x.id, encode_execution(x), "ann", "", id)
        step = self.one("s0", "s1")
        fork = build_fork(x, self.state.definitions[x.plan].program, step, id=id, inputs=None, results={})
        if isinstance(fork, str):
            return None
        row = self.new_key(id) if x.key_rows else None
        return c.Fork(id, encode_execution(fork), step, TENANT, "ann", "", row=row)

    def breakpoint(self) -> Any:
        if (paused := self.attempts(Stage.BREAKPOINT)) and self.one(True, False):
            x, path, attempt = self.one(*paused)
            step = self.state.definitions[x.plan].plan.step_ids.index(attempt.stop.step)
            return self.one(
                Continue(x.id, attempt.stop.step, path, self.one(None, b"\x02"), "ann", "", self.new_id()),
                c.SkipStep(x.id, step, path, b"\x03", "ann", "", self.new_id()),
            )
        id, paused_max = self.one("bp-1", "bp-2", "bp-3"), self.one(1, 5)
        row = self.one(*VERSIONS), self.one("s0", "s1"), "", paused_max, 0.0, "ann", 0.0
        add = c.AddBreakpoint(TENANT, id, row, self.one(30.0, 300.0))
        return self.one(
            add, add, add, c.ExtendBreakpoint(TENANT, id, 60.0, ()), c.RemoveBreakpoint(TENANT, id, "ann")
        )

    def release(self) -> Any:
        name = self.one(*VERSIONS)
        workflow = self.state.workflows[name]
        live, release = workflow.displayed_version("live"), workflow.running
        label = name, "live", live, ("ann",)
        if release is None:
            shares, every_s, judged_min = (5000, 10_000), 20.0, 1
            return BeginRelease(*label, 1 if live == 2 else 2, (shares, every_s, judged_min), ())
        return self.one(
            *[
                ApplyCanaryVerdict(name, release.number, live, each)
                for each in ("grow", "complete", "turn_back")
            ],
            SetSlowThreshold(name, release.number, 10.0),
            CountSlow(list(self.state.executions)[:3]),
            CountRefusedStart(name, release.number, self.new_id()),
            self.one(SteerRelease(*label, self.one(True, False), workflow.moved), RollBack(*label)),
        )

    def budget(self) -> Any:
        key, now = (TENANT, self.one("", *VERSIONS), "day"), self.machine.now
        known = TABLES["budgets"].of(self.state).get(key)
        if known is None:
            action, except_priority = self.one("hold", "hold", "refuse"), self.one(None, 8)
            return c.PutBudget(key, ("1", action, None, None, except_priority), 0, "ann")
        if self.rng.random() < 0.1:
            return c.DeleteBudget(key)
        verdict = key, known.revision, self.one("free", "warned", "used_up", "used_up"), now + 30.0
        return self.one(
            c.RecordBudgetVerdicts(now, [verdict]), c.ReleaseBlockedExecutions(list(self.state.executions))
        )

    def region(self) -> Any:
        region, drill = self.one(*REGIONS), max(TABLES["drills"].of(self.state), default=1)
        return self.one(
            c.SetHome(region),
            c.DrainRegion(region, self.one(True, False, False), "ann"),
            c.StartDrill(region, 10.0, "ann", "eu", REGIONS, (), self.new_id()),
            c.StopDrill(region, "ann"),
            c.SetDrillWritePause(drill, self.one("ending", "ended")),
            c.IsolateRegion(drill),
            c.EndRegionIsolation(drill, "completed", "time is up"),
            c.EndDrill(drill, ()),
        )

    def personal_data(self) -> Any:
        subject, erasure, keep_s = self.one(*SUBJECTS), self.one(1, 2), self.one(None, 20.0)
        rows = self.rng.sample(self.key_rows, min(4, len(self.key_rows)))
        live = [(x.id, x.key_rows[0]) for x in self.state.executions.values() if x.key_rows]
        return self.one(
            c.PutDataClass(TENANT, self.one(*CLASSES), (keep_s,)),
            c.PutLegalHold(TENANT, "case", ("court", "ann", 0.0, subject)),
            c.ReleaseLegalHold(TENANT, "case"),
            c.RequestErasure(TENANT, erasure, subject, "", "ann", self.new_id(), is_now=True),
            c.EraseKeyRows(TENANT, erasure, rows),
            c.TerminateForErasure(TENANT, erasure, live[:2]),
            c.ExpireKeyRows(rows, 100.0),
        )


@pytest.mark.parametrize("seed", range(examples(32)))
def test_the_invariants_hold_when_features_are_combined(seed: int) -> None:
    log = CombinedLog(seed, FIRST_LEVELS[seed % len(FIRST_LEVELS)])
    for _ in range(120):
        log.step()


def test_the_generator_applies_several_features_to_one_execution() -> None:
    """An execution that waits for a budget leaves its canary release, so these two never meet in one."""
    log = CombinedLog(0, schema().level)
    blocked: set[str] = set()
    paused_after_budget = paused_in_release = False
    while not (paused_after_budget and paused_in_release):
        assert len(log.machine.log) < 2000
        log.step()
        blocked |= {x.id for x in log.state.executions.values() if x.gate == Gate.BUDGET}
        paused = [x for x, _, _ in log.attempts(Stage.BREAKPOINT) if x.key_rows]
        paused_after_budget |= any(x.id in blocked for x in paused)
        paused_in_release |= any(x.release for x in paused)
