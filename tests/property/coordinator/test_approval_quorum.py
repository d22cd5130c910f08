"""Approvals with several approvers follow the documented rule under random histories."""

from __future__ import annotations

from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from node.authorization.caller import Caller
from node.coordinator.run import commands as c
from node.coordinator.state.effects import CommandRefused
from node.coordinator.state.executions.execution import Execution, Stage, encode_execution
from node.coordinator.state.feature_levels import LEVEL
from node.language import codec
from node.language.messages import ApproverRequirements
from tests.seeds import examples
from tests.unit.coordinator.plans import Machine, Seg, done, failed, image, make_plan, start, waits

PERSON_BY_LOGIN = {
    "local:ann": "ann",
    "jwt:ann": "ann",
    "token:1 (bob)": "bob",
    "jwt:bob": "bob",
    "cert:eve": "eve",
}
LOGINS = st.sampled_from(list(PERSON_BY_LOGIN))
ACTS = ["wait", "wait", "late", "end", "fail", "retry", *["decide"] * 10]
SCRIPTS = st.lists(
    st.tuples(st.sampled_from(ACTS), LOGINS, st.integers(0, 5).map(bool)), min_size=20, max_size=60
)


class Driver:
    """Drives one execution: two sequential approvals with the same signal, and a parallel step that may fail."""

    def __init__(self, deciders: ApproverRequirements, starter: str) -> None:
        self.deciders = deciders
        plan = make_plan([Seg(effect="wait"), Seg(effect="wait", after=[0]), Seg(effect="read")])
        types = ("approval", "approval", "step")
        self.plan = replace(plan, step_types=types, deciders={0: deciders, 1: deciders})
        self.machine = Machine(self.plan)
        self.machine.do(c.MemberUp("n1", "a:1", "a:2", "voter", "1", 1, None, {}, LEVEL))
        self.machine.do(c.RaiseLevel(LEVEL))
        self.machine.do(start(self.plan), by=self.caller(starter))

    @staticmethod
    def caller(login: str) -> Caller:
        return Caller(login, "default", "operator", login.partition(":")[0])

    def act(self, number: int, act: str, login: str, approved: bool) -> None:
        x = self.machine.state.executions.get("x")
        if x is None:
            if act == "retry" and self.machine.finished["x"].status == "failed":
                record = encode_execution(self.machine.finished.pop("x"))
                self.machine.do(c.Revive("x", record, "", "", f"k{number}"), by=self.caller(login))
        elif act == "fail" and 2 in x.attempts:
            self.machine.report(x, 2, failed(retryable=False))
        elif act == "decide":
            self.decide(x, login, approved, "x" * number)
        else:
            self.go_on(x, act)

    def decide(self, x: Execution, login: str, approved: bool, comment: str) -> None:
        value = codec.encode({"approved": approved, "by": login, "comment": comment})
        before = image(self.machine.state)
        fx = self.machine.do(c.Signal("x", "go", value, None, login, None, [0, 1]))
        if isinstance(fx.answers[0], CommandRefused):
            assert image(self.machine.state) == before, "what was refused has changed nothing"
        self.check(x)

    def go_on(self, x: Execution, act: str) -> None:
        """Advance the open approval, if there is one."""
        segment = next((each for each in x.attempts if each < 2), None)
        if segment is None:
            return
        attempt = x.attempts[segment]
        if act == "late" and attempt.stage == Stage.SIGNAL:
            after = max(attempt.due - self.machine.now, 0.0) + 0.001
            self.machine.do(c.TimerFired("x", segment, (), attempt.number), after=after)
        elif act == "wait" and attempt.stage == Stage.ACTIVE and attempt.resume is None:
            waited = waits(self.plan, segment, "signal", name="go", duration_s=9)
            self.machine.report(x, segment, waited)
        elif act == "end" and attempt.resume is not None:
            self.machine.report(x, segment, done(self.plan, segment))
        self.check(x)

    def check(self, x: Execution) -> None:
        """Check the result of each approval whose wait has ended."""
        for attempt in x.attempts.values():
            if attempt.resume is not None:
                got = codec.decode(attempt.resume) or {}
                self.check_result(x, got, is_late="payload" not in got)

    def check_result(self, x: Execution, got, *, is_late: bool) -> None:
        alone = [] if is_late else [got["payload"]]
        decisions = got.get("payload", got).get("decisions", alone)
        people = [PERSON_BY_LOGIN[one["by"]] for one in decisions]
        assert len(set(people)) == len(people), "a person counts once"
        if self.deciders.not_starter:
            assert not {PERSON_BY_LOGIN[login] for login in x.started_by or ()} & set(people)
        agreed = [one["approved"] for one in decisions]
        if is_late:
            assert all(agreed)
            assert len(agreed) < self.deciders.needed
        elif agreed[-1]:
            assert agreed == [True] * self.deciders.needed
        else:
            assert agreed.count(False) == 1
            assert len(agreed) <= self.deciders.needed


@given(st.builds(ApproverRequirements, st.integers(1, 3), st.booleans()), LOGINS, SCRIPTS)
@settings(max_examples=examples(200), deadline=None)
def test_an_approval_ends_as_the_rule_says_whatever_happens(deciders, starter, script):
    driver = Driver(deciders, starter)
    for number, act in enumerate(script):
        driver.act(number, *act)
