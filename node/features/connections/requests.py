"""Connections of type `http` at work: the request that tests one."""

from __future__ import annotations

from node.features.connections import of_http
from node.features.connections.opening import Opening
from node.rights.hosts import place_of
from node.worker.connections.gate import lookup_for_steps
from node.worker.connections.outside import addresses_behind_proxy, addresses_of, check_addresses
from node.worker.hosts.terms import HostFailed, Opened
from node.worker.settings import WorkerSettings
from workflow.level2.http import address_of
from workflow.steps import uris
from workflow.steps.base import HttpFailed, HttpRequest
from workflow.steps.url_rules import with_private


async def try_http(connection: Opened, opening: Opening, worker: WorkerSettings) -> str:
    """One GET, as a step would send it. Nothing of the answer is told but its status. Raises HostFailed."""
    from node.worker.http_client import AiohttpClient

    if not worker.language.allow_http:
        text = "HTTP requests are not allowed on this node; start it with --allow-http"
        raise HostFailed(text, code="http_not_allowed")
    named, path = of_http.client_of(connection), connection.fields.get("test_path", "")
    url, own = address_of({"url": path}, named), of_http.place_in(named.base_url)

    async def admit(scheme: str, host: str, port: int) -> list[str]:
        is_proxied = worker.proxies.for_host(scheme, host, port)
        if is_proxied and not await addresses_behind_proxy(host, port, lookup_for_steps):
            opening.check_not_forbidden(connection, host, port, [])
            return []
        if place_of(host, port) == own:
            return await opening.reach(connection, host, port)
        addresses = await addresses_of(host, port, lookup_for_steps)  # behind a redirect
        check_addresses(host, addresses, worker.language)
        opening.check_not_forbidden(connection, host, port, addresses)
        return addresses

    client = AiohttpClient(proxies=worker.proxies)
    request = HttpRequest("GET", url, with_private(worker.language), named.headers, strict=True)
    try:
        status = (await client(request, admit)).status
    except HttpFailed as error:
        raise HostFailed(error.text, code="connection_failed", field="base_url") from None
    finally:
        await client.close()
    text = f"GET {uris.shown(url, strict=True)} answered {status}"
    if status == 401 or (path and status == 403):
        raise HostFailed(text, code="connection_failed", field=of_http.field_for_login(connection))
    if status >= 500 or (path and status >= 300):
        raise HostFailed(text, code="connection_failed", field="test_path" if status < 500 else "")
    text += ", TLS verified" if url.lower().startswith("https:") else ", without TLS"
    return text if status < 300 else f"{text}; give a test_path to try the login too"
