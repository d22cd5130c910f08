"""Resolves `WORKFLOW/KEY`, which names an execution by its business key wherever an execution ID is accepted.

A key may be personal data. It therefore appears in no error message, and only `KeyAddressedParameters.address` holds
it.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Final
from urllib.parse import quote

from msgspec.structs import replace

from node.api.route_spec import RouteSpec
from node.authorization.caller import Caller, acting_as
from node.authorization.permissions import Permission
from node.cluster.payloads.queries import FindExecutionByKey
from node.errors import NotFound

if TYPE_CHECKING:
    from node.api.dependencies import ApiDependencies

ADDRESS_CHARS_MAX: Final = 500
"""The longest `WORKFLOW/KEY` in a request body."""


async def find_by_address(node: ApiDependencies, caller: Caller, address: str, *, signal: str = "") -> str:
    """Return the ID of the execution that `WORKFLOW/KEY` names, or "" if there is none that the caller can see.

    With `signal`, a live execution that can receive this signal is preferred.
    """
    workflow, _, key = address.partition("/")
    if not workflow or not key:
        return ""
    if caller.permission == Permission.VIEW:  # Every caller has that permission, even for hidden workflows.
        caller = replace(caller, permission=Permission.READ.value)
    with acting_as(caller):
        return await node.call_leader(FindExecutionByKey(caller.tenant, workflow, key, signal))


def unknown_key_error(address: str) -> NotFound:
    """Return the error for an address that names no execution."""
    return NotFound(f"no execution of workflow {address.partition('/')[0][:200]!r} has this business key")


class KeyAddressedParameters(dict[str, str]):
    """The path parameters of a request that names its execution by key.

    `id` is the execution's ID after a successful `resolve`. Until then it is `WORKFLOW/***`.
    """

    def __init__(self, parameters: Mapping[str, str]) -> None:
        self.address = parameters["id"]
        self.is_resolved = False
        super().__init__(parameters, id=f"{self.address.partition('/')[0]}/***")

    async def resolve(self, node: ApiDependencies, caller: Caller, route: RouteSpec) -> None:
        """Look the execution up, unless it has been found already. An open stream thus stays with its execution."""
        signal = self["name"] if route.path.endswith(("/signals/{name}", "/updates/{name}")) else ""
        if not self.is_resolved and (id := await find_by_address(node, caller, self.address, signal=signal)):
            self["id"], self.is_resolved = id, True

    def target(self, route: RouteSpec, sent: str) -> str:
        """Return the path and query that were sent, with the value of `id` in place of the key."""
        _, mark, query = sent.partition("?")
        return (
            route.path.format_map({name: quote(text, safe="*") for name, text in self.items()}) + mark + query
        )
