"""Checks that the caller may decide an approval."""

from __future__ import annotations

from collections.abc import Sequence

from node.authorization.caller import Caller, current_caller, resolve_actor
from node.coordinator.leader.operations.signal_cipher import SignalCipher, masked_approvers
from node.coordinator.leader.security.authorizer import Authorizer
from node.coordinator.run.approvals.approval_quorum import VoteObjection, objection
from node.coordinator.run.approvals.decisions import (
    SignalStep,
    current_approvers,
    format_names,
    login_of,
    may_decide,
)
from node.coordinator.state.executions.execution import Attempt, Execution
from node.errors import Conflict, RequestInvalid
from node.language.messages import ApproverRequirements


class ApproverChecks:
    """Compares the caller with an approval's approvers and its voting rules."""

    def __init__(self, authorizer: Authorizer, signal_cipher: SignalCipher) -> None:
        self._authorizer = authorizer
        self._signal_cipher = signal_cipher

    async def check_approver(
        self, x: Execution, each: SignalStep, attempt: Attempt, *, is_placed: bool
    ) -> None:
        """Raise RequestInvalid if the caller may not decide this waiting approval, or Conflict if they already have.

        `is_placed` means that the caller addresses exactly this request, and no other with the same signal name.
        """
        name = attempt.name or ""
        if is_via_signed_link(each, name) and is_placed:
            return
        approvers = current_approvers(each, attempt.approvers, attempt.asked)
        named = current_approvers(each, attempt.approvers, attempt.asked, named=True)
        approvers = await self._signal_cipher.decrypt_approvers(x, approvers)
        if not may_decide(approvers, current_caller()):
            raise NotAnApprover(name, approvers)
        if each.deciders is not None:
            self.check_vote(
                x, name, each.deciders, await self._signal_cipher.decrypt_approvers(x, named), attempt
            )

    def check_may_bypass(
        self, x: Execution, step: str, deciders: ApproverRequirements | None, approvers: Sequence[str] | None
    ) -> None:
        """Raise RequestInvalid if the caller may not decide this approval. `approvers` is None if not computed yet."""
        self.check_alone(x, step, deciders, approvers)
        caller = current_caller()
        if not is_admin(caller) and (approvers is None or not may_decide(approvers, caller)):
            raise not_an_approver_error(f"approval {step}", [*(approvers or ()), "admins"])

    def check_alone(
        self, x: Execution, step: str, deciders: ApproverRequirements | None, approvers: Sequence[str] | None
    ) -> None:
        """Raise RequestInvalid if the caller cannot decide this approval alone, regardless of their role."""
        if deciders is None:
            return
        if deciders.needed > 1:
            text = (
                f"approval {step} needs {deciders.needed} approvers, so one person cannot decide it alone: they must "
                "approve or reject it (`thaiyyal-node approvals list`), or you can cancel the execution"
            )
            raise RequestInvalid(text, code="not_an_approver", status=403)
        self.check_vote(x, f"approval {step}", deciders, approvers or (), None)

    def check_vote(
        self,
        x: Execution,
        name: str,
        deciders: ApproverRequirements,
        approvers: Sequence[str],
        attempt: Attempt | None,
    ) -> None:
        """Raise RequestInvalid if the caller's vote would not count, or Conflict if they have already voted."""
        caller = current_caller()
        if caller is None or not caller.role:
            why = (
                "it needs several approvers"
                if deciders.needed > 1
                else "the user who started the execution may not decide it"
            )
            text = f"{name} requires a login, and cannot be decided with a signed link: {why}"
            raise RequestInvalid(text, code="not_an_approver", status=403)
        problem = objection(x, deciders, caller.subject, attempt) or self.token_objection(caller, approvers)
        if problem is not None and problem.is_duplicate:
            raise Conflict(f"{name}: {problem.text}")
        if problem is not None:
            text = f"{caller.subject} may not decide {name}: {problem.text}"
            raise RequestInvalid(text, code="not_an_approver", status=403)

    def token_objection(self, caller: Caller, approvers: Sequence[str]) -> VoteObjection | None:
        """Object to a user-created token unless `approvers` lists it by its id.

        This is for approvals that need distinct people: the token may be its creator under another login.
        """
        token = self._authorizer.token_of(caller.subject)
        if token is None or not token.external_creator or login_of(caller.subject) in approvers:
            return None
        return VoteObjection(
            f"{token.external_creator} created this token and could create more, so it counts only if `approvers` "
            f"lists it by its ID, as {login_of(caller.subject)}"
        )


def is_via_signed_link(each: SignalStep, name: str) -> bool:
    """Return whether the caller uses a signed link. Raises RequestInvalid if the approval does not allow that."""
    caller = current_caller()
    if caller is None or caller.method != "link" or each.asks is None:
        return False
    if not each.asks.link:
        text = f'{name} requires a login: step {each.step} does not set "link": true'
        raise RequestInvalid(text, code="not_an_approver", status=403)
    return True


def check_early(each: SignalStep, name: str) -> None:
    """Raise RequestInvalid unless the caller is known to be an approver of a step that does not wait yet."""
    if each.approvers is None:
        text = (
            f"signal {name} was not accepted: the approvers of step {each.step} are computed when it starts to wait, "
            "and it is not waiting yet; send the signal again then"
        )
        raise RequestInvalid(text, code="not_waiting", status=409)
    if not may_decide(each.approvers, current_caller()):
        raise not_an_approver_error(name, each.approvers)


def is_admin(caller: Caller | None) -> bool:
    """Return whether the caller has the admin role."""
    return caller is not None and caller.role == "admin"


class NotAnApprover(RequestInvalid):
    """The caller is not one of the approvers."""

    def __init__(self, name: str, approvers: Sequence[str]) -> None:
        super().__init__(not_an_approver_error(name, approvers).message, code="not_an_approver", status=403)
        self.approvers = approvers


def not_an_approver_error(name: str, approvers: Sequence[str]) -> RequestInvalid:
    """Return the error that tells the caller who may decide instead."""
    who = resolve_actor()[0]
    text = f"{who} may not decide {name}: its approvers are {format_names(masked_approvers(approvers))}"
    return RequestInvalid(text, code="not_an_approver", status=403)
