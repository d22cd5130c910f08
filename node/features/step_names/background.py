"""On every node: the door's way to the leader that signs, and to what is published."""

from __future__ import annotations

import asyncio
from collections import deque
from contextlib import suppress
from typing import Any, Final, Self

import msgspec

from node.cluster.asking import Asker
from node.cluster.background import Around, Part
from node.errors import Conflict, NotLeader, OutcomeUnknown, Overloaded, ThaiyyalError, Unavailable
from node.features.step_names.keeping import Keeping
from node.features.step_names.questions import PUBLISHED, SIGN, Published, Signed, Wanted
from node.features.step_names.signing import Signing, names_per_s_max
from node.features.step_names.state import LEVEL, names_of
from node.rights.audiences import CERTIFICATE_AUDIENCE
from node.worker.door import Visit

PATIENCE_S: Final = 30.0
"""A step waits so long for a leader that signs: some elections."""
_FIRST_PATIENCE_S: Final = 10.0  # for the documents, where none are known
_LATER_PATIENCE_S: Final = 2.0
_BETWEEN_S: Final = 0.05
"""Anybody may ask for the documents; the leader is asked no more often than this."""

_encode: Final = msgspec.msgpack.Encoder().encode
_signed: Final = msgspec.msgpack.Decoder(Signed).decode
_published: Final = msgspec.msgpack.Decoder(Published).decode


class StepNames(Part):
    """Of one node."""

    @classmethod
    def of(cls, node: Around) -> Self:
        """See Part."""
        return cls(node)

    def __init__(self, node: Around) -> None:
        self._node = node
        self._asker = Asker(node.calls, node.watch)
        self._loop = asyncio.get_running_loop()
        self._asked_at: dict[Visit, deque[float]] = {}
        self._is_read = asyncio.Event()
        self._answer: asyncio.Future[Published | ThaiyyalError] = self._loop.create_future()
        self._last: Published | None = None
        self._keeping: Keeping | None = None
        self._signing: Signing | None = None
        if node.coordinator is not None and not node.site.is_witness:
            self._keeping = Keeping(node, node.coordinator)
            self._signing = Signing(node, node.coordinator, self._keeping)
        node.door.serve("token", self._token)
        node.door.serve("certificate", self._certificate)

    async def run(self) -> None:
        """See Part."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._ask_for_readers(), name="names.published")
            if self._keeping is not None:
                group.create_task(self._keeping.run(), name="names.keys")

    def figures(self) -> dict[str, Any]:
        """See Part."""
        if self._signing is None:
            return {}
        return {"signed_total": self._signing.signed_total, "refused_total": self._signing.refused_total}

    # ---- for steps ----------------------------------------------------------------------------------------------

    async def _token(self, visit: Visit, step: str, audience: str) -> str:
        return (await self._sign(visit, Wanted(visit.key, step, audience))).text

    async def _certificate(self, visit: Visit, step: str, request: str) -> tuple[str, str]:
        signed = await self._sign(visit, Wanted(visit.key, step, CERTIFICATE_AUDIENCE, request))
        return signed.text, signed.authorities

    async def _sign(self, visit: Visit, wanted: Wanted) -> Signed:
        self._count(visit)
        return _signed(await self._ask(SIGN, _encode(wanted), PATIENCE_S))

    def _count(self, visit: Visit) -> None:
        now = self._loop.time()
        times = self._asked_at.get(visit)
        if times is None:
            times = self._asked_at[visit] = deque(maxlen=names_per_s_max)
            visit.at_end(lambda: self._asked_at.__delitem__(visit))
        if len(times) == names_per_s_max and now - times[0] < 1.0:
            raise Overloaded(
                f"the attempt asks for more than {names_per_s_max} tokens and certificates a second (limit: "
                f"names_per_s_max={names_per_s_max}); keep one, and use it until it ends",
                limit="names_per_s_max",
            )
        times.append(now)

    async def _ask(self, method: str, payload: bytes, patience_s: float) -> bytes:
        if 1 < self._node.level() < LEVEL:  # a leader has said so, and may not know the question
            raise Conflict(
                f"names for steps need feature level {LEVEL} of the cluster: upgrade all its members first "
                "(`thaiyyal-node members` shows their versions)"
            )
        try:
            return await self._asker.ask(method, payload, patience_s=patience_s, repeatable=True)
        except (NotLeader, OutcomeUnknown) as error:
            raise Unavailable(error.message) from None

    # ---- for whoever verifies -----------------------------------------------------------------------------------

    async def published(self) -> Published:
        """As the leader has it after this call began, so with the key of every token that was signed before. Without
        a leader what was known last. Raises Unavailable, Conflict."""
        self._is_read.set()
        found = await asyncio.shield(self._answer)
        if isinstance(found, ThaiyyalError):
            raise found.with_traceback(None)
        return found

    async def _ask_for_readers(self) -> None:
        while True:
            await self._is_read.wait()
            self._is_read.clear()
            answer, self._answer = self._answer, self._loop.create_future()
            try:
                answer.set_result(await self._newest())
            except ThaiyyalError as error:
                answer.set_result(error)
            await asyncio.sleep(_BETWEEN_S)

    async def _newest(self) -> Published:
        if self._known() is None:
            self._last = _published(await self._ask(PUBLISHED, b"", _FIRST_PATIENCE_S))
            return self._last
        with suppress(Unavailable):
            self._last = _published(await self._ask(PUBLISHED, b"", _LATER_PATIENCE_S))
        known = self._known()
        if known is None:
            raise Unavailable("the keys of steps' names were withdrawn, and no leader has made new ones yet")
        return known

    def _known(self) -> Published | None:
        """The newer of what the leader said last and what the replica here has, if a key of it signs."""
        known, node = self._last, self._node
        if node.coordinator is not None:
            names = names_of(node.coordinator.state)
            if known is None or names.revision > known.names.revision:
                known = Published(names, node.names.notice_s, node.names.key_life_s)
        return known if known is not None and known.names.now is not None else None
