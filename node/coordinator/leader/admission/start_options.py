"""Checks the options of a start, and converts business keys to the form in which they are stored.

A key is stored as a keyed digest if its workflow is classified or its tenant is encrypted. It reaches the leader as
plain text, so that the leader can find executions that hold it in an earlier form.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from node.authorization.permissions import Permission
from node.coordinator.clock import Clock, ClusterClock
from node.coordinator.engine import StartRequest, is_test_run
from node.coordinator.leader.operations.signal_cipher import SignalCipher
from node.coordinator.leader.operations.signal_steps import SignalSteps
from node.coordinator.leader.security.authorization_context import raise_denied
from node.coordinator.leader.security.authorizer import Authorizer, workflow_of
from node.coordinator.run.lifecycle.business_keys import NO_OPTIONS, StartOptions
from node.coordinator.run.lifecycle.idempotency_keys import first_receiver
from node.coordinator.state.state import State
from node.errors import Problem, RequestInvalid
from node.values.policy_keys import why_invalid_business_key

start_delay_s_max: Final = 366 * 86400.0
"""How far in the future a start time may be."""
_PERMISSIONS: Final = {"replace": Permission.OPERATE, "use_existing": Permission.READ}


class StartOptionResolver:
    """Turns the options of a request into the options of its command."""

    def __init__(
        self,
        state: Callable[[], State],
        authorizer: Authorizer,
        cipher: SignalCipher,
        signal_steps: SignalSteps,
        clock: Clock,
        cluster_clock: ClusterClock,
    ) -> None:
        self._state = state
        self._authorizer = authorizer
        self._cipher = cipher
        self._signal_steps = signal_steps
        self._clock = clock
        self._cluster_clock = cluster_clock

    def stored_forms(self, tenant: str, key: str, *, is_classified: bool = False) -> tuple[str, ...]:
        """Return every form in which a plain key may be stored. The first is the one for a key that is not in use."""
        encryption = self._cipher.encryption
        return encryption.business_key_forms(tenant, key, is_classified) if encryption and key else (key,)

    def stored_key(self, tenant: str, workflow: str, key: str, *, is_classified: bool = False) -> str:
        """Return the form in which a live execution of the workflow has a plain key, or else the form to store."""
        forms = self.stored_forms(tenant, key, is_classified=is_classified)
        users = self._state().business_keys.users
        return next((form for form in forms if users((tenant, workflow, form))), forms[0])

    def resolve(
        self, request: StartRequest, workflow_id: str, workflow: str, policy_key: str
    ) -> StartOptions:
        """Return the options with the stored key, and with the start time in cluster time.

        `workflow` is the result of `workflow_name`. Raises RequestInvalid, Conflict, Forbidden or AgreementNeeded.
        """
        options, by = request.options or NO_OPTIONS, request.by
        if is_test_start(request, workflow_id):
            return StartOptions(is_test=True)
        if options.business_key and (problem := why_invalid_business_key(options.business_key)):
            raise _invalid("business_key", problem)
        key = options.business_key or policy_key
        if options.on_conflict and not key and request.starter is None:
            raise _invalid(
                "on_conflict", "needs a key: send `business_key`, or add `policy.key` to the workflow"
            )
        # For a trigger, `DeferredStarts` checks the owner instead.
        if (
            by
            and by.permission
            and request.starter is None
            and (permission := _PERMISSIONS.get(options.on_conflict))
        ):
            thing = workflow_of(workflow_id)
            if (verdict := self._authorizer.verdict(by, permission, thing)).answer != "yes":
                raise_denied(by, permission, thing, verdict)
        delay_s = options.start_at - self._clock.wall()
        if delay_s > start_delay_s_max:
            raise _invalid("start_at", f"may be at most {start_delay_s_max / 86400:g} days in the future")
        return replace(
            options,
            business_key=self.stored_key(
                request.tenant, workflow, key, is_classified=request.marks is not None
            ),
            start_at=self._cluster_clock.now() + delay_s if delay_s > 0 else 0.0,
        )

    def with_readers(self, request: StartRequest, options: StartOptions, plan: bytes) -> StartOptions:
        """Validate the signal of resolved options, and add its sender and its readers. Raises RequestInvalid.

        The receiver is chosen when the command is applied, so that the signals of one batch need no second try.
        """
        if (signal := options.signal) is None:
            return options
        key = (request.tenant, request.workflow_id or "", options.business_key)
        live = self._state().business_keys.users(key)
        plans = dict.fromkeys([plan, *[x.plan for x in live]])
        readers = self._signal_steps.readers(
            plans, signal.name, required=plan if signal.starts else b"", is_update=signal.is_update
        )
        by = request.by.subject if request.by is not None else ""
        earlier = first_receiver(self._state(), key, signal.key)[1]
        is_classified = request.marks is not None or any(x.key_rows for x in live)
        digest = self._cipher.stored_digest(
            request.tenant, signal.digest, earlier, is_classified=is_classified
        )
        return replace(options, signal=replace(signal, by=by, readers=readers, digest=digest))

    def conflict_text(self, request: StartRequest, reason: str) -> str:
        """Return the message for a start whose key is in use. It names the holder only to callers who may read it."""
        by, thing = request.by, workflow_of(request.workflow_id or "")
        if request.starter is not None:
            return "another execution holds the business key, and the trigger's `on_conflict` is `reject`"
        if (
            by is not None
            and by.permission
            and self._authorizer.verdict(by, Permission.READ, thing).answer != "yes"
        ):
            return "another execution holds the business key; set on_conflict to `queue` to start after it"
        return (
            f"{reason}; set on_conflict to `use_existing` to get that execution, to `queue` to start after it, "
            "or to `replace` to cancel it"
        )


def is_test_start(request: StartRequest, workflow_id: str) -> bool:
    """Return whether a request starts a test run. A tag alone cannot exempt a registered workflow from its key."""
    return request.workflow is not None and is_test_run(workflow_id, request.tags)


def _invalid(field: str, message: str) -> RequestInvalid:
    problems = [Problem(field, message)]
    return RequestInvalid(f"{field}: {message}", code="invalid_value", status=400, problems=problems)
