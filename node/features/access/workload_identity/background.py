"""Forwards the identity requests of steps to the leader and fetches the published keys, on every node."""

from __future__ import annotations

import asyncio
from collections import deque
from contextlib import suppress
from typing import Any, Final

import msgspec

from node.authorization.audiences import CERTIFICATE_AUDIENCE
from node.cluster.background import BackgroundService, NodeContext
from node.cluster.rpc.leader_client import LeaderClient
from node.errors import NotLeader, OutcomeUnknown, Overloaded, ThaiyyalError, Unavailable
from node.features.access.workload_identity.key_manager import WorkloadKeyManager
from node.features.access.workload_identity.queries import (
    PUBLISHED,
    SIGN,
    PublishedWorkloadKeys,
    WorkloadCredential,
    WorkloadCredentialRequest,
)
from node.features.access.workload_identity.signer import WorkloadCredentialSigner, names_per_s_max
from node.features.access.workload_identity.state import get_issuer_state
from node.worker.broker.access_broker import AccessSession

SIGN_TIMEOUT_S: Final = 30.0
"""How long a step waits for a leader to sign, enough for several elections."""
_FIRST_FETCH_TIMEOUT_S: Final = 10.0  # Applies while no keys are known.
_REFRESH_TIMEOUT_S: Final = 2.0
_REFRESH_INTERVAL_S: Final = 0.05
"""The minimum interval between fetches from the leader, needed because anyone can request the documents."""

_encode: Final = msgspec.msgpack.Encoder().encode
_decode_signed: Final = msgspec.msgpack.Decoder(WorkloadCredential).decode
_decode_published: Final = msgspec.msgpack.Decoder(PublishedWorkloadKeys).decode


class WorkloadIdentityService(BackgroundService):
    """Provides tokens and certificates to a node's steps, and public keys to its API."""

    def __init__(self, node: NodeContext) -> None:
        self._node = node
        self._leader_client = LeaderClient(node.calls, node.watch)
        self._loop = asyncio.get_running_loop()
        self._request_times: dict[AccessSession, deque[float]] = {}
        self._refresh_requested = asyncio.Event()
        self._next_result: asyncio.Future[PublishedWorkloadKeys | ThaiyyalError] = self._loop.create_future()
        self._last: PublishedWorkloadKeys | None = None
        self._key_manager: WorkloadKeyManager | None = None
        self._signer: WorkloadCredentialSigner | None = None
        if node.coordinator is not None and not node.site.is_witness:
            self._key_manager = WorkloadKeyManager(node, node.coordinator)
            self._signer = WorkloadCredentialSigner(node, node.coordinator, self._key_manager)
        node.access_broker.register_provider("token", self._token)
        node.access_broker.register_provider("certificate", self._certificate)

    async def run(self) -> None:
        """Run the refresh loop and the key manager, if this node has one, until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._refresh_loop(), name="names.published")
            if self._key_manager is not None:
                group.create_task(self._key_manager.run(), name="names.keys")

    def figures(self) -> dict[str, Any]:
        """Return the signing counts for metrics."""
        if self._signer is None:
            return {}
        return {"signed_total": self._signer.signed_total, "refused_total": self._signer.refused_total}

    # ---- requests from steps -------------------------------------------------------------------------------

    async def _token(self, visit: AccessSession, step: str, audience: str) -> str:
        return (await self._sign(visit, WorkloadCredentialRequest(visit.key, step, audience))).text

    async def _certificate(self, visit: AccessSession, step: str, request: str) -> tuple[str, str]:
        signed = await self._sign(
            visit, WorkloadCredentialRequest(visit.key, step, CERTIFICATE_AUDIENCE, request)
        )
        return signed.text, signed.authorities

    async def _sign(self, visit: AccessSession, request: WorkloadCredentialRequest) -> WorkloadCredential:
        self._check_rate_limit(visit)
        return _decode_signed(await self._call_leader(SIGN, _encode(request), SIGN_TIMEOUT_S))

    def _check_rate_limit(self, visit: AccessSession) -> None:
        now = self._loop.time()
        times = self._request_times.get(visit)
        if times is None:
            times = self._request_times[visit] = deque(maxlen=names_per_s_max)
            visit.at_end(lambda: self._request_times.__delitem__(visit))
        if len(times) == names_per_s_max and now - times[0] < 1.0:
            raise Overloaded(
                f"the attempt requested more than {names_per_s_max} tokens and certificates per second "
                f"(limit: names_per_s_max={names_per_s_max}); reuse each one until it expires",
                limit="names_per_s_max",
            )
        times.append(now)

    async def _call_leader(self, method: str, payload: bytes, timeout_s: float) -> bytes:
        try:
            return await self._leader_client.call(method, payload, patience_s=timeout_s, repeatable=True)
        except (NotLeader, OutcomeUnknown) as error:
            raise Unavailable(error.message) from None

    # ---- requests from verifiers ---------------------------------------------------------------------------

    async def published(self) -> PublishedWorkloadKeys:
        """Return the published keys, fetched after this call started so that they cover all previously signed tokens.

        Without a leader, return the last known keys. Raises `Unavailable` or `Conflict`.
        """
        self._refresh_requested.set()
        found = await asyncio.shield(self._next_result)
        if isinstance(found, ThaiyyalError):
            raise found.with_traceback(None)
        return found

    async def _refresh_loop(self) -> None:
        while True:
            await self._refresh_requested.wait()
            self._refresh_requested.clear()
            result, self._next_result = self._next_result, self._loop.create_future()
            try:
                result.set_result(await self._newest())
            except ThaiyyalError as error:
                result.set_result(error)
            await asyncio.sleep(_REFRESH_INTERVAL_S)

    async def _newest(self) -> PublishedWorkloadKeys:
        if self._known() is None:
            self._last = _decode_published(await self._call_leader(PUBLISHED, b"", _FIRST_FETCH_TIMEOUT_S))
            return self._last
        with suppress(Unavailable):
            self._last = _decode_published(await self._call_leader(PUBLISHED, b"", _REFRESH_TIMEOUT_S))
        known = self._known()
        if known is None:
            raise Unavailable(
                "the workload identity keys were revoked, and the leader has not created new ones yet"
            )
        return known

    def _known(self) -> PublishedWorkloadKeys | None:
        """Return the newest state from the leader or a local replica, if it has an active key."""
        known, node = self._last, self._node
        for coordinator in filter(
            None, [each.coordinator for each in (node, *node.partitions.contexts.values())]
        ):
            issuer_state = get_issuer_state(coordinator.state)
            if known is None or issuer_state.revision > known.names.revision:
                known = PublishedWorkloadKeys(issuer_state, node.names.notice_s, node.names.key_life_s)
        return known if known is not None and known.names.now is not None else None
