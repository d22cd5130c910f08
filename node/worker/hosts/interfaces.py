"""What hosts need of features, and what they give them."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple, Protocol

from node.errors import ThaiyyalError
from node.language.packages.descriptions import PackageDescription
from node.language.values import Value
from thaiyyal.contract.triggers import TriggerContext


class HostFailed(ThaiyyalError):
    """The code of a package has raised, or its host has ended. The text is without the connection's secrets."""

    code = "host_failed"

    def __init__(
        self, message: str, *, code: str = "host_failed", field: str = "", retryable: bool = True
    ) -> None:
        """`field`: of the connection, to be corrected."""
        super().__init__(message)
        self.code = code  # type: ignore[misc]
        self.field = field
        self.retryable = retryable


class PackageProvider(Protocol):
    """Those of the cluster, on this node."""

    async def described(self, pin: str) -> PackageDescription:
        """Also of one that cannot run here. Raises NotFound, Unavailable."""
        ...

    async def folder(self, pin: str) -> Path:
        """Where its wheels are unpacked, as in a site-packages; waits while they are. Raises ThaiyyalError."""
        ...


@dataclass(frozen=True, slots=True)
class DecryptedConnection:
    """A connection with its secrets. `fields` are plain JSON, and only those that were set."""

    tenant: str
    name: str
    type: str
    fields: Mapping[str, Any] = field(repr=False)
    secrets: tuple[str, ...] = ()  # which of the fields
    allowed: tuple[str, ...] = ()  # what an admin lets it reach beyond the node's rules


class ConnectionProvider(Protocol):
    """Those of all tenants, on this node."""

    def opened(self, tenant: str, name: str) -> DecryptedConnection:
        """The same object until it changes: this is asked for each task. Raises ThaiyyalError."""
        ...

    async def reach(self, connection: DecryptedConnection, host: str, port: int) -> list[str]:
        """The checked addresses of the host. Raises ThaiyyalError, which says what to allow."""
        ...

    def reach_path(self, connection: DecryptedConnection, path: str) -> str:
        """The real path. Raises ThaiyyalError, which says what to allow."""
        ...

    def tell(self, connection: DecryptedConnection, error: HostFailed | None) -> None:
        """It has failed for a step or a trigger; None: it has been opened."""


class PackageTrigger(NamedTuple):
    """A trigger as a schedule names it. `fields` are plain JSON, with the name of its `connection`."""

    pin: str
    trigger: str
    tenant: str
    workflow: str  # that it starts: rules about connections know the trigger by it
    fields: Mapping[str, Any]


class TriggerReadOptions(NamedTuple):
    """What is to be read of a source."""

    partition: str
    position: str | None
    context: TriggerContext


class TriggerItem(NamedTuple):
    """An `Event` of the contract, without secrets; or a `Progress`, which is no message."""

    is_message: bool
    value: Value
    position: str | None
    id: str | None
    redelivered: bool
    behind: int | None
    problem: str = ""  # why its value could not be passed on; it is None then, or its JSON text
    # For a `Progress`, `problem` holds its warning.


class TriggerEventStream(Protocol):
    """One call of a trigger's function. It runs ahead of `acknowledge` by the context's `prefetch` at most."""

    async def take(self) -> list[TriggerItem]:
        """All that has come; waits for one, and may be cancelled meanwhile. Empty: the function has ended. Raises
        HostFailed, behind what came before."""
        ...

    async def acknowledge(self, count: int) -> None:
        """The oldest so many that were taken, messages or not. Returns when the server knows. Raises HostFailed."""
