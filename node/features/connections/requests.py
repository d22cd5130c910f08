"""Connections of type `http` at work: what the door gives a step, and the request that tests one."""

from __future__ import annotations

from node.coordinator.state.connections import HTTP
from node.errors import RequestInvalid
from node.features.connections import of_http
from node.features.connections.opening import Opening
from node.features.connections.reaching import to_allow
from node.features.connections.troubles import Troubles
from node.rights.hosts import place_of
from node.worker.connections.gate import AddressRefused, Gate, Unreachable
from node.worker.door import Door, Lent, StepRefused, Visit
from node.worker.hosts.hosts import TEST
from node.worker.hosts.terms import HostFailed, Opened
from node.worker.messages import SegmentKind, Task, TaskFrame
from node.worker.settings import WorkerSettings
from workflow.level2.http import address_of
from workflow.steps import uris
from workflow.steps.base import HttpFailed, HttpRequest
from workflow.steps.url_rules import with_private


class WrongType(RequestInvalid):
    """A step has named a connection that is not for it."""

    code = "invalid_data"


class Lending:
    """What the door serves to `http` steps (node/worker/http_on_demand.py)."""

    def __init__(self, door: Door, opening: Opening, troubles: Troubles) -> None:
        self._door = door
        self._opening = opening
        self._troubles = troubles

    async def client(self, visit: Visit, step: str, name: str) -> tuple[str, dict[str, str], dict[str, str]]:
        """Base URL, headers and secrets of the one that the step names. Raises ThaiyyalError."""
        if name != visit.kind.http_client:
            raise StepRefused(f"step {visit.name(step)} does not name the connection {name[:100]}")
        connection = self._opening.opened(visit.tenant, name)
        if connection.type != HTTP:
            raise WrongType(f"the connection {name} is of type {connection.type}; name one of type http")
        self._door.check(visit, step, "use", name)
        named, secrets = of_http.client_of(connection), of_http.secrets_of(connection)
        if visit.client is None or visit.client.connection is not connection:
            visit.given.append((name, secrets))
        visit.client = _lent(connection)
        return named.base_url, dict(named.headers), secrets

    async def fared(self, visit: Visit, step: str, status: str) -> None:
        """`status` "": there was no answer. The step's own text may hold values, and is not for everybody."""
        if visit.client is None:
            return
        connection, place, _ = visit.client
        if status in ("", "401"):
            text = f"{place} has answered a step with 401" if status else f"{place} has not answered a step"
            field = of_http.field_for_login(connection) if status else "base_url"
            self._opening.tell(connection, HostFailed(text, code="connection_failed", field=field))
        elif self._troubles.has(connection.tenant, connection.name):
            self._opening.tell(connection, None)


def _lent(connection: Opened) -> Lent:
    place = of_http.place_in(connection.fields["base_url"])
    return Lent(connection, place, "" if place in connection.allowed else to_allow(connection, place))


async def try_http(connection: Opened, opening: Opening, door: Door, worker: WorkerSettings) -> str:
    """One GET, as a step would send it. Nothing of the answer is told but its status. Raises HostFailed."""
    from node.worker.http_client import AiohttpClient

    if not worker.language.allow_http:
        text = "HTTP requests are not allowed on this node; start it with --allow-http"
        raise HostFailed(text, code="http_not_allowed")
    named, path = of_http.client_of(connection), connection.fields.get("test_path", "")
    url, own = address_of({"url": path}, named), of_http.place_in(named.base_url)

    frame = TaskFrame(
        Task("", 0, (), 1, b"", {}, None, None, None, None, "", None), "read", connection.tenant
    )
    visit = Visit(frame, ("", 0, (), 1), SegmentKind(True, TEST, "http", 1, 2, http_step=TEST))
    gate = Gate(door, worker)
    visit.client = _lent(connection)

    async def admit(scheme: str, host: str, port: int) -> list[str]:
        try:
            return await gate.for_request(visit, TEST, f"{scheme}://{place_of(host, port)}")
        except (StepRefused, Unreachable) as error:
            if isinstance(error, AddressRefused) and place_of(host, port) == own:
                await opening.reach(connection, host, port)  # raises with what to allow
            raise HostFailed(error.message, code=error.code, field="base_url") from None

    client = AiohttpClient(proxies=worker.proxies)
    request = HttpRequest("GET", url, with_private(worker.language), named.headers, strict=True)
    try:
        status = (await client(request, admit)).status
    except HttpFailed as error:
        raise HostFailed(error.text, code="connection_failed", field="base_url") from None
    finally:
        visit.end()
        await client.close()
    text = f"GET {uris.shown(url, strict=True)} answered {status}"
    if status == 401 or (path and status == 403):
        raise HostFailed(text, code="connection_failed", field=of_http.field_for_login(connection))
    if status >= 500 or (path and status >= 300):
        raise HostFailed(text, code="connection_failed", field="test_path" if status < 500 else "")
    text += ", TLS verified" if url.lower().startswith("https:") else ", without TLS"
    return text if status < 300 else f"{text}; give a test_path to try the login too"
