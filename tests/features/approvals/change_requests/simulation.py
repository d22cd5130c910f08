"""Simulates change requests under random histories.

People request, approve, reject and leave their groups. Policies, workflows and leaders change, and two nodes execute
the same call at any pace. Queries run as they do on the leader, and commands go through the log.

`RequestModel` is a simple reference model of people's decisions. A call must take effect only when the model permits
it, only once, and never after its request has ended. The exception is an urgent call that has already started: a late
rejection does not leave it half done.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from dataclasses import dataclass, field
from typing import Any, Final

from msgspec.structs import replace

from node.authorization.caller import Caller, acting_as
from node.authorization.evaluator import PolicyResource
from node.authorization.permissions import Permission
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
"""Rule sets, of which one is in force. Each rule is (ID, approvals needed, group, allows urgent calls)."""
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
    """The reference model of one change request and the decisions on it."""

    by: str
    asked: tuple[tuple[str, int, str, bool], ...]
    until: float
    version: int
    agreed: dict[str, str] = field(default_factory=dict)
    """Maps each approver to their group at the time of approval."""
    is_urgent: bool = False
    ended: str = ""
    carriers: set[str] = field(default_factory=set)
    """The IDs of the attempts to execute the call that have taken effect."""

    def is_enough(self) -> bool:
        """Return whether every rule has the approvals that it needs."""
        groups = list(self.agreed.values())
        return all(groups.count(who) >= needed for _, needed, who, _ in self.asked)


@dataclass
class CallInProgress:
    """One node's attempt to execute an approved call."""

    number: int
    caller: Caller
    left: list[c.Command]


class Simulation:
    """Simulates successive leaders and their callers. The bytes of `script` decide each choice."""

    def __init__(self, script: bytes) -> None:
        self.script = list(script)
        self.machine = Machine(WORK, now=1_700_000_000.0)
        self.groups = dict(GROUPS)
        self.said: dict[int, RequestModel] = {}
        self.carrying: list[CallInProgress] = []
        self.sent: list[tuple[CallInProgress, c.Command]] = []
        """Proposed commands. They reach the log in any order, and some arrive twice."""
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

    def lead(self) -> None:
        """Change the leader, which loses everything that was only in memory."""
        self.cluster_clock.start(self.machine.now)
        self.authorizer = Authorizer(lambda: self.state, self, self.cluster_clock)

    @property
    def commands(self) -> Any:
        return self

    async def propose(self, command: c.Command, *, size: int = 0) -> Any:
        """Apply a command, like `CommandLog.propose`."""
        answer = self.machine.do(command, after=0.002).answers[0]
        if isinstance(answer, ThaiyyalError | CommandRefused):
            raise refusal_error(answer)
        return answer

    def ask(self, caller: Caller, question: Any) -> Any:
        """Execute a query or mutation as this caller. Return `None` if it is rejected."""
        return self.answer(replace(caller, permission="look"), question)

    def answer(self, caller: Caller, question: Any) -> Any:
        answer: Callable[..., Coroutine[Any, Any, Any]] = question.execute
        with acting_as(caller):
            try:
                return run(answer(self, False) if isinstance(question, q.Mutation) else answer(self))
            except Conflict, Forbidden, NotFound, RequestInvalid:
                return None

    def caller(self, name: str) -> Caller:
        """Return a caller for this person, with a JWT or a certificate. Both must count as the same person."""
        kind, method = self.one(("jwt", "jwt"), ("cert", "certificate"))
        group, now = self.groups[name], self.machine.now
        role = "author" if group == "authors" else "viewer"
        return Caller(f"{kind}:{name}", TENANT, role, method, groups=(group,), login_at=now, issued_at=now)

    # ---- user actions --------------------------------------------------------------------------------------

    def act(self) -> None:
        """Perform one random action."""
        self.one(self.hold, self.agree, self.agree, self.agree, self.end, self.change, self.take_up, self.take_up,
                 self.send, self.send, self.arrive, self.arrive)()  # fmt: skip

    def hold(self) -> None:
        """Make a call that a rule turns into a change request."""
        name = self.one("art", "amy")
        caller = replace(self.caller(name), groups=("authors",), role="author")
        verdict = self.authorizer.verdict(caller, Permission.WRITE, PAYOUT)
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
        view = self.answer(replace(caller, permission="workflows:write"), mutation)
        assert view is not None
        self.said[view.number] = RequestModel(name, approval_rules, view.until, self.version)

    def agree(self) -> None:
        """Let a random person try to approve a request."""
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
        """Drop the approvals of people who have left their group, as every leader does."""
        said.agreed = {person: group for person, group in said.agreed.items() if self.groups[person] == group}

    def end(self) -> None:
        """Let a person try to reject a request, withdraw it, or declare it urgent."""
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
        """Change the rules, a person's group, the leader or the workflow, or advance the time."""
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
        """Return the number of one of the newest requests, or 0 if there is none."""
        newest = sorted(self.said)[-2:]
        return newest[self.byte(len(newest))] if newest else 0

    # ---- node actions --------------------------------------------------------------------------------------

    def take_up(self) -> None:
        """Let a node start to execute an approved call. Another node may be executing it already."""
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
        caller = replace(
            view.caller, agreed=rules, change_request=number, change_request_attempt=f"c{self.count}"
        )
        verdict = self.authorizer.verdict(caller, Permission.WRITE, PAYOUT)
        if verdict.answer == "held":  # Rules were added since the request.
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
            effects.insert(0, c.DeleteWorkflow("nothing"))  # This command is rejected.
        self.carrying.append(CallInProgress(number, caller, effects))

    def send(self) -> None:
        """Let a node propose the next command of a call."""
        if self.carrying:
            carrying = self.carrying[self.byte(len(self.carrying))]
            self.sent.append((carrying, carrying.left.pop(0)))
            if not carrying.left:
                self.carrying.remove(carrying)

    def arrive(self) -> None:
        """Apply a proposed command, apply it and leave a duplicate in the queue, or drop it."""
        if not self.sent:
            return
        place = self.byte(len(self.sent))
        carrying, command = self.sent[place]
        fate = self.byte(8)
        if fate != 1:
            del self.sent[place]
        if fate == 2:
            return  # The command was lost with its leader.
        caller, number = carrying.caller, carrying.number
        said, before = self.said[number], self.state.requests.get((TENANT, number))
        guard = c.ClaimChangeRequest(TENANT, number, caller.change_request_attempt)
        answers = self.machine.do(guard, command, after=0.002, by=caller).answers
        if not isinstance(answers[1], CommandRefused):
            self.has_effect(said, caller.change_request_attempt, before)

    def has_effect(self, said: RequestModel, carrier: str, before: ChangeRequest | None) -> None:
        """Check the invariants for a call that has just taken effect."""
        assert before is not None
        comes_late = said.is_urgent and said.ended == "refused" and carrier in said.carriers
        assert said.ended in ("", "done") or comes_late, f"it was {said.ended} before"
        assert said.is_urgent or said.is_enough(), f"{said} is carried out without its agreements"
        assert said.carriers or said.version == self.version, f"{said} is carried out after a change"
        said.carriers.add(carrier)
        assert len(said.carriers) == 1, f"{said} has its effect twice"

    def calm(self) -> None:
        """Stop all user actions, let the leader finish, and check that no approved request is left pending."""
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
