"""A connection that a host keeps: opened by the first who needs it, shared, and opened anew after it has failed."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import socket
from collections.abc import AsyncIterator
from dataclasses import dataclass
from typing import Any, Final

from thaiyyal.contract.calling import make_connection
from thaiyyal.contract.connections import Connection, ConnectionFailed, open_guarded, registered
from thaiyyal.contract.plain import pack
from thaiyyal.host.line import Line, Questions, failure_of
from thaiyyal.host.wire import OPENED, REACH

open_s_max: Final = 60.0
"""For `open` of a connection, and for its `close`."""

closing: Final[set[asyncio.Task[None]]] = set()


@dataclass(slots=True)
class Opening:
    """One object of the connection's class, from its `open` to its `close`."""

    task: asyncio.Task[Connection]
    users: int = 0


class Kept:
    """It is also the `Guard` of its connection. `hosts`: that this has reached."""

    def __init__(self, line: Line, number: int, type_name: str, fields: dict[str, Any]) -> None:
        self.questions: Final = Questions()
        self.hosts: Final[set[str]] = set()
        self._line = line
        self._number = number
        self._type_name = type_name
        self._fields = fields
        self._current: Opening | None = None

    def take(self) -> Opening:
        """`give_back` must follow."""
        if self._current is None:  # what it starts in the background is of no step
            self._current = Opening(asyncio.create_task(self._open(), context=contextvars.Context()))
            self._current.task.add_done_callback(self._tell)
        self._current.users += 1
        return self._current

    def give_back(self, opening: Opening, error: BaseException | None) -> None:
        """`error`: with which its use has ended."""
        opening.users -= 1
        if isinstance(error, ConnectionFailed) and opening is self._current:
            self._line.send(OPENED, self._number, failure_of(error))
            self._current = None
        if opening is not self._current and not opening.users:
            task = asyncio.create_task(_close(opening), context=contextvars.Context())
            closing.add(task)
            task.add_done_callback(closing.discard)

    def release(self) -> None:
        """It is closed with its last use."""
        if self._current is not None:
            opening, self._current = self.take(), None
            self.give_back(opening, None)

    async def reach(self, host: str, port: int) -> list[str]:
        addresses: list[str] = await self._ask(str(host), int(port))
        self.hosts.add(host)
        if not addresses:  # behind a wall, where names have addresses of their own
            found = await asyncio.get_running_loop().getaddrinfo(host, port, family=socket.AF_INET)
            return [str(found[0][4][0])]
        return addresses

    async def reach_path(self, path: str) -> str:
        return str(await self._ask(str(path), None))

    async def _ask(self, thing: str, port: int | None) -> Any:
        number, answer = self.questions.new()
        self._line.send_now(REACH, self._number, pack([number, thing, port]))
        return await asyncio.wrap_future(answer)

    async def _open(self) -> Connection:
        connection = make_connection(registered()[self._type_name], self._fields)
        try:
            async with asyncio.timeout(open_s_max):
                await open_guarded(connection, self)
        except TimeoutError:
            raise ConnectionFailed(f"the connection was not open after {open_s_max:g} s") from None
        return connection

    def _tell(self, task: asyncio.Task[Connection]) -> None:
        error = ConnectionFailed("`open` was cancelled") if task.cancelled() else task.exception()
        if self._current is not None and self._current.task is task:
            self._line.send(OPENED, self._number, pack(None) if error is None else failure_of(error))
            if error is not None:
                self._current = None


@contextlib.asynccontextmanager
async def using(kept: Kept | None) -> AsyncIterator[Connection | None]:
    """Raises StepFailed."""
    if kept is None:
        yield None
        return
    opening, failed = kept.take(), None
    try:
        yield await asyncio.shield(opening.task)
    except ConnectionFailed as error:
        failed = error
        raise
    finally:
        kept.give_back(opening, failed)


async def _close(opening: Opening) -> None:
    opening.task.cancel()  # unless it is open
    with contextlib.suppress(Exception):  # nobody is left to be told
        async with asyncio.timeout(open_s_max):
            await (await opening.task).close()
