"""A real API server on a free port over the memory engine, for tests of the API's own rules."""

from __future__ import annotations

import contextlib
import json
import ssl
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import aiohttp

from node.api.authentication import Authenticator
from node.api.issuer import Issuer
from node.api.parts import ApiParts
from node.api.server import ApiSettings
from node.coordinator.checking import CheckReport
from node.errors import Problem, Unavailable
from node.features.access.background import ApiAccess
from node.features.api import Api
from tests.api_audit import MemoryAudit
from tests.api_cluster import MemoryCluster
from tests.api_engine import MemoryEngine
from tests.api_insight import MemoryInsight
from tests.api_leader import MemoryLeader
from thaiyyal.credentials import directories, file_name


@dataclass
class Served:
    """The parts of a running server, and a client session with its base address."""

    engine: MemoryEngine
    api: Api
    http: aiohttp.ClientSession
    address: str
    not_ready: list[str]
    cluster: MemoryCluster
    audit: MemoryAudit


class Missing:
    """A part that this server lacks: whoever asks it for something is answered with a 503."""

    def __getattr__(self, name: str) -> Any:
        raise Unavailable(f"this test has no part with {name}")


class Unmarked(Missing):
    """The Opening of a node without a master key, as far as marks go."""

    def may_have_marks(self, tenant: str, *, or_unheard: bool = False) -> bool:
        return False


UNMARKED: Any = Unmarked()


def check(payload: bytes, **_: object) -> CheckReport:
    """Valid is what is a JSON object without an edge to nowhere."""
    try:
        document = json.loads(payload)
        if not isinstance(document, dict) or not isinstance(document.get("nodes", []), list):
            raise ValueError("json: cannot unmarshal into Go value of type types.Payload")
    except ValueError as error:
        text = f"failed to parse payload: {error}"
        return CheckReport(False, text, (Problem("", text),), loads=False)
    ids = {node["id"] for node in document.get("nodes") or []}
    problems = [
        Problem(f"edges[{position}].target", f"there is no node {edge['target']!r}")
        for position, edge in enumerate(document.get("edges") or [])
        if edge["target"] not in ids
    ]
    return CheckReport(not problems, problems[0].message if problems else "", tuple(problems), len(ids))


@contextlib.asynccontextmanager
async def serve(
    data_dir: Path,
    settings: ApiSettings | None = None,
    *,
    cluster: MemoryCluster | None = None,
    node_id: str = "n1",
    authenticator: Authenticator | None = None,
    tls: ssl.SSLContext | None = None,
    access: ApiAccess | None = None,
    issuer: Issuer | None = None,
    **facts: Any,
) -> AsyncIterator[Served]:
    """Start, hand out, stop. Servers that are given one `cluster` are nodes of it. `facts`: more of /v1/status."""
    leader = MemoryLeader(data_dir / "leader")
    engine = MemoryEngine(leader)
    cluster = cluster or MemoryCluster()
    not_ready: list[str] = []
    missing: Any = Missing()
    audit = MemoryAudit()
    engine.answers |= audit.answers() | MemoryInsight().answers()
    api = Api(
        ApiParts(
            engine=engine,
            settings=settings or ApiSettings(port=0),
            authenticator=authenticator or Authenticator(open_to_all=True),
            trusted=lambda: "",
            check=check,
            step_types=lambda: [{"name": "number", "effect": "pure"}],
            facts=lambda: {"version": "0.0.0-test", "node_id": node_id, "data_dir": str(data_dir), **facts},
            figures=dict,
            ready=lambda: not_ready[0] if not_ready else "",
            ask=engine.ask,
            tell=audit.told.append,
            admin=cluster.seen_from(node_id),
            payloads=missing,
            vault=missing,
            opening=UNMARKED,
            background={"access": access},
            issuer=issuer,
        )
    )
    host, port = await api.start(tls=tls)
    for (
        directory
    ) in directories():  # a killed node that had this port has left a token, which would be refused
        (directory / file_name(host, port)).unlink(missing_ok=True)
    address = f"{'http' if tls is None else 'https'}://{host}:{port}"
    async with aiohttp.ClientSession(base_url=address) as http:
        yield Served(engine, api, http, address, not_ready, cluster, audit)
    await api.close()
    await leader.close()
