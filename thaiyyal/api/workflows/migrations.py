"""`client.migrations`: moves live executions to another version of their workflow.

For example:

    preview = await client.migrations.start("order", from_version=7, to=9, dry_run=True)
    started = await client.migrations.start("order", from_version=7, to=9)
    done = await client.migrations.wait("order", started.id)
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Final
from urllib.parse import quote

from thaiyyal._backoff import Backoff
from thaiyyal._generated.workflows_migrations import MigrationGroup as MigrationGroup
from thaiyyal._generated.workflows_migrations import MigrationRequests
from thaiyyal._transport.connection import ClusterConnection
from thaiyyal._transport.decoding import computed, decode, json_key
from thaiyyal._transport.key_addresses import fixed_id

_POLL_FIRST_S, _POLL_MAX_S = 0.05, 0.5
_DRY_RUN_TIMEOUT_S: Final = 60.0


@dataclass(frozen=True, slots=True)
class Migration:
    """The progress of a migration.

    `status` is `running`, `completed`, `stopped` (`outcome` says why) or `dry_run`. In a dry run, `id` is empty and
    `moved` counts the executions that could move. `ended` counts those that finished before they could move, and
    `waiting` those that wait for a running step.
    """

    id: str = field(metadata=computed(lambda item: item["id"] or ""))
    workflow_id: str
    from_version: int | None
    to_version: int
    status: str
    by: str
    reason: str
    started_at: str
    ended_at: str | None
    outcome: str
    total: int
    moved: int
    refused: int
    ended: int
    waiting: int = field(metadata=json_key("held"))
    refusals: tuple[MigrationGroup, ...]
    effects: tuple[MigrationGroup, ...]
    movable: Sequence[str] = ()  # In a dry run, the oldest 1,000 executions that could move.
    at_restart: bool = False  # The executions in `moved` only move when they next restart.
    paused: bool = False  # It selects only executions that a bug or a differing replay has paused.


class MigrationCalls(MigrationRequests):
    """The methods of `client.migrations`. Each can raise `ApiError` or `Unreachable`."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

    async def start(
        self,
        workflow_id: str,
        *,
        to: int | str = "live",
        from_version: int | None = None,
        executions: Sequence[str] | None = None,
        resend_unknown: bool = False,
        wait_s: float = 600.0,
        reason: str = "",
        at_restart: bool = False,
        paused: bool = False,
        dry_run: bool = False,
    ) -> Migration:
        """Start migrating executions to the version or label `to`, and return immediately.

        Select them with `from_version` or `executions`. With `resend_unknown`, an in-doubt write is resent with its
        idempotency key. `wait_s` limits how long an execution is paused while its running step finishes. With
        `at_restart`, executions move when they next restart, and by default all of them do. `paused` selects
        those that a bug or a differing replay has paused, and resumes them.
        """
        ids = None if executions is None else [await fixed_id(self._connection, id) for id in executions]
        body = {
            "to": to,
            "from": from_version,
            "executions": ids,
            "resend_unknown": resend_unknown,
            "wait_s": wait_s,
            "reason": reason,
            **({"at_restart": True} if at_restart else {}),
            **({"paused": True} if paused else {}),
        }
        path, answer_s = (
            (_path(workflow_id) + ":dry-run", _DRY_RUN_TIMEOUT_S) if dry_run else (_path(workflow_id), 0.0)
        )
        return decode(Migration, await self._connection.call("POST", path, body=body, answer_s=answer_s))

    async def wait(
        self, workflow_id: str, migration_id: str, *, on_progress: Callable[[Migration], None] | None = None
    ) -> Migration:
        """Wait until a migration is no longer running."""
        backoff = Backoff(_POLL_FIRST_S, _POLL_MAX_S)
        while (migration := await self.get(workflow_id, migration_id)).status == "running":
            if on_progress is not None:
                on_progress(migration)
            await asyncio.sleep(backoff.advance())
        return migration


def _path(workflow_id: str, *more: str) -> str:
    return "/v1/workflows/" + "/".join(quote(part, safe="") for part in (workflow_id, "migrations", *more))
