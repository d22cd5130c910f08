"""Runs the programs concurrently on an engine, and compares their outcomes with the scenarios."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Any, Protocol

from tests.process.code.scenarios import Cancel, Scenario, Signal
from tests.process.code.service import Account, Service
from tests.waiting import DEADLINE_S, until


class Engine(Protocol):
    """Controls one execution of each program, by the program's name."""

    async def start(self, name: str, url: str) -> None: ...

    async def signal(self, name: str, signal: str, payload: Any) -> None: ...

    async def cancel(self, name: str) -> None: ...

    async def result(self, name: str) -> tuple[str, Any]:
        """Wait for the end, and return the status with the return value or the error message."""


@dataclass(frozen=True)
class Outcome:
    status: str
    result: Any
    effects: Sequence[str | set[str]]


def expected_outcome(scenario: Scenario, engine: str = "thaiyyal") -> Outcome:
    return Outcome(scenario.status, scenario.result, scenario.differences.get(engine, scenario).effects)


async def run_programs(
    engine: Engine,
    service: Service,
    *,
    before_action: Callable[[str, Signal | Cancel], Awaitable[Any]] | None = None,
    timeout_s: float = DEADLINE_S,
) -> dict[str, Outcome]:
    """Return the outcome of each program of the service. A program that does not end has the status `stuck`."""

    async def run(name: str, account: Account) -> tuple[str, Any]:
        await engine.start(name, account.url)
        for action in account.scenario.actions:
            await until(
                lambda what=action.after: any(call.what == what for call in account.calls.values()),
                every_s=0.05,
                timeout_s=2 * timeout_s,
            )
            if before_action:
                await before_action(name, action)
            if isinstance(action, Signal):
                for payload in action.payloads:
                    await engine.signal(name, action.name, payload)
            else:
                await engine.cancel(name)
        ended = await engine.result(name)
        account.has_ended = True
        return ended

    async def run_in_time(name: str, account: Account) -> tuple[str, Any]:
        try:
            return await asyncio.wait_for(run(name, account), timeout_s)
        except TimeoutError:
            return "stuck", list(account.calls.values())

    async with asyncio.TaskGroup() as group:
        tasks = {name: group.create_task(run_in_time(name, each)) for name, each in service.accounts.items()}
    return {name: _outcome(service.accounts[name], *task.result()) for name, task in tasks.items()}


def _outcome(account: Account, status: str, result: Any) -> Outcome:
    if status == "failed" and (refused := re.search("The service refused <(.*?)>", result)):
        result = refused[1]
    effects: list[Any] = list(account.effects)
    for position, expected in enumerate(account.scenario.effects):
        end = position + len(expected)
        if isinstance(expected, set) and sorted(effects[position:end]) == sorted(expected):
            effects[position:end] = [expected]
    return Outcome(status, result, effects + [f"{what}, after the end" for what in account.late_effects])
