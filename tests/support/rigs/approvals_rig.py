"""An in-process node with access policies, for tests of change requests and approvals.

The coordinator, runner code and API are real. Users log in with just a name and groups.

    async with approvals_node(tmp_path) as node, node.client("art", "authors") as art:
        await art.list()
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from typing import Any, Final
from urllib.error import HTTPError
from urllib.request import Request

from node.api.auth.authentication import AuthenticatedIdentity, Authenticator
from node.api.dependencies import ApiDependencies
from node.api.settings import ApiSettings
from node.cluster.rpc.queries import LeaderCaller
from node.coordinator.payload_validation import check_payload
from node.coordinator.state.audit.audit_records import ReportedCall
from node.coordinator.state.auth.api_tokens import ALL_TENANTS
from node.coordinator.state.feature_levels import LEVEL
from node.errors import Unavailable
from node.features.access.policies.background import CallAuthorizationService
from node.features.api import Api
from node.features.approvals.change_requests.background import ChangeRequestService
from tests.support.http_requests import urlopen
from tests.support.rigs.forwarding_rig import engine_of
from tests.support.rigs.language_v2_rig import LanguageV2Rig, v2
from thaiyyal.client import Client, RetrySettings

ROLES: Final = {"admins": "admin", "authors": "author", "operators": "operator", "finance": "viewer"}
"""The role of each group. A user who is in none of these groups is a guest.

Members of `everywhere` have their role in all tenants. Members of `inside` log in with a cluster token that has their
name.
"""
ONCE: Final = RetrySettings(attempts_max=1)


def token(name: str, *groups: str) -> str:
    """Return the login token of a user."""
    return f"{name}.{'-'.join(groups)}.x"


class ApprovalsNode:
    """A running node and its URL.

    `decisions` executes approved change requests, but its background scan for pending ones is not started. `told`
    collects the audit reports of API calls that produced no command.
    """

    def __init__(
        self,
        v2: LanguageV2Rig,
        address: str,
        ask: LeaderCaller,
        decisions: ChangeRequestService,
        told: list[ReportedCall],
    ) -> None:
        self.v2 = v2
        self.address = address
        self.ask = ask
        self.decisions = decisions
        self.told = told

    def client(self, name: str, *groups: str) -> Client:
        """Return a client that is logged in as the given user."""
        return Client(self.address, token=token(name, *groups), retry=ONCE)


class Missing:
    """Replaces a component that a test does not have. Using it results in status 503."""

    def __getattr__(self, name: str) -> Any:
        raise Unavailable(f"this test has no part with {name}")


class NoMasterKey(Missing):
    """Replaces the decryption component on a node that has no personal data."""

    def may_have_marks(self, tenant: str, *, or_unheard: bool = False) -> bool:
        return False


async def _grants(shown: str) -> AuthenticatedIdentity:
    name, groups, _ = shown.split(".")
    named = tuple(filter(None, groups.split("-")))
    role = next((ROLES[group] for group in named if group in ROLES), "guest")
    tenant = ALL_TENANTS if "everywhere" in named else "default"
    if "inside" in named:
        return AuthenticatedIdentity(f"token:{name} ({name})", "token", {tenant: role})
    return AuthenticatedIdentity(f"jwt:{name}", "jwt", {tenant: role}, groups=named)


@contextlib.asynccontextmanager
async def approvals_node(data_dir: Path, *, level: int = LEVEL, **parts: Any) -> AsyncIterator[ApprovalsNode]:
    """Run a node for the duration of the block. `parts` adds the components of other features, by name."""
    async with v2(level=level) as it:
        engine = engine_of(it.engine)
        missing: Any = Missing()
        told: list[ReportedCall] = []
        rights = CallAuthorizationService(engine.call_leader, it.engine.authorizer)
        decisions = ChangeRequestService(engine.call_leader, it.engine)
        api = Api(
            ApiDependencies(
                engine=engine,
                settings=ApiSettings(port=0),
                authenticator=Authenticator(jwt=_grants),
                trusted_certificate=lambda: "",
                check=check_payload,
                step_types=list,
                facts=lambda: {"version": "0.0.0-test", "node_id": "n1", "data_dir": os.fspath(data_dir)},
                figures=dict,
                ready=lambda: "",
                call_leader=engine.call_leader,
                report_call=told.append,
                admin=missing,
                payloads=missing,
                vault=missing,
                opening=NoMasterKey(),
                background={"rules": rights, "decisions": decisions, **parts},
                level=lambda: it.engine.state.level,
                policies=rights,
            ),
            decisions,
        )
        decisions.open(api)
        host, port = await api.start()
        try:
            yield ApprovalsNode(it, f"http://{host}:{port}", engine.call_leader, decisions, told)
        finally:
            await api.close()


async def request_as(
    node: ApprovalsNode, who: str | Sequence[str], method: str, path: str, body: Any = None, **headers: str
) -> tuple[int, Any]:
    """Send a request, and return its status and response body. `who` is a user name followed by groups."""

    def work() -> tuple[int, Any]:
        data = None if body is None else json.dumps(body).encode()
        sent = {
            "Authorization": f"Bearer {token(*(who.split() if isinstance(who, str) else who))}",
            "Content-Type": "application/json",
        }
        request = Request(node.address + path, data=data, method=method, headers=sent | headers)
        try:
            with urlopen(request, timeout=30) as answer:
                text = answer.read()
                return answer.status, json.loads(text) if text else None
        except HTTPError as error:
            return error.code, json.loads(error.read())

    return await asyncio.to_thread(work)
