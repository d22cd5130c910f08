"""Combines all settings of one node. Each component defines its own settings next to its code.

`NodeSettings` has the data directory, the slots, the shutdown times, and groups such as these:
- `cluster`: `ClusterSettings`, in this file
- `api`: node/api/settings.py
- `access`: node/api/auth/settings.py
- `names`: node/cluster/workload_identity_settings.py
- `worker`: node/worker/settings.py
- `coordinator`: node/coordinator/settings.py
- `raft`: raft/settings.py
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final, Literal

from node.api.auth.settings import AccessSettings
from node.api.settings import ApiSettings
from node.cluster.workload_identity_settings import NameSettings
from node.coordinator.settings import Settings as CoordinatorSettings
from node.coordinator.settings import with_limits
from node.identity.authority import CERTIFICATE_DAYS
from node.identity.external_pki import OwnPki
from node.identity.master_keys import MasterKeys
from node.identity.sites import NO_SITE, Site
from node.language.steps.base import NamedClient
from node.language.steps.base import Settings as LanguageSettings
from node.process.start_command import StartCommand
from node.system.addresses import is_loopback, is_wildcard
from node.telemetry.tracing import TRACE_SAMPLE, TraceSettings
from node.worker.broker.secret_stores import SecretStoreConfig
from node.worker.http_steps.proxies import NO_PROXIES, Proxies
from node.worker.settings import WorkerSettings, slots_auto
from node.worker.supervision.runner_user import RunnerUser
from raft.settings import Settings as RaftSettings

STOP_S: Final = 15.0
"""The shutdown time beyond `drain_s`, for transferring leadership and sending the last responses and reports."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterSettings:
    """The node's address and role in the cluster, and how it finds its peers."""

    host: str = "127.0.0.1"
    """Address on which the node listens for other nodes. A wildcard such as `::` requires `advertise`."""
    port: int = 7411
    """TCP and UDP port for traffic between nodes; 0 selects a free port."""
    advertise: str | None = None
    """Host name or IP address at which other nodes reach this node. Required when `host` is a wildcard."""
    join: tuple[str, ...] = ()
    """HOST:PORT of existing nodes, used to join the cluster and to find it again after a restart."""
    token: str | None = field(default=None, repr=False)
    """Join token, needed only for the first start with `join`."""
    role: Literal["voter", "worker"] = "voter"
    """Role of the node: a `voter` may hold a replica of the Raft log, and a `worker` only runs tasks."""
    queues: tuple[str, ...] = ()
    """Queues whose tasks this node runs; empty means all queues."""
    labels: Mapping[str, str] = field(default_factory=dict)
    """Node labels that steps can require or prefer for their placement."""
    site: Site = NO_SITE
    """The node's region, whether it is a witness, and its preferred home region for the leader."""
    voters: int = 3
    """Number of voters that the autopilot maintains. Use the same value on all voters."""
    replace_after_s: float = 300.0
    """Time that a voter may be down before another node replaces it."""
    home_after_s: float = 600.0
    """Time that the cluster must be stable before leadership returns to the home region."""
    insecure: bool = False
    """Disables TLS between nodes. Allowed only on a loopback address."""
    certificate_life_s: float = CERTIFICATE_DAYS * 86400.0
    """Lifetime of node certificates. Use the same value on all voters."""
    own_pki: OwnPki | None = None
    """Certificate, key and CA files from your own PKI, used instead of the cluster's built-in CA."""

    def __post_init__(self) -> None:
        if self.voters not in (1, 3, 5, 7):
            raise ValueError(
                f"voters must be 1, 3, 5 or 7, not {self.voters}: an even number adds no fault tolerance"
            )
        if self.insecure and not is_loopback(self.host):
            raise ValueError(
                f"without TLS, the cluster port must be on a loopback address, not on {self.host}"
            )
        if is_wildcard(self.host) and self.advertise is None:
            raise ValueError(
                f"other nodes cannot connect to {self.host}; set `advertise` to a name or address that they "
                "can reach"
            )
        if self.site.is_witness and (self.role != "voter" or not self.site.region):
            raise ValueError("a witness must have the voter role and a region")

    def advertised_queues(self) -> list[str] | None:
        """Return the queues to report to the leader. None means all queues, and a witness has none."""
        return [] if self.site.is_witness else list(self.queues) or None

    def advertised_labels(self) -> dict[str, str]:
        """Return the labels to publish: the user's labels, and those for the node's site."""
        return {**self.labels, **self.site.labels()}


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeSettings:
    """The settings of one node. They are immutable, so changing them requires a restart."""

    data_dir: Path
    slots: int = field(default_factory=slots_auto)
    """Number of runner processes. The default is one per CPU that the node may use."""
    slots_max: int = 0
    """Maximum number of runners. If it exceeds `slots`, the node scales between the two values with its load."""
    cluster: ClusterSettings = field(default_factory=ClusterSettings)
    api: ApiSettings = field(default_factory=ApiSettings)
    access: AccessSettings = field(default_factory=AccessSettings)
    names: NameSettings = field(default_factory=NameSettings)
    worker: WorkerSettings = field(default_factory=WorkerSettings)
    coordinator: CoordinatorSettings = field(default_factory=CoordinatorSettings)
    tracing: TraceSettings = field(default_factory=TraceSettings)
    raft: RaftSettings = field(default_factory=RaftSettings)
    master_keys: MasterKeys | None = field(default=None, repr=False)
    """Master keys that protect secrets and data keys. Use the same keys on every node."""
    encrypt_payloads: bool = False
    """Encrypts the inputs, results, signals and error texts of every tenant at rest. Requires `master_keys`."""
    command: StartCommand = field(default_factory=StartCommand)
    """Command that started the node, used to print advice that can be pasted into a shell."""
    drain_s: float = 5.0
    """Time that running tasks get to finish at shutdown. Unfinished tasks are reported as lost and continue
    elsewhere."""
    stop_timeout_s: float = 20.0
    """Time limit for the whole shutdown, including `drain_s`. Unfinished work is then abandoned, as with `kill -9`."""

    def __post_init__(self) -> None:
        self.access.check(self.api.host)

    @classmethod
    def from_options(
        cls,
        *,
        data_dir: Path,
        drain_s: float = 5.0,
        api_host: str = "127.0.0.1",
        api_port: int = 7410,
        public_urls: tuple[str, ...] = (),
        slots: int | None = None,
        slots_max: int = 0,
        resources: Mapping[str, int] | None = None,
        load: tuple[str, ...] = (),
        allow_http: bool = False,
        allow_localhost: bool = False,
        allow_private: bool = False,
        language: Mapping[str, Any] | None = None,
        http_clients: Mapping[str, NamedClient] | None = None,
        secret_stores: Mapping[str, SecretStoreConfig] | None = None,
        proxies: Proxies = NO_PROXIES,
        cluster_host: str = "127.0.0.1",
        cluster_port: int = 7411,
        advertise: str | None = None,
        join: tuple[str, ...] = (),
        token: str | None = None,
        role: Literal["voter", "worker"] = "voter",
        queues: tuple[str, ...] = (),
        labels: Mapping[str, str] | None = None,
        site: Site = NO_SITE,
        voters: int = 3,
        replace_after_s: float = 300.0,
        home_after_s: float = 600.0,
        insecure: bool = False,
        certificate_life_s: float = CERTIFICATE_DAYS * 86400.0,
        own_pki: tuple[Path, Path, Path] | None = None,
        flow_limits: Mapping[str, str] | None = None,
        master_keys: MasterKeys | None = None,
        encrypt_payloads: bool = False,
        access: AccessSettings | None = None,
        names: NameSettings | None = None,
        runner_user: RunnerUser | None = None,
        otlp: str = "",
        trace_sample: float = TRACE_SAMPLE,
        audit_archive: str = "",
        audit_tsa: str = "",
        audit_disk: int = CoordinatorSettings().audit_disk_bytes,
    ) -> NodeSettings:
        """Build the settings from the options of `start`. All other settings keep their defaults.

        `language` has the language's limits by name, and `flow_limits` the admission limits.
        Raises `ValueError` for an unknown name or an invalid value.
        """
        limits = LanguageSettings.from_config(
            {
                "allow_http": allow_http,
                "allow_localhost": allow_localhost,
                "allow_private_ips": allow_private,
                **(language or {}),
            }
        )
        return cls(
            data_dir=data_dir,
            drain_s=drain_s,
            stop_timeout_s=drain_s + STOP_S,
            master_keys=master_keys,
            encrypt_payloads=encrypt_payloads,
            slots=0 if site.is_witness else slots or slots_auto(),
            slots_max=slots_max,
            api=ApiSettings(host=api_host, port=api_port, public_urls=public_urls),
            access=access or AccessSettings(),
            names=names or NameSettings(),
            worker=WorkerSettings(
                load=load,
                language=limits,
                http_clients=http_clients or {},
                secret_stores=secret_stores or {},
                proxies=proxies,
                user=runner_user,
                resources=resources or {},
                has_fixed_slots=bool(slots),
            ),
            coordinator=with_limits(
                CoordinatorSettings(
                    audit_archive=audit_archive, audit_tsa=audit_tsa, audit_disk_bytes=audit_disk
                ),
                flow_limits or {},
            ),
            tracing=TraceSettings(endpoint=otlp, sample=trace_sample),
            cluster=ClusterSettings(
                host=cluster_host,
                port=cluster_port,
                advertise=advertise,
                join=join,
                token=token,
                role=role,
                queues=queues,
                labels=labels or {},
                site=site,
                voters=voters,
                replace_after_s=replace_after_s,
                home_after_s=home_after_s,
                insecure=insecure,
                certificate_life_s=certificate_life_s,
                own_pki=OwnPki(*own_pki) if own_pki is not None else None,
            ),
        )
