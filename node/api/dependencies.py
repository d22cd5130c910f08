"""The services of the node that the API depends on. Handlers access them as `call.node`."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from node.api.auth.authentication import Authenticator
from node.api.auth.oidc_client import OidcClient
from node.api.auth.policy_checks import PolicyChecker
from node.api.auth.settings import AccessSettings
from node.api.settings import ApiSettings
from node.cluster.admin import ClusterAdmin
from node.cluster.leader_watch import LeaderWatch
from node.cluster.package_cache import PackageCache
from node.cluster.partitions.directory import DEFAULT, Partition
from node.cluster.partitions.local import LocalPartitions
from node.cluster.payloads.service import PayloadService
from node.cluster.payloads.value_crypto import ValueCrypto
from node.cluster.rpc.queries import LeaderCaller
from node.cluster.vault_manager import VaultManager
from node.coordinator.engine import Engine
from node.coordinator.loop_share import LoopShare
from node.coordinator.payload_validation import PayloadChecker
from node.coordinator.state.audit.audit_records import ReportedCall
from node.coordinator.state.feature_levels import LEVEL
from node.errors import Unavailable
from node.telemetry.tracing import Tracer
from node.worker.python_steps.module_inventory import StepModule


@dataclass(frozen=True, kw_only=True)
class ApiDependencies:
    """The services and settings of a node that route handlers can use."""

    engine: Engine
    call_leader: LeaderCaller  # sends requests to the current leader
    settings: ApiSettings
    authenticator: Authenticator
    # the certificate (PEM) for API clients to trust; empty if there is none
    trusted_certificate: Callable[[], str]
    check: PayloadChecker  # validates a definition with the same rules as a start
    step_types: Callable[[], Sequence[Mapping[str, Any]]]
    facts: Callable[[], Mapping[str, Any]]  # shown in /v1/status; includes at least `version`
    figures: Callable[[], Mapping[str, Any]]  # values for /metrics only, keyed by the paths in its table
    ready: Callable[[], str]  # empty if starts are accepted, or else the reason
    report_call: Callable[[ReportedCall], None]  # audits a call that produces no command
    admin: ClusterAdmin  # cluster operations
    payloads: PayloadService
    vault: VaultManager
    opening: ValueCrypto  # encrypts and decrypts values for callers
    background: Mapping[str, Any]  # the background services of features, by name
    # the cluster feature level, as far as this node knows
    level: Callable[[], int] = lambda: LEVEL
    # also has the region status in a multi-region cluster
    watch: LeaderWatch = field(default_factory=LeaderWatch)
    partition: Partition = DEFAULT  # the one that these services belong to
    partitions: LocalPartitions = field(default_factory=LocalPartitions)
    loop_share: LoopShare = field(default_factory=LoopShare)
    region: str = ""  # of this node
    catalog: PackageCache = field(default_factory=PackageCache)  # the installed step packages
    access: AccessSettings = field(default_factory=AccessSettings)
    tracer: Tracer | None = None
    policies: PolicyChecker | None = None  # evaluates tenant policies and grants, if supported
    issuer: OidcClient | None = None  # set if SSO login is configured
    step_modules: Sequence[StepModule] = ()  # the modules that --load imported

    def service[T](self, kind: type[T]) -> T:
        """Return the background service of this type, or raise `Unavailable`."""
        for service in self.background.values():
            if isinstance(service, kind):
                return service
        raise Unavailable(f"this node has no {kind.__name__}")
