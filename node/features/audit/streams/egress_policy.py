"""Applies the egress policy for steps (`node/authorization/step_evaluator.py`) to the streams that tenants create."""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache
from typing import Final

from node.authorization.evaluator import AuthorizationDecision
from node.authorization.step_evaluator import StepPolicyEvaluator, StepPrincipal, denial_reason
from node.features.audit.streams.destinations import StreamDestination
from node.features.audit.streams.sink import SinkUnavailable
from node.features.audit.streams.state import all_tenant_streams_max
from node.worker.connections.resolver import is_public

WORKFLOW: Final = "audit:streams"
"""The workflow name that represents streams in policies. A real workflow with this name has the same permissions."""

_cached_evaluator: Final = lru_cache(maxsize=all_tenant_streams_max)(StepPolicyEvaluator)


class StreamEgressPolicy:
    """Checks one stream's destination against the current policies."""

    def __init__(self, texts: tuple[str, ...], tenant: str, address: StreamDestination) -> None:
        self._evaluator = _cached_evaluator(texts)
        self._principal = StepPrincipal(tenant, WORKFLOW, "send")
        self._address = address

    @property
    def is_enforced(self) -> bool:
        """Whether any policy restricts outbound connections."""
        return "connect" in self._evaluator.restricted_actions

    def check_hostname(self) -> None:
        """Before DNS resolution, raise `SinkUnavailable` if the host is denied both as public and as private."""
        if self._verdict(is_public=False).answer != "yes":
            self._check(self._verdict(is_public=True))

    def check_addresses(self, addresses: Sequence[str]) -> None:
        """Raise `SinkUnavailable` if a resolved IP address is denied.

        If there are no addresses, the host must be allowed both as public and as private.
        """
        for each in set(map(is_public, addresses)) or (True, False):
            self._check(self._verdict(is_public=each))
        for address in addresses:
            self._check(self._evaluator.denial_for_address(self._principal, address, self._address.port))

    def _verdict(self, *, is_public: bool) -> AuthorizationDecision:
        return self._evaluator.decide(
            self._principal, "connect", self._address.authority, is_public=is_public
        )

    def _check(self, verdict: AuthorizationDecision | None) -> None:
        if verdict is not None and verdict.answer != "yes":
            text = f"it may not connect to {self._address.authority}: {denial_reason(verdict)}"
            raise SinkUnavailable(f'{text} (in access rules, a tenant\'s streams are Workflow::"{WORKFLOW}")')
