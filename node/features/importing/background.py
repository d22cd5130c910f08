"""The turns at importing. Each file has a process of its own, so nothing of it stays, and an idle node has none."""

from __future__ import annotations

import asyncio
from typing import Final, Self

import msgspec

from node import piped
from node.cluster.background import Around, Part
from node.errors import Overloaded, TooLarge, Unavailable
from node.features.importing.messages import Answer, Job
from node.framing import framed

processes_max: Final = 2
imports_max: Final = 8
"""That run or wait; one more is refused."""
imports_of_caller_max: Final = 4
import_s_max: Final = 60.0
answer_bytes_max: Final = 64 * 1024 * 1024


class Importers(Part):
    """Owner of the processes, each for as long as its request lasts."""

    @classmethod
    def of(cls, node: Around) -> Self:
        """Nothing is started yet."""
        return cls()

    def __init__(self) -> None:
        self._turns = asyncio.Semaphore(processes_max)
        self._callers: list[str] = []

    async def answer(self, job: Job, *, who: str) -> Answer:
        """Raises Overloaded, TooLarge, Unavailable."""
        wait = "are under way at this node; ask again in a moment"
        if self._callers.count(who) >= imports_of_caller_max:
            raise Overloaded(
                f"{imports_of_caller_max} imports of yours {wait}", limit="imports_of_caller_max"
            )
        if len(self._callers) >= imports_max:
            raise Overloaded(f"{imports_max} imports {wait}", limit="imports_max")
        self._callers.append(who)
        try:
            async with self._turns:
                return await _computed(job)
        finally:
            self._callers.remove(who)


async def _computed(job: Job) -> Answer:
    process = await piped.started(f"{__package__}.computing")
    try:
        async with asyncio.timeout(import_s_max):
            await piped.send(process, framed(job))
            answer = await piped.received(process, answer_bytes_max, what="the import")
    except TimeoutError:
        text = (
            f"the file was not imported within {import_s_max:g} s (import_s_max): use `thaiyyal-node import`"
        )
        raise TooLarge(text) from None
    except (EOFError, ConnectionError):
        raise Unavailable("the process that imported the file has ended; see the node's log") from None
    finally:
        await piped.end(process)
    return msgspec.msgpack.decode(answer, type=Answer)
