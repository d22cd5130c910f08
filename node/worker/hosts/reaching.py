"""A connection as one host has it, and the answers to where it may go."""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import cached_property
from typing import Final

from node.rights.hosts import HostInvalid, normal_host
from node.worker.connections.gate import Gate, place_for
from node.worker.connections.inner import LOCALHOST, LOOPBACK
from node.worker.door import Visit
from node.worker.hosts.terms import Connections, HostFailed, Opened
from node.worker.redaction import Redactor, forms_of, parts_of

reached_max: Final = 256
"""Different hosts and ports of one connection."""


@dataclass(eq=False)
class Handle:
    """`visit`: of who has used it last. `reached`: the checked addresses of each (host, port)."""

    number: int
    opened: Opened
    visit: Visit
    used_at: float = 0.0
    users: int = 0
    is_sent: bool = False
    reached: dict[tuple[str, int], list[str]] = field(default_factory=dict)

    @cached_property
    def hidden(self) -> tuple[tuple[str, str], ...]:
        """(name, text) of its secrets."""
        opened = self.opened
        return tuple(
            part
            for name in opened.secrets
            for part in parts_of(f"{opened.name}.{name}", opened.fields.get(name))
        )

    @cached_property
    def redactor(self) -> Redactor:
        return Redactor(self.hidden)

    @cached_property
    def forms(self) -> dict[str, tuple[str, str]]:
        """The same by their disguises."""
        return {form: part for part in self.hidden for form in forms_of(part[1])}

    async def reach(self, connections: Connections, gate: Gate | None, given: str, port: int) -> list[str]:
        """`gate`: behind a wall. That asks the rules too, but can give no reason. Raises ThaiyyalError."""
        try:
            host = normal_host(given)
            place = place_for(host, port)
        except HostInvalid as error:
            raise HostFailed(str(error), code="address_refused", field="host", retryable=False) from None
        if len(self.reached) >= reached_max and (host, port) not in self.reached:
            text = f"the connection has asked for too many hosts (limit: reached_max={reached_max})"
            raise HostFailed(text, code="address_refused", retryable=False)
        visit, step = self.visit, self.visit.kind.step_id
        if gate is not None:
            meant = (host, LOCALHOST, LOOPBACK) if host in (LOCALHOST, LOOPBACK) else (host,)
            if all(gate.at_best(visit, step, each, port).answer != "yes" for each in meant):
                gate.refuse(visit, step, place, gate.at_best(visit, step, host, port))
        addresses = self.reached[host, port] = await connections.reach(self.opened, given, port)
        return addresses if gate is None else []

    def addresses_of(self, host: str, port: int) -> list[str] | None:
        """For its wall, which cannot tell the names of the loopback apart."""
        meant = (LOCALHOST, LOOPBACK) if host in (LOCALHOST, LOOPBACK) else (host,)
        return next((self.reached[each, port] for each in meant if (each, port) in self.reached), None)
