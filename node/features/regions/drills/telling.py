"""The leader's words to the nodes of a drill's region, and what they have answered."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Collection
from typing import Final

import msgspec
from msgspec.structs import replace

from node.errors import Unavailable
from node.features.regions.drills.words import WORD_EVERY_S, Heard, Kind, Word

log = logging.getLogger(__name__)

ANSWER_S: Final = 2.5
"""With a new connection to a far region."""

_decode: Final = msgspec.msgpack.Decoder(Heard).decode


class Telling:
    """For one drill under one leader. No node waits for another."""

    def __init__(self, tell: Callable[[str, bytes], Awaitable[bytes]]) -> None:
        self._tell = tell
        self._time = asyncio.get_running_loop().time
        self._under_way: dict[asyncio.Task[None], str] = {}
        self._told_at: dict[str, float] = {}
        self.kind: Kind | None = None
        """Of the last word."""
        self.answers: dict[str, Heard] = {}
        """To the last word of that kind, of those that have taken it."""

    def due(self, kind: Kind, nodes: Collection[str]) -> list[str]:
        """Those of them that are to hear such a word now."""
        if kind != self.kind:
            return list(nodes)
        if kind == "get_ready":  # once: a word that is cut short would cost its connection
            nodes = [id for id in nodes if id not in self.answers]
        before = self._time() - WORD_EVERY_S
        # Behind one that hangs, the next word to go on would come when the node's patience is over.
        busy = set() if kind == "be_silent" else set(self._under_way.values())
        return [id for id in nodes if id not in busy and self._told_at.get(id, before) <= before]

    def say(self, word: Word, nodes: Collection[str], *, have_told_tasks: Collection[str] = ()) -> None:
        """To those that are due."""
        due = self.due(word.kind, nodes)
        if word.kind != self.kind:
            self.kind, self.answers = word.kind, {}
            self._told_at.clear()
            self.cancel()
        said = msgspec.msgpack.encode(word)
        shorter = msgspec.msgpack.encode(replace(word, wants_tasks=False))
        for id in due:
            self._told_at[id] = self._time()
            work = self._say(id, shorter if id in have_told_tasks else said)
            task = asyncio.create_task(work, name=f"drill {id}")
            self._under_way[task] = id
            task.add_done_callback(self._under_way.pop)

    async def _say(self, id: str, said: bytes) -> None:
        try:
            async with asyncio.timeout(ANSWER_S):
                self.answers[id] = _decode(await self._tell(id, said))
        except (TimeoutError, Unavailable, ValueError, msgspec.MsgspecError, RecursionError) as error:
            if self.answers.pop(id, None) is not None:
                why = str(error) or f"no answer within {ANSWER_S:g} s"
                fields = {"event": "drill.unheard", "peer": id, "error": why}
                log.info("a node has not taken the word of a drill", extra=fields)

    async def finish(self) -> None:
        """Until the words under way are answered, or given up."""
        if self._under_way:
            await asyncio.wait(list(self._under_way))

    def cancel(self) -> None:
        """Those under way."""
        for task in self._under_way:
            task.cancel()
