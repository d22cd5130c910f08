"""Calls that others have to agree to, under random histories: people who ask, agree, refuse and leave their groups,
rules and workflows that change, leaders that change, and two nodes that carry out the same call at any pace.

Questions are answered as the leader answers them, and commands go through the log. What people have said is kept beside
it in the plainest way, `Said`: a call has its effect when that permits it, once, and never after its end. But an
urgent one that has begun is not left half done by a refusal: that comes too late.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from dataclasses import dataclass, field
from typing import Any, Final

from msgspec.structs import replace

from node.authorization.evaluator import PolicyResource
from node.authorization.permissions import Permission
from node.caller import Caller, acting_as
from node.coordinator.clock import ClusterClock
from node.coordinator.leader.pending_call import refusal_error
from node.coordinator.leader.security.authorizer import Authorizer
from node.coordinator.leader.security.login_cache import LoginClaims
from node.coordinator.run import commands as c
from node.coordinator.state.auth.change_requests import AGREED, WAITING, ChangeRequest
from node.coordinator.state.effects import CommandRefused
from node.coordinator.state.feature_levels import LEVEL
from node.coordinator.state.state import State
from node.errors import Conflict, Forbidden, NotFound, RequestInvalid, ThaiyyalError
from node.features.access.policies.state import PutPolicies
from node.features.approvals.change_requests import queries as q
from tests.sim.coordinator.runtime.virtual_loop import run
from tests.unit.coordinator.plans import Machine, Seg, make_plan, put, start

TENANT: Final = "default"
WORK: Final = make_plan([Seg()], name="work")
PAYOUT: Final = PolicyResource("Workflow", "work")
_RULE_TEMPLATE: Final = (
    '@id("%s") @agree("%d of %s") %s forbid (principal, action == Action::"workflows:write", resource);'
)
RULE_SETS: Final = (
    (("money", 1, "finance", False),),
    (("money", 2, "finance", False),),
    (("money", 1, "finance", True), ("board", 1, "board", True)),
    (("board", 2, "board", True),),
    (),
)
"""(rule, so many, of whom, is it urgent): sets of rules of which one is in force."""
GROUPS: Final = {
    "art": "authors",
    "amy": "authors",
    "fay": "finance",
    "fin": "finance",
    "bea": "board",
    "bob": "board",
}


@dataclass
class RequestModel:
    """What people have said to one call."""

    by: str
    asked: tuple[tuple[str, int, str, bool], ...]
    until: float
    version: int
    agreed: dict[str, str] = field(default_factory=dict)
    """Person -> group in which they were then."""
    is_urgent: bool = False
    ended: str = ""
    carriers: set[str] = field(default_factory=set)
    """Who has had an effect for it."""

    def is_enough(self) -> bool:
        """Have as many agreed as each rule asks for?"""
        groups = list(self.agreed.values())
        return all(groups.count(who) >= needed for _, needed, who, _ in self.asked)


@dataclass
class CallInProgress:
    """A node that carries out a call."""

    number: int
    caller: Caller
    left: list[c.Command]


class Simulation:
    """One leader after the other, and all who ask them. Driven by the bytes of a script."""

    def __init__(self, script: bytes) -> None:
        self.script = list(script)
        self.machine = Machine(WORK, now=1_700_000_000.0)
        self.groups = dict(GROUPS)
        self.said: dict[int, RequestModel] = {}
        self.carrying: list[CallInProgress] = []
        self.sent: list[tuple[CallInProgress, c.Command]] = []
        """On their way into the log, in whatever order; some come twice."""
        self.count = 0
        self.version = 1
        self.doors = RULE_SETS[0]
        self.cluster_clock = ClusterClock(self)
        self.machine.do(
            c.MemberUp("n1", "a:1", "a:2", "voter", "1", 1, None, {}, LEVEL),
            c.RaiseLevel(LEVEL),
            c.RegisterWorkflow("work", WORK.hash, "", ""),
        )
        self.lead()
        self.put_rules(RULE_SETS[0])

    @property
    def state(self) -> State:
        return self.machine.state

    def byte(self, below: int) -> int:
        return self.script.pop(0) % below if self.script else 0

    def one(self, *of: Any) -> Any:
        return of[self.byte(len(of))]

    # ---- the leader ------------------------------------------------------------------------------------------------

    def monotonic(self) -> float:
        return self.machine.now

    wall = consensus_wall_time = monotonic

    def cluster_level(self) -> int:
        return LEVEL

    def lead(self) -> None:
        """Another node leads: what was only in memory is gone."""
        self.cluster_clock.start(self.machine.now)
        self.rights = Authorizer(lambda: self.state, self, self.cluster_clock)

    async def propose(self, command: c.Command, *, size: int = 0) -> Any:
        """See Coordinator."""
        answer = self.machine.do(command, after=0.002).answers[0]
        if isinstance(answer, ThaiyyalError | CommandRefused):
            raise refusal_error(answer)
        return answer

    def ask(self, caller: Caller, question: Any) -> Any:
        """As this person; None when it is refused."""
        return self.answer(replace(caller, asks="look"), question)

    def answer(self, caller: Caller, question: Any) -> Any:
        answer: Callable[..., Coroutine[Any, Any, Any]] = question.execute
        with acting_as(caller):
            try:
                return run(answer(self, False) if isinstance(question, q.Mutation) else answer(self))
            except (Conflict, Forbidden, NotFound, RequestInvalid):
                return None

    def caller(self, name: str) -> Caller:
        """By one login or the other: it is one person."""
        kind, method = self.one(("jwt", "jwt"), ("cert", "certificate"))
        group, now = self.groups[name], self.machine.now
        role = "author" if group == "authors" else "viewer"
        return Caller(f"{kind}:{name}", TENANT, role, method, groups=(group,), login_at=now, issued_at=now)

    # ---- what people do --------------------------------------------------------------------------------------------

    def act(self) -> None:
        """One of all that may happen now."""
        self.one(self.hold, self.agree, self.agree, self.agree, self.end, self.change, self.take_up, self.take_up,
                 self.send, self.send, self.arrive, self.arrive)()  # fmt: skip

    def hold(self) -> None:
        """Somebody calls for what a rule keeps until others agree."""
        name = self.one("art", "amy")
        caller = replace(self.caller(name), groups=("authors",), role="author")
        verdict = self.rights.verdict(caller, Permission.WRITE, PAYOUT)
        urgent = [said for said in self.said.values() if said.is_urgent and said.by == name]
        opened = {rule for said in urgent for rule, *_ in said.asked}
        approval_rules = tuple(
            approval_rule
            for approval_rule in self.doors
            if verdict.answer == "held" and approval_rule[0] in verdict.rules
        )
        assert verdict.answer != "no"
        assert all(
            approval_rule in approval_rules or approval_rule[0] in opened for approval_rule in self.doors
        ), "a rule has not held it"
        if not approval_rules:
            return
        self.count += 1
        mutation = q.SubmitChangeRequest(
            "putSchedule", "PUT /", "", b"\xc4\x00", str(PAYOUT), verdict.rules, True, f"k{self.count}"
        )
        view = self.answer(replace(caller, asks="workflows:write"), mutation)
        assert view is not None
        self.said[view.number] = RequestModel(name, approval_rules, view.until, self.version)

    def agree(self) -> None:
        """Somebody agrees to a call, or tries to."""
        number, name = self.some(), self.one(*GROUPS)
        if not number:
            return
        said, caller = self.said[number], self.caller(name)
        now = self.machine.now
        view = self.ask(caller, q.ApproveChangeRequestMutation(number))
        if view is None:
            return
        assert name != said.by, "nobody agrees to their own call"
        assert name not in said.agreed, "somebody has agreed twice"
        assert not said.ended
        assert said.is_urgent or now < said.until
        self.forget_who_has_left(said)
        said.agreed[name] = self.groups[name]
        if view.status == AGREED:
            assert said.is_enough(), f"{said} was taken for enough"
        elif not said.is_urgent:
            assert not said.is_enough(), f"{said} was not enough"

    def forget_who_has_left(self, said: RequestModel) -> None:
        """Whoever leads knows it."""
        said.agreed = {person: group for person, group in said.agreed.items() if self.groups[person] == group}

    def end(self) -> None:
        """Somebody refuses a call, takes it back, or cannot wait."""
        number = self.some()
        if not number:
            return
        said = self.said[number]
        kind, name = self.one("refused", "withdrawn", "urgent"), self.one(said.by, *GROUPS)
        mutation = (
            q.ExpediteChangeRequestMutation(number, "it burns")
            if kind == "urgent"
            else q.EndChangeRequestMutation(number, kind)
        )
        if self.ask(self.caller(name), mutation) is None:
            return
        if kind == "urgent":
            assert name == said.by
            urgent = {rule for rule, *_, is_urgent in self.doors if is_urgent}
            assert urgent.issuperset(rule for rule, *_ in said.asked), "a rule does not let it go"
            said.is_urgent = True
            return
        assert (name == said.by) == (kind == "withdrawn")
        said.ended = kind

    def change(self) -> None:
        """Rules change, people change their groups, leaders change, time goes on."""
        kind = self.byte(7)
        if kind == 0:
            self.put_rules(RULE_SETS[self.byte(len(RULE_SETS))])
        elif kind in (1, 5, 6):
            number = self.some()
            name = self.one(*(self.said[number].agreed if number else ()), "bea")
            self.groups[name] = self.one("sales", "finance", "board")
            for kind_of_login in ("jwt", "cert"):
                login = LoginClaims(
                    f"{kind_of_login}:{name}", {TENANT: "viewer"}, (self.groups[name],), self.machine.now
                )
                self.answer(self.caller(name), q.ReportLogin(login))
        elif kind == 2:
            self.lead()
        elif kind == 3:
            self.machine.do(after=self.one(60.0, 3600.0, 43_200.0))
        elif self.byte(2):
            plan = make_plan([Seg()], name=f"work {self.version}")
            self.machine.do(put(plan), c.RegisterWorkflow("work", plan.hash, "", ""))
            self.version += 1

    def put_rules(self, doors: tuple[tuple[str, int, str, bool], ...]) -> None:
        known = self.state.rights.texts.get(TENANT)
        text = "\n".join(
            _RULE_TEMPLATE % (rule, needed, who, '@urgent("1h")' if is_urgent else "")
            for rule, needed, who, is_urgent in doors
        )
        self.machine.do(PutPolicies(TENANT, text, known.revision if known is not None else 0, "ada"))
        self.doors = doors

    def some(self) -> int:
        """One of the newest calls; 0: there is none."""
        newest = sorted(self.said)[-2:]
        return newest[self.byte(len(newest))] if newest else 0

    # ---- what nodes do ---------------------------------------------------------------------------------------------

    def take_up(self) -> None:
        """A node comes to a call that all have agreed to. Another one may be at it."""
        ready = [number for (_, number), request in self.state.requests.items() if request.status == AGREED]
        if not ready:
            return
        number = ready[self.byte(len(ready))]
        node = Caller("node", TENANT, "admin", "local", everywhere=True)
        view = self.answer(node, q.GetApprovedChangeRequest(TENANT, number))
        if view is None:
            self.answer(node, q.EndChangeRequestMutation(number, "void"))
            self.said[number].ended = "void"
            return
        self.count += 1
        rules = tuple(asked.rule for asked in view.asked)
        caller = replace(view.caller, agreed=rules, carries=number, carrier=f"c{self.count}")
        verdict = self.rights.verdict(caller, Permission.WRITE, PAYOUT)
        if verdict.answer == "held":  # rules have come since
            said, more = (
                self.said[number],
                self.answer(caller, q.RequireMoreApprovalsMutation(number, verdict.rules)),
            )
            said.asked += tuple(
                approval_rule for approval_rule in self.doors if approval_rule[0] in verdict.rules
            )
            said.is_urgent = False
            self.forget_who_has_left(said)
            assert more.status == WAITING or said.is_enough()
            said.until = more.until
            return
        if verdict.answer != "yes":
            self.answer(node, q.EndChangeRequestMutation(number, "void"))
            self.said[number].ended = "void"
            return
        effects: list[c.Command] = [start(WORK, f"x{self.count}-{each}") for each in range(1 + self.byte(2))]
        if self.byte(4) == 0:
            effects.insert(0, c.DeleteWorkflow("nothing"))  # it is refused
        self.carrying.append(CallInProgress(number, caller, effects))

    def send(self) -> None:
        """A node proposes the next command of a call."""
        if self.carrying:
            carrying = self.carrying[self.byte(len(self.carrying))]
            self.sent.append((carrying, carrying.left.pop(0)))
            if not carrying.left:
                self.carrying.remove(carrying)

    def arrive(self) -> None:
        """It comes into the log: now, or once more, or not at all."""
        if not self.sent:
            return
        place = self.byte(len(self.sent))
        carrying, command = self.sent[place]
        fate = self.byte(8)
        if fate != 1:
            del self.sent[place]
        if fate == 2:
            return  # its leader went away
        caller, number = carrying.caller, carrying.number
        said, before = self.said[number], self.state.requests.get((TENANT, number))
        guard = c.ClaimChangeRequest(TENANT, number, caller.carrier)
        answers = self.machine.do(guard, command, after=0.002, by=caller).answers
        if not isinstance(answers[1], CommandRefused):
            self.has_effect(said, caller.carrier, before)

    def has_effect(self, said: RequestModel, carrier: str, before: ChangeRequest | None) -> None:
        """The laws."""
        assert before is not None
        comes_late = said.is_urgent and said.ended == "refused" and carrier in said.carriers
        assert said.ended in ("", "done") or comes_late, f"it was {said.ended} before"
        assert said.is_urgent or said.is_enough(), f"{said} is carried out without its agreements"
        assert said.carriers or said.version == self.version, f"{said} is carried out after a change"
        said.carriers.add(carrier)
        assert len(said.carriers) == 1, f"{said} has its effect twice"

    def calm(self) -> None:
        """Nobody says anything more, and the leader looks for what is left: all that was agreed to comes to its end."""
        self.script = []
        for _ in range(200):
            # Taking up a request while commands are still queued would double the queue with each request.
            while self.carrying or self.sent:
                self.send()
                self.arrive()
            self.take_up()
        for (_, number), request in self.state.requests.items():
            assert request.status != AGREED, f"rq-{number} is never carried out"
            if self.said[number].carriers:
                assert request.status in (("done", WAITING, "refused") if request.urgent else ("done",)), (
                    request.status
                )
