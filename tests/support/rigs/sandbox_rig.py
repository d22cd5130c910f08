"""Helpers for sandbox tests: a check that this machine supports it, and a pool with an egress policy."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from typing import Any

import msgspec
import pytest

from node.language import codec
from node.worker.broker.access_broker import AccessBroker
from node.worker.messages import TaskFrame, TaskKey
from node.worker.sandbox.builder import SandboxBuilder
from node.worker.settings import WorkerSettings
from tests.process.worker_pool import PoolUnderTest

STEPS = "tests.process.sandbox_steps"
SANDBOX_POLICY = 'permit (principal, action == Action::"connect", resource == Host::"example.org:443");\n'
NO_SANDBOX_REASON = asyncio.run(SandboxBuilder(WorkerSettings()).probe())
needs_sandbox = pytest.mark.skipif(bool(NO_SANDBOX_REASON), reason=f"no walls: {NO_SANDBOX_REASON}")


class SandboxedPool(PoolUnderTest):
    """A pool whose tasks also take `tenant` and `workflow`. All tenants share `rules`, at first `SANDBOX_POLICY`."""

    def __init__(self, **options: Any) -> None:
        self.rules = SANDBOX_POLICY
        self.door = AccessBroker(self)
        super().__init__(door=self.door, **{"load": (STEPS,), "walled_reserve": 0, **options})

    def rule_texts(self, tenant: str) -> tuple[str, ...]:
        return (self.rules,) if self.rules else ()

    def secrets(self, tenant: str, names: Iterable[str]) -> dict[str, str]:
        return {}

    def frame(
        self, step_type: str, *, tenant: str = "shop", workflow: str = "refund", **options: Any
    ) -> TaskFrame:
        return msgspec.structs.replace(super().frame(step_type, **options), tenant=tenant, workflow=workflow)

    async def is_walled(self, key: TaskKey) -> bool:
        """Return whether a `whoami` task ran in the sandbox."""
        (output,) = (await self.result(key)).outputs.values()
        return bool(codec.decode(output)["is_walled"])

    async def evaluate(self, code: str, **options: Any) -> Any:
        return await self.value("evaluate", data={"code": code}, **options)


@asynccontextmanager
async def sandboxed_pool(**options: Any) -> AsyncIterator[SandboxedPool]:
    under_test = SandboxedPool(**options)
    try:
        await asyncio.gather(under_test.pool.start(), under_test.pool.sandboxes.probe())
        yield under_test
    finally:
        await under_test.pool.close()
