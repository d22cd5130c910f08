"""Yields the bundles to replay, one at a time, from files or from a cluster."""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from datetime import UTC, datetime
from functools import partial
from typing import Final, NamedTuple

from cli.common.options import parse_workflow_ref
from cli.debugging.bundle_files import BundleOpenError, bundle_bytes, is_bundle_path
from cli.debugging.replay.options import DEFAULT_LAST, ReplayOptions
from cli.ui import wait_notices
from node.coordinator.engine import is_test_run
from node.features.debugging.replay.runners.messages import ReplayJobResult
from node.features.debugging.replay.verdicts import ReplayVerdict, VerdictOutcome
from thaiyyal.client import TERMINAL, ApiError, Client, NotRecorded

busy_s_max: Final = 600.0
"""How long to retry while the cluster responds with 429. The command then fails with that error."""

_PAGE: Final = 500


class ReplayTarget(NamedTuple):
    """The name of an execution in the output: its ID or its file."""

    name: str
    is_file: bool = False


BundleStream = AsyncIterator[tuple[ReplayTarget, bytes | ReplayJobResult]]
"""Each target with its packed bundle, or with a result that explains why there is none."""


async def bundles_from_targets(
    client: Client | None, targets: Sequence[str], identities: Sequence[str]
) -> BundleStream:
    """Yield the bundles of IDs and files. With several targets, an unavailable one is reported instead of raised."""
    for target in targets:
        if not is_bundle_path(target):
            assert client is not None
            yield (
                ReplayTarget(target),
                await _fetch_bundle(client, target, "not_replayed" if len(targets) > 1 else None),
            )
            continue
        try:
            bundle: bytes | ReplayJobResult = bundle_bytes(target, identities)
        except BundleOpenError as error:
            if len(targets) == 1:
                raise
            bundle = _missing("", "not_replayed", error.reason)
        yield ReplayTarget(target, is_file=True), bundle


async def bundles_from_listing(
    client: Client, options: ReplayOptions, workflow: str | None, left_out: Counter[str] | None = None
) -> BundleStream:
    """Yield the newest executions first. `workflow` may have a version or a label: `order@4`.

    `left_out` counts the matching executions that were skipped, under `unfinished` and `test_runs`.
    """
    left_out = Counter() if left_out is None else left_out
    version: int | None = None
    if workflow is not None and "@" in workflow:
        workflow, pin = parse_workflow_ref(workflow)
        version = pin if isinstance(pin, int) else (await client.get_workflow(workflow, version=pin)).version
    name, _, value = (options.tag or "").partition("=")
    listed = partial(
        client.list,
        status=options.status,
        workflow=workflow,
        tag=(name, value) if name else None,
        since=_time_text(options.since),
        until=_time_text(options.until),
    )
    left, cursor = options.last or DEFAULT_LAST, None
    while True:
        page = await _retry_rate_limited(
            partial(listed, limit=min(_PAGE, max(left, DEFAULT_LAST)), cursor=cursor)
        )
        for each in page.executions:
            if version is not None and not await _may_have_version(client, each.id, version):
                continue
            if is_test_run(each.workflow_id, each.tags) and not options.trials:
                left_out["test_runs"] += 1
                continue
            if each.status not in TERMINAL and not options.unfinished and options.status is None:
                left_out["unfinished"] += 1
                continue
            yield (
                ReplayTarget(each.id),
                await _fetch_bundle(client, each.id, "not_recorded", each.workflow_id),
            )
            left -= 1
            if not left:
                return
        cursor = page.cursor
        if cursor is None:
            return


async def _fetch_bundle(
    client: Client, id: str, if_gone: VerdictOutcome | None, workflow_id: str = ""
) -> bytes | ReplayJobResult:
    """Fetch one bundle, raising errors that would affect all others too. `if_gone` is None for a single target."""
    try:
        return await _retry_rate_limited(partial(client.debug_bundle, id, values=["*"]))
    except NotRecorded as error:
        return _missing(id, "not_recorded", error.detail, workflow_id)
    except ApiError as error:
        if error.status in (409, 413) or (error.status == 403 and if_gone is not None):
            return _missing(id, "not_replayed", error.detail, workflow_id)
        if error.status == 404 and if_gone is not None:
            return _missing(id, if_gone, error.detail, workflow_id)
        raise


async def _may_have_version(client: Client, id: str, version: int) -> bool:
    """Look up the version, which listings omit. A forbidden execution matches, so it is not silently skipped."""
    try:
        return (await _retry_rate_limited(partial(client.get, id))).workflow_version == version
    except ApiError as error:
        if error.status not in (403, 404):
            raise
        return error.status == 403


async def _retry_rate_limited[T](call: Callable[[], Awaitable[T]]) -> T:
    """Retry on 429 for longer than the client does, so that a briefly exhausted quota does not abort a long run."""
    deadline = time.monotonic() + busy_s_max
    while True:
        try:
            return await call()
        except ApiError as error:
            delay_s = error.retry_after_s or 1.0
            if error.status != 429 or time.monotonic() + delay_s > deadline:
                raise
            if delay_s >= wait_notices.DELAY_S:  # Shorter pauses are reported while the client retries.
                wait_notices.WaitNotices().show("rate limit", f"waiting to retry: {error.detail}")
        await asyncio.sleep(delay_s)


def _missing(id: str, outcome: VerdictOutcome, why: str, workflow_id: str = "") -> ReplayJobResult:
    return ReplayJobResult(
        verdict=ReplayVerdict(execution=id, workflow_id=workflow_id, version=None, outcome=outcome, why=why)
    )


def _time_text(moment: float | None) -> str | None:
    return None if moment is None else datetime.fromtimestamp(moment, UTC).isoformat()
