"""Where the fetch of a catalogue may connect, and its login. The door judges it as an `http` step of its tenant."""

from __future__ import annotations

from typing import Final

from node.cluster.background import Around
from node.errors import ThaiyyalError
from node.features.templates.messages import Admitted, MayConnect
from node.features.templates.state import Source
from node.rights.hosts import HostInvalid, place_of
from node.worker.connections.gate import Gate
from node.worker.door import Visit
from node.worker.messages import SegmentKind, Task, TaskFrame
from node.worker.redaction import Redactor, parts_of
from workflow.errors import StepFailed
from workflow.level2.http import address_of
from workflow.steps.base import NamedClient
from workflow.steps.url_rules import with_private
from workflow.templates.index import CatalogueRefused

WORKFLOW: Final = "templates:catalogues"
"""What rules call those that fetch; each is a step of it, by the name of its catalogue."""


class Reaching:
    """Of one fetch."""

    def __init__(self, node: Around, name: str, source: Source) -> None:
        self._name = name
        self._node = node
        self._source = source
        self._gate = Gate(node.door, node.worker)
        frame = TaskFrame(
            Task("", 0, (), 1, b"", {}, None, None, None, None, "", None), "read", source.tenant
        )
        kind = SegmentKind(True, name, "http", 1, 2, http_step=name, http_client=source.connection)
        self._visit = Visit(frame, ("", 0, (), 1), kind)
        self._visit.workflow = WORKFLOW
        self._secrets: dict[str, str] = {}
        language = node.worker.language
        self.rules = with_private(language) if source.connection else language  # the gate judges each hop

    async def login(self) -> dict[str, str]:
        """The headers of its connection. Raises CatalogueRefused, Unavailable."""
        source = self._source
        if source.kind == "folder":
            return {}
        if not self.rules.allow_http:
            text = f"HTTP requests are not allowed on node {self._node.node_id}: start it with --allow-http"
            raise CatalogueRefused(f"{text}, or add a copy of the catalogue as a folder")
        await self._node.vault.catch_up(source.tenant)  # for its rules, too
        if not source.connection:
            return {}
        try:
            base_url, headers, self._secrets = await self._node.door.give(
                self._visit, self._name, "client", source.connection
            )
        except ThaiyyalError as error:
            raise CatalogueRefused(error.message) from None
        try:
            address_of({"url": source.address.rstrip("/") + "/"}, NamedClient(base_url))
        except StepFailed:
            text = f"its address is not below {base_url}, the base URL of the connection {source.connection}"
            raise CatalogueRefused(f"{text}, whose login goes nowhere else") from None
        return dict(headers)

    async def admit(self, wish: MayConnect) -> Admitted:
        """By the rules of the tenant and of the node, before and after the name is looked up."""
        try:
            place = place_of(wish.host, wish.port)
        except HostInvalid as error:
            return Admitted([], f"it leads to something that is no host: {error}")
        try:
            return Admitted(await self._gate.for_request(self._visit, self._name, f"{wish.scheme}://{place}"))
        except ThaiyyalError as error:
            return Admitted([], f"the node does not reach {place}: {error.message}")

    def shown(self, text: str) -> str:
        """Without the secrets of its connection, which a server may repeat."""
        return Redactor(tuple(parts_of(self._source.connection, self._secrets))).text(text)

    def close(self) -> None:
        """The fetch has ended."""
        self._visit.end()
