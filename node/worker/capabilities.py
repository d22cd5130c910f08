"""What the steps on a node can reach and use, as it tells each leader: for checks of a workflow before its start.

It holds for as long as the node's process lives, is no part of the replicated state, and decides only
where steps go that need walls, and what the Python steps of a workflow with node labels are taken for.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from importlib.util import find_spec

import msgspec
from msgspec import Struct

from node.language.steps import uris
from node.language.steps.base import Settings, StepType
from node.language.v2.steps.http import client_secrets
from node.worker.settings import WorkerSettings


class HttpClientCapabilities(Struct, frozen=True, array_like=True):
    """A named client without its credentials."""

    base_url: str
    secrets: tuple[str, ...] = ()  # that its headers read


class WorkerCapabilities(Struct, frozen=True, array_like=True, kw_only=True):
    """Of one node."""

    allowed: tuple[str, ...] = ()  # the settings `allow_…` that are on
    allowed_domains: tuple[str, ...] = ()
    clients: dict[str, HttpClientCapabilities] = {}
    step_types: dict[str, str] = {}  # those in Python, with their effects
    extras: tuple[str, ...] = ()
    masters: tuple[str, ...] = ()  # ids of its master keys
    has_sandbox: bool = msgspec.field(default=False, name="has_walls")  # it can put steps behind them
    why_no_sandbox: str = msgspec.field(
        default="", name="why_no_walls"
    )  # what is missing for that; "" of a release that knows none
    stores: dict[str, tuple[str, ...]] = {}  # of secrets, each with its tenants
    fields_required: dict[str, tuple[str, ...]] = {}  # by step type
    repeatable: tuple[str, ...] = ()  # of `step_types`

    def address_rules(self) -> Settings:
        """As `http` steps there have them."""
        return Settings.from_config(
            {name: name in self.allowed for name in _RULES} | {"allowed_domains": list(self.allowed_domains)}
        )


_RULES = ("allow_http", "allow_localhost", "allow_private_ips", "allow_link_local", "allow_cloud_metadata")


def detect_capabilities(
    settings: WorkerSettings, user_types: Mapping[str, StepType], masters: Sequence[str], why_no_sandbox: str
) -> WorkerCapabilities:
    """Of this node. `why_no_walls`: "" if it has them."""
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
