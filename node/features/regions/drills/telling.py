"""The leader's words to the nodes of a drill's region, and what they have answered."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection
from typing import Final

import msgspec
from msgspec.structs import replace

from node.errors import Unavailable
from node.features.regions.drills.words import WORD_EVERY_S, Heard, Kind, Word

ANSWER_S: Final = 2.5
"""With a new connection to a far region; less than a silent node's patience, so that there is a second try."""

_decode: Final = msgspec.msgpack.Decoder(Heard).decode


class Telling:
    """For one drill under one leader. No node waits for another, and each has one word under way at most."""

    def __init__(
        self, tell: Callable[[str, bytes], Awaitable[bytes]], on_answer: Callable[[str, Heard], None]
    ) -> None:
        self._tell = tell
        self._on_answer = on_answer
        self._time = asyncio.get_running_loop().time
        self._under_way: dict[str, asyncio.Task[None]] = {}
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
        return [id for id in nodes if id not in self._under_way and self._told_at.get(id, before) <= before]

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
            self._under_way[id] = asyncio.create_task(work, name=f"drill {id}")

    async def _say(self, id: str, said: bytes) -> None:
        try:
            async with asyncio.timeout(ANSWER_S):
                heard = _decode(await self._tell(id, said))
        except (TimeoutError, Unavailable, ValueError, msgspec.MsgspecError, RecursionError):
            self.answers.pop(id, None)
        else:
            self.answers[id] = heard
            self._on_answer(id, heard)
        del self._under_way[id]

    async def finish(self) -> None:
        """Until the words under way are answered, or given up."""
        if self._under_way:
            await asyncio.wait(list(self._under_way.values()))

    def cancel(self) -> None:
        """Those under way."""
        under_way, self._under_way = self._under_way, {}
        for task in under_way.values():
            task.cancel()
