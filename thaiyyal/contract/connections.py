"""A type of connection: the fields that reach a system, and how it is opened, tested and closed."""

from __future__ import annotations

import inspect
from collections.abc import Mapping, Sequence
from types import MappingProxyType
from typing import Any, ClassVar, Final, Protocol, dataclass_transform
from urllib.parse import urlsplit

from thaiyyal.step_types import NAME_PATTERN, StepFailed, StepTypeError

_DEFAULT_PORTS: Final = {"http": 80, "https": 443, "ws": 80, "wss": 443}


class ConnectionFailed(StepFailed):
    """The other side was not reached, or did not let us in: nothing of the step has been sent.

    `field` is the connection's field to correct, such as `password`. The next step opens the connection anew.
    """

    def __init__(
        self,
        message: str,
        *,
        field: str = "",
        code: str = "connection_failed",
        retryable: bool = True,
        retry_after_s: float | None = None,
    ) -> None:
        super().__init__(message, code=code, retryable=retryable, retry_after_s=retry_after_s)
        self.field = field


class Guard(Protocol):
    """Who says what a connection may reach: the node, or a test."""

    async def reach(self, host: str, port: int) -> list[str]: ...

    async def reach_path(self, path: str) -> str: ...


_registered: dict[str, type[Connection]] = {}


def registered() -> Mapping[str, type[Connection]]:
    """The types of connection in imported modules, by name."""
    return MappingProxyType(_registered)


@dataclass_transform(kw_only_default=True)
class Connection:
    """Annotated attributes of a subclass are its fields, unless they begin with `_`; one without a default is required.

    The type is named as the class in lower case, or by `class Shop(Connection, name="acme")`. A class whose name begins
    with `_` is only a base for others. One object serves many steps at once.
    """

    type_name: ClassVar[str] = ""
    field_names: ClassVar[tuple[str, ...]] = ()

    def __init_subclass__(cls, *, name: str = "") -> None:
        own = [
            field
            for field, hint in inspect.get_annotations(cls).items()
            if not field.startswith("_") and "ClassVar" not in str(hint)
        ]
        if taken := [field for field in own if hasattr(Connection, field)]:
            raise StepTypeError(
                f"connection {cls.__name__}: no field can be named {taken[0]}; choose another name"
            )
        for method in ("open", "close", "test"):
            implementation = getattr(cls, method)
            if not any(map(inspect.iscoroutinefunction, (implementation, inspect.unwrap(implementation)))):
                raise StepTypeError(
                    f"connection {cls.__name__}: write `async def {method}`, with what blocks in asyncio.to_thread"
                )
        inherited = [field for base in cls.__bases__ for field in getattr(base, "field_names", ())]
        cls.field_names = tuple(dict.fromkeys([*inherited, *own]))
        if cls.__name__.startswith("_") and not name:
            return
        cls.type_name = name or cls.__name__.lower()
        if not NAME_PATTERN.match(cls.type_name):
            raise StepTypeError(
                f"{cls.type_name!r} is no name for a type of connection: lower-case letters, digits, `_`, `-` and `.`"
            )
        other = _registered.get(cls.type_name, cls)
        if repr(other) != repr(cls):
            raise StepTypeError(f"connection {cls.type_name} is declared twice: by {other} and by {cls}")
        _registered[cls.type_name] = cls

    def __init__(self, **fields: Any) -> None:
        """Raises ConnectionFailed for a field that is unknown or missing."""
        for name in fields.keys() - set(self.field_names):
            text = (
                f"in this version of its package, a connection of type {self.type_name} has no field {name}"
            )
            raise ConnectionFailed(text, field=name, retryable=False)
        vars(self).update(fields)
        for name in self.field_names:
            if not hasattr(self, name):
                text = f"a connection of type {self.type_name} needs the field {name}"
                raise ConnectionFailed(text, field=name, retryable=False)
        self._guard: Guard | None = None

    def __repr__(self) -> str:
        return f"<connection of type {self.type_name}>"

    async def open(self) -> None:
        """Called before the first use. Whatever it raises counts as ConnectionFailed."""

    async def close(self) -> None:
        """Called after the last use, if `open` has returned."""

    async def test(self) -> str:
        """Ask the other side something that changes nothing, and say in a line who has answered."""
        return "opened"

    def addresses(self) -> Sequence[tuple[str, int]]:
        """The hosts and ports that `open` dials; they are checked before. By default `host` and `port`, or `url`."""
        given = {name: getattr(self, name) for name in ("host", "port", "url") if name in self.field_names}
        found = [(str(given["host"]), int(given.get("port") or 443))] if given.get("host") else []
        if given.get("url"):
            try:
                parts = urlsplit(given["url"])
                host, port = parts.hostname, parts.port or _DEFAULT_PORTS.get(parts.scheme, 443)
            except ValueError:
                host = None
            if not host:
                raise ConnectionFailed(
                    "url is no address such as https://example.com", field="url", retryable=False
                )
            found.append((host, port))
        return found

    async def reach(self, host: str, port: int) -> list[str]:
        """The checked IP addresses of a host: call it before dialling one that the server names.

        Raises ConnectionFailed, which says what to allow.
        """
        return [host] if self._guard is None else await self._guard.reach(host, port)

    async def reach_path(self, path: str) -> str:
        """The real path of a file of the node's machine, if the connection may use it. Raises ConnectionFailed."""
        return path if self._guard is None else await self._guard.reach_path(path)


async def open_guarded(connection: Connection, guard: Guard | None) -> None:
    """Check its addresses, then open it. Raises ConnectionFailed."""
    connection._guard = guard
    try:
        for host, port in connection.addresses():
            await connection.reach(host, port)
        await connection.open()
    except ConnectionFailed:
        raise
    except StepFailed as error:
        raise ConnectionFailed(
            error.message, retryable=error.retryable, retry_after_s=error.retry_after_s
        ) from error
    except (Exception, SystemExit) as error:
        raise ConnectionFailed(f"{type(error).__name__}: {error}".removesuffix(": ")) from error
