"""The connection service of a node."""

from __future__ import annotations

from functools import partial
from typing import Final

from node.cluster.background import BackgroundService, NodeContext
from node.cluster.rpc.leader_client import LeaderClient
from node.features.integrations.connections.connection_tester import ConnectionTester
from node.features.integrations.connections.http_requests import HttpConnectionProvider
from node.features.integrations.connections.last_errors import ConnectionErrorTracker
from node.features.integrations.connections.provider import NodeConnectionProvider
from node.features.integrations.connections.step_calls import serve_call
from node.language.packages.descriptions import PackageDescription


class ConnectionService(BackgroundService):
    """Provides connections to host processes and `http` steps, tests them, and tracks their last errors."""

    def __init__(self, node: NodeContext) -> None:
        leader_client = LeaderClient(node.calls, node.watch)
        self.errors: Final = ConnectionErrorTracker(node, leader_client)
        provider = NodeConnectionProvider(node, self.errors)
        self.tester: Final = ConnectionTester(node, leader_client, provider, self.errors)
        http_provider = HttpConnectionProvider(node.access_broker, provider, self.errors)
        node.access_broker.register_provider("client", http_provider.client)
        node.access_broker.register_provider("fared", http_provider.record_outcome)
        node.access_broker.register_provider(
            "call", partial(serve_call, node.hosts, partial(_package_of, node))
        )
        node.hosts.connections = provider

    async def run(self) -> None:
        await self.errors.run()


async def _package_of(node: NodeContext, type_name: str) -> PackageDescription | None:
    known = node.catalog.known.newest("connections").get(type_name)
    return known or (await node.catalog.current()).newest("connections").get(type_name)
