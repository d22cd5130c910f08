"""Signs a credential on the leader, if the attempt runs on the requesting node and the policies allow it.

The requester is not trusted: the tenant, workflow and steps come from the leader's own task assignment. A compromised
worker can therefore obtain only the identities of its assigned tasks, for their permitted audiences.
"""

from __future__ import annotations

import asyncio
from functools import partial
from typing import Final

import msgspec

from node.api.auth.rate_limits import CallerRateLimiter
from node.authorization.audiences import CERTIFICATE_AUDIENCE, STORE_AUDIENCE, audience_error
from node.authorization.caller import Caller
from node.authorization.evaluator import AuthorizationDecision
from node.authorization.step_evaluator import StepAction, StepPrincipal, default_decision
from node.cluster.background import NodeContext
from node.coordinator.coordinator import Coordinator
from node.coordinator.leader.workers.task_builder import workflow_for_steps
from node.coordinator.state.audit.audit_records import CLUSTER, ReportedCall
from node.coordinator.state.effects import ReadyAttempt
from node.errors import NotLeader, RequestInvalid, ThaiyyalError, Unavailable
from node.features.access.workload_identity import documents
from node.features.access.workload_identity.key_manager import WorkloadKeyManager
from node.features.access.workload_identity.private_keys import WorkloadSubject
from node.features.access.workload_identity.queries import (
    PUBLISHED,
    SIGN,
    PublishedWorkloadKeys,
    WorkloadCredential,
    WorkloadCredentialRequest,
)
from node.identity.authority import read_csr
from node.language.messages import try_number_of
from node.worker.broker.access_broker import StepRefused, refusal_text
from node.worker.broker.runner_requests import thing_chars_max

names_per_s_max: Final = 20
"""The limit on tokens and certificates per second for one attempt."""
_REQUEST_BYTES_MAX: Final = 64 * 1024

_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(WorkloadCredentialRequest).decode


class AttemptElsewhere(StepRefused):
    """The leader did not assign this attempt to the requesting node."""

    code = "attempt_elsewhere"


class AttemptOver(ThaiyyalError):
    """The attempt is still running, but its result will no longer be used."""

    code = "attempt_over"
    definite = True


class WorkloadCredentialSigner:
    """Serves signing requests while its node is the leader."""

    def __init__(self, node: NodeContext, coordinator: Coordinator, key_manager: WorkloadKeyManager) -> None:
        self._node = node
        self._coordinator = coordinator
        self._key_manager = key_manager
        # In case a node does not enforce the limit.
        self._rates = CallerRateLimiter(asyncio.get_running_loop().time)
        self.signed_total = 0
        self.refused_total = 0
        node.calls.serve(SIGN, self._on_sign)
        node.calls.serve(PUBLISHED, self._on_published)

    async def _on_published(self, caller: str, payload: bytes) -> bytes:
        await self._confirm_leading()
        settings = self._node.names
        return _encode(
            PublishedWorkloadKeys(await self._key_manager.published(), settings.notice_s, settings.key_life_s)
        )

    async def _on_sign(self, caller: str, payload: bytes) -> bytes:
        request = _parse_request(payload)
        await self._confirm_leading()
        subject = self._authorize(caller, request)
        self._rates.take(f"attempt {request.key}", names_per_s_max, limit="names_per_s_max")
        issuer_state, keys = await self._key_manager.signer()
        assert issuer_state.now is not None, "its keys are here"
        span = {
            "wall": self._coordinator.consensus_wall_time(),
            "life_s": min(self._node.names.life_s, issuer_state.now.life_s),
        }
        if request.audience == CERTIFICATE_AUDIENCE:
            certificate = keys.sign_certificate(
                issuer_state, subject.who, read_csr(request.request.encode()), **span
            )
            signed = WorkloadCredential(certificate, documents.authorities(issuer_state))
        else:  # RSA takes a millisecond, so use a thread.
            signed = WorkloadCredential(
                await asyncio.to_thread(
                    partial(keys.sign_token, issuer_state, subject, request.audience, **span)
                )
            )
        self.signed_total += 1
        return _encode(signed)

    async def _confirm_leading(self) -> None:
        """Confirm leadership, because a deposed leader may unknowingly have stale policies and keys."""
        if self._coordinator.is_leading:
            await self._coordinator.commands.read_barrier()
        if not self._coordinator.is_leading:
            raise NotLeader(f"{self._node.node_id} is not the leader; nothing was signed")

    def _authorize(self, caller: str, request: WorkloadCredentialRequest) -> WorkloadSubject:
        """Authorize a request and return its subject. Raises `StepRefused` (audited), `AttemptOver` or
        `Unavailable`.
        """
        try:
            ready = self._attempt(caller, request)
            x = ready.execution
            who = StepPrincipal(x.tenant, workflow_for_steps(x), request.step)
            self._check_policies(who, request.audience)
        except StepRefused as error:
            self.refused_total += 1
            target = f"{request.key[0][:64]} {request.step[:64]} for {request.audience}"
            self._node.report_audit_event(
                ReportedCall(Caller(f"node:{caller}", CLUSTER, "", "node"), "signName", target, error.code)
            )
            raise
        return WorkloadSubject(who, x.id, try_number_of(ready.number))

    def _attempt(self, caller: str, request: WorkloadCredentialRequest) -> ReadyAttempt:
        leader, key = self._coordinator.leader, request.key
        worker = leader.scheduler.workers.get(caller)
        ready = None if worker is None else worker.running.get(key)
        if ready is None:
            is_in_takeover = leader.recovery.takeover is not None and key in leader.recovery.takeover
            if is_in_takeover or (worker is None and leader.scheduler.waiting(key) is not None):
                raise Unavailable(f"{caller} has not reported its running tasks to this leader yet")
            raise AttemptElsewhere(f"node {caller} is not running this attempt of execution {key[0][:64]}")
        attempt, plan = ready.attempt, ready.program.plan
        if all(plan.step_ids[step] != request.step for step in plan.segments[attempt.segment].steps):
            raise AttemptElsewhere(f"step {request.step[:100]!r} is not part of this task")
        is_live = attempt.number == ready.number and ready.scope.attempts.get(attempt.segment) is attempt
        if not is_live or ready.execution.status:
            raise AttemptOver("the attempt is over, so it can no longer get a workload identity")
        return ready

    def _check_policies(self, who: StepPrincipal, audience: str) -> None:
        if audience.startswith(STORE_AUDIENCE):
            store = audience.removeprefix(STORE_AUDIENCE)
            secrets = [
                name
                for name, place in self._node.access_broker.stores_of(who.tenant).items()
                if place == store
            ]
            if all(self._verdict(who, "secret", name).answer != "yes" for name in secrets):
                raise StepRefused(f"step {who} may read no secret that is linked to the store {store}")
            return
        if audience != CERTIFICATE_AUDIENCE and (reason := audience_error(audience)):
            raise StepRefused(reason)
        verdict = self._verdict(who, "identity", audience)
        if verdict.answer != "yes":
            raise StepRefused(refusal_text(who, "identity", audience, verdict))

    def _verdict(self, who: StepPrincipal, action: StepAction, resource: str) -> AuthorizationDecision:
        evaluator = self._node.access_broker.policy_evaluator(who.tenant)
        return default_decision(action) if evaluator is None else evaluator.decide(who, action, resource)


def _parse_request(payload: bytes) -> WorkloadCredentialRequest:
    if len(payload) > _REQUEST_BYTES_MAX:
        raise RequestInvalid(
            f"the signing request is too large ({len(payload)} bytes); use a shorter step ID"
        )
    try:
        request = _decode(payload)
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise RequestInvalid(f"cannot parse the signing request: {error}") from None
    if len(request.audience) > thing_chars_max:
        raise RequestInvalid(f"the audience is too long (limit: thing_chars_max={thing_chars_max})")
    return request
