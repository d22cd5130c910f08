"""Runs the programs concurrently on an engine, and compares their outcomes with the scenarios."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Any, Protocol

from tests.process.code.scenarios import (
    END,
    START,
    Action,
    Cancel,
    Query,
    Release,
    Scenario,
    Signal,
    Update,
    Upgrade,
)
from tests.process.code.service import Account, Service
from tests.waiting import DEADLINE_S, until


class Engine(Protocol):
    """Controls one execution of each program, by the program's name."""

    async def start(self, name: str, url: str) -> None: ...

    async def signal(self, name: str, signal: str, payload: Any) -> None: ...

    async def cancel(self, name: str) -> None: ...

    async def query(self, name: str, query: str) -> Any: ...

    async def send_update(
        self, name: str, update: str, payload: Any, key: str, start_url: str | None
    ) -> None:
        """Return once the update is stored or rejected. With `start_url`, start the execution if there is none."""

    async def reply(self, name: str, update: str, key: str) -> Any:
        """Wait for the result of an update, or for `{"error": message}`."""

    async def upgrade(self, name: str) -> None: ...

    async def result(self, name: str) -> tuple[str, Any]:
        """Wait for the end, and return the status with the return value or the error message."""


@dataclass(frozen=True)
class Outcome:
    status: str
    result: Any
    effects: Sequence[str | set[str]]
    replies: Sequence[Any]


def expected_outcome(scenario: Scenario, engine: str = "thaiyyal") -> Outcome:
    effects = scenario.differences.get(engine, scenario).effects
    return Outcome(scenario.status, scenario.result, effects, list(scenario.replies))


async def run_programs(
    engine: Engine,
    service: Service,
    *,
    before_action: Callable[[str, Action], Awaitable[Any]] | None = None,
    timeout_s: float = DEADLINE_S,
) -> dict[str, Outcome]:
    """Return the outcome of each program of the service. A program that does not end has the status `stuck`."""

    replies: dict[str, list[Any]] = {name: [] for name in service.accounts}

    async def run(name: str, account: Account) -> tuple[str, Any]:
        actions, pending = account.scenario.actions, []
        if not any(isinstance(action, Update) and action.starts for action in actions):
            await engine.start(name, account.url)
        for number, action in enumerate(actions):
            if action.after == END:
                await engine.result(name)
                account.has_ended = True
            elif action.after != START:
                await until(
                    lambda what=action.after: any(call.what == what for call in account.calls.values()),
                    every_s=0.05,
                    timeout_s=2 * timeout_s,
                )
            if before_action:
                await before_action(name, action)
            match action:
                case Signal():
                    for payload in action.payloads:
                        await engine.signal(name, action.name, payload)
                case Cancel():
                    await engine.cancel(name)
                case Query():
                    replies[name].append(await engine.query(name, action.name))
                case Update():
                    key, url = f"{name}-{number}", account.url if action.starts else None
                    await engine.send_update(name, action.name, action.payload, key, url)
                    if action.is_awaited:
                        replies[name].append(await engine.reply(name, action.name, key))
                    else:
                        pending.append((action.name, key))
                case Upgrade():
                    await engine.upgrade(name)
                case Release():
                    service.release(account)
        ended = await engine.result(name)
        account.has_ended = True
        replies[name] += [await engine.reply(name, *each) for each in pending]
        return ended

    async def run_in_time(name: str, account: Account) -> tuple[str, Any]:
        try:
            return await asyncio.wait_for(run(name, account), timeout_s)
        except TimeoutError:
            return "stuck", list(account.calls.values())

    async with asyncio.TaskGroup() as group:
        tasks = {name: group.create_task(run_in_time(name, each)) for name, each in service.accounts.items()}
    return {
        name: _outcome(service.accounts[name], replies[name], *task.result()) for name, task in tasks.items()
    }


def _refused_request(message: str) -> str:
    """Return the request that an error names, because each engine words the rest differently."""
    return refused[1] if (refused := re.search("The service refused <(.*?)>", message)) else message


def _outcome(account: Account, replies: list[Any], status: str, result: Any) -> Outcome:
    result = _refused_request(result) if status == "failed" else result
    replies = [{"error": _refused_request(each["error"])} if type(each) is dict else each for each in replies]
    effects: list[Any] = list(account.effects)
    for position, expected in enumerate(account.scenario.effects):
        end = position + len(expected)
        if isinstance(expected, set) and sorted(effects[position:end]) == sorted(expected):
            effects[position:end] = [expected]
    effects += [f"{what}, after the end" for what in account.late_effects]
    return Outcome(status, result, effects, replies)
