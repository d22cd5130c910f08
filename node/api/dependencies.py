"""What the API needs of the node around it. A handler finds it as `call.node`."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, TypeVar

from node.api.auth.authentication import Authenticator
from node.api.auth.oidc_client import OidcClient
from node.api.auth.settings import AccessSettings
from node.cluster.admin import ClusterAdmin
from node.cluster.leader_watch import LeaderWatch
from node.cluster.package_cache import PackageCache
from node.cluster.payloads.service import PayloadService
from node.cluster.payloads.value_crypto import ValueCrypto
from node.cluster.rpc.queries import LeaderCaller
from node.cluster.vault_manager import VaultManager
from node.coordinator.engine import Engine
from node.coordinator.payload_validation import PayloadChecker
from node.coordinator.state.audit.audit_records import ReportedCall
from node.coordinator.state.feature_levels import LEVEL
from node.errors import Unavailable
from node.telemetry.tracing import Tracer
from node.worker.python_steps.module_inventory import StepModule

if TYPE_CHECKING:
    from node.api.auth.policy_checks import PolicyChecker
    from node.api.change_requests.capture import ChangeRequestHandler
    from node.api.server import ApiSettings

T = TypeVar("T")


@dataclass(frozen=True, kw_only=True)
class ApiDependencies:
    """One node, as the handlers see it."""

    engine: Engine
    call_leader: LeaderCaller  # the leader, wherever it is
    settings: ApiSettings
    authenticator: Authenticator  # who gets in
    trusted_certificate: Callable[
        [], str
    ]  # the certificate (PEM) that clients of the API can trust; "" without one
    check: PayloadChecker  # a payload's problems, by the rules that a start applies
    step_types: Callable[[], Sequence[Mapping[str, Any]]]
    facts: Callable[[], Mapping[str, Any]]  # at least `version`; goes into /v1/status
    figures: Callable[[], Mapping[str, Any]]  # for /metrics alone, by the paths of its table
    ready: Callable[[], str]  # "" when starts are accepted, else the reason
    report_call: Callable[[ReportedCall], None]  # of a call that leaves no command in the log
    admin: ClusterAdmin  # what operators ask
    payloads: PayloadService
    vault: VaultManager
    opening: ValueCrypto  # to seal and open for callers
    background: Mapping[str, Any]  # what features do in it, by their names
    level: Callable[[], int] = lambda: (
        LEVEL
    )  # the feature level of the cluster, as far as this node has heard
    watch: LeaderWatch = field(default_factory=LeaderWatch)  # its `vicinity`, where there are several regions
    catalog: PackageCache = field(default_factory=PackageCache)  # of step packages
    access: AccessSettings = field(default_factory=AccessSettings)
    tracer: Tracer | None = None
    policies: PolicyChecker | None = None  # rules and grants of tenants; None: there are none
    change_requests: ChangeRequestHandler | None = None  # keeps calls that others have to agree to
    issuer: OidcClient | None = None  # where people log in, if anywhere
    step_modules: Sequence[StepModule] = ()  # what --load has imported

    def service(self, kind: type[T]) -> T:
        """What a feature does in the background. Raises Unavailable."""
        for service in self.background.values():
            if isinstance(service, kind):
                return service
        raise Unavailable(f"this node has no {kind.__name__}")
