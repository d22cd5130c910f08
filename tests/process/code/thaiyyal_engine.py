"""Deploys the programs to real nodes, and controls their executions through the client."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from typing import Any, Final

from tests.process.code.peers import PROGRAMS
from tests.support.nodes.cluster_load import PATIENT
from tests.support.nodes.node_process import NodeProcess, node, run_cli
from tests.waiting import DEADLINE_S
from thaiyyal.client import ApiError, Client, UpdateTimeout

OPTIONS: Final = ("--allow-http", "--allow-localhost")


class Thaiyyal:
    """Runs the programs through the client. `ids` has the first execution of each program."""

    def __init__(self, client: Client, via: NodeProcess) -> None:
        self.client, self._via = client, via
        self._patching: asyncio.Task[None] | None = None
        self.ids: dict[str, str] = {}

    async def start(self, name: str, url: str) -> None:
        self.ids[name] = (await self.client.start(workflow_id=name, inputs={"url": url})).id

    async def signal(self, name: str, signal: str, payload: Any) -> None:
        await self.client.signal(self.ids[name], signal, payload)

    async def cancel(self, name: str) -> None:
        await self.client.cancel(self.ids[name])

    async def query(self, name: str, query: str) -> Any:
        return await self.client.query(self.ids[name], query)

    async def send_update(
        self, name: str, update: str, payload: Any, key: str, start_url: str | None
    ) -> None:
        address, start = (
            (f"{name}/only", {"inputs": {"url": start_url}}) if start_url else (self.ids[name], None)
        )
        with contextlib.suppress(UpdateTimeout, ApiError):
            await self.client.update(address, update, payload, key=key, start=start, timeout_s=0)
        if name not in self.ids:
            self.ids[name] = (await self.client.get(address)).id

    async def reply(self, name: str, update: str, key: str) -> Any:
        try:
            return await self.client.update_result(self.ids[name], update, key)
        except ApiError as error:
            return {"error": error.detail}

    async def upgrade(self, name: str) -> None:
        file = PROGRAMS / "on_thaiyyal_patched.py"
        self._patching = self._patching or asyncio.create_task(asyncio.to_thread(deploy, self._via, file))
        await self._patching
        done = await asyncio.to_thread(run_cli, "workflows", "migrate", name, "--from", "1", node=self._via)
        assert done.returncode == 0, done.stdout + done.stderr

    async def result(self, name: str) -> tuple[str, Any]:
        ended = await self.client.wait(self.ids[name])
        return ended.status, ended.error.message if ended.status == "failed" else ended.final_output


def deploy(via: NodeProcess, file: Path) -> None:
    done = run_cli("deploy", str(file), node=via, timeout_s=DEADLINE_S)
    assert done.returncode == 0, done.stdout + done.stderr


@contextlib.asynccontextmanager
async def programs_on(nodes: Sequence[NodeProcess]) -> AsyncIterator[Thaiyyal]:
    """Deploy the programs, and yield an engine whose client outlasts the restart of any node."""
    deploy(nodes[0], PROGRAMS / "on_thaiyyal.py")
    async with Client([each.address for each in nodes], retry=PATIENT) as client:
        yield Thaiyyal(client, nodes[0])


@contextlib.asynccontextmanager
async def thaiyyal(folder: Path) -> AsyncIterator[Thaiyyal]:
    """Run one node with the programs."""
    with node(folder / "node", *OPTIONS) as started:
        async with programs_on([started]) as engine:
            yield engine
