"""The capabilities that a node reports to each leader, for checking a workflow before it starts.

Capabilities are valid for the lifetime of the node's process and are not part of the replicated state. They decide only
two things: where steps that need a sandbox run, and how the Python steps of a workflow with node labels are
interpreted.
"""

from __future__ import annotations

import sys
from collections.abc import Mapping, Sequence
from importlib.util import find_spec

import msgspec
from msgspec import Struct

from node.language.steps import uris
from node.language.steps.base import Settings, StepType
from node.language.v2.steps.http import client_secrets
from node.worker.settings import WorkerSettings


class HttpClientCapabilities(Struct, frozen=True, array_like=True):
    """An HTTP connection from `--http-clients`, without its credentials."""

    base_url: str
    secrets: tuple[str, ...] = ()  # names of the secrets that its headers read


class WorkerCapabilities(Struct, frozen=True, array_like=True, kw_only=True):
    """The destinations, step types and keys that are available to steps on one node."""

    allowed: tuple[str, ...] = ()  # the `allow_…` settings that are enabled
    allowed_domains: tuple[str, ...] = ()
    clients: dict[str, HttpClientCapabilities] = {}
    step_types: dict[str, str] = {}  # Python step type -> effect
    extras: tuple[str, ...] = ()
    masters: tuple[str, ...] = ()  # ids of its master keys
    # The node can run steps in a sandbox.
    has_sandbox: bool = msgspec.field(default=False, name="has_walls")
    # the missing requirement; "" from releases without sandboxes
    why_no_sandbox: str = msgspec.field(default="", name="why_no_walls")
    stores: dict[str, tuple[str, ...]] = {}  # secret store -> its tenants
    fields_required: dict[str, tuple[str, ...]] = {}  # by step type
    repeatable: tuple[str, ...] = ()  # a subset of `step_types`
    python: str = ""  # the minor version, such as 3.13

    def address_rules(self) -> Settings:
        """Return the address rules that apply to `http` steps on that node."""
        return Settings.from_config(
            {name: name in self.allowed for name in _RULES} | {"allowed_domains": list(self.allowed_domains)}
        )


_RULES = ("allow_http", "allow_localhost", "allow_private_ips", "allow_link_local", "allow_cloud_metadata")


def detect_capabilities(
    settings: WorkerSettings, user_types: Mapping[str, StepType], masters: Sequence[str], why_no_sandbox: str
) -> WorkerCapabilities:
    """Return this node's capabilities. `why_no_sandbox` is "" if the node supports sandboxes."""
    clients = settings.http_clients
    return WorkerCapabilities(
        allowed=tuple(name for name in _RULES if getattr(settings.language, name)),
        allowed_domains=settings.language.allowed_domains,
        clients={
            name: HttpClientCapabilities(
                uris.redact_url(client.base_url, strict=True), tuple(sorted(client_secrets(name, clients)))
            )
            for name, client in clients.items()
        },
        step_types={name: step_type.effect for name, step_type in user_types.items()},
        extras=("excel",) if find_spec("openpyxl") is not None else (),
        masters=tuple(masters),
        python=f"{sys.version_info.major}.{sys.version_info.minor}",
        has_sandbox=not why_no_sandbox,
        why_no_sandbox=why_no_sandbox,
        stores={name: store.tenants for name, store in settings.secret_stores.items()},
        repeatable=tuple(
            name for name, each in user_types.items() if each.parameters and each.parameters.repeatable
        ),
        fields_required={
            name: each.parameters.required
            for name, each in user_types.items()
            if each.parameters is not None and each.parameters.required
        },
    )
