"""Serves large values in chunks to sandboxed runners, which cannot see the node's directories.

A task can read only the values that it refers to. The node derives the name of each uploaded value from its bytes and
its tenant.
"""

from __future__ import annotations

import asyncio
import hashlib
import os
import tempfile
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final

from node.supervision.framing import encode_frame
from node.values.references import (
    CHUNK_BYTES,
    PAYLOAD_BYTES_MAX,
    PayloadManifest,
    ReferenceInvalid,
    decode_manifest,
)
from node.values.runner_payloads import PayloadLost, RunnerPayloads, outbox_path, task_payload_hashes
from node.worker.messages import FromChunk, FromRead, ToResponse
from node.worker.scheduling.dispatch import Dispatch
from node.worker.supervision.runner_process import RunnerProcess

left_bytes_max: Final = 16 * PAYLOAD_BYTES_MAX
"""The maximum total size of the large values that one attempt writes, such as the items of a loop."""
pending_chunks_max: Final = 4
"""The maximum pending chunk requests per runner. Each of its two task threads has at most one."""


class _AttemptPayloads:
    """The payload access of one attempt. Methods block, and raise `PayloadLost`, `ReferenceInvalid` or `OSError`."""

    def __init__(self, directory: Path, dispatch: Dispatch) -> None:
        self._store = RunnerPayloads(directory)
        self._outbox = directory / "outbox"
        self._task, self._tenant = dispatch.frame.task, dispatch.frame.tenant
        self._named: set[bytes] | None = None
        self._chunks: set[bytes] = set()  # chunks of the manifests that it has read
        self._written_bytes = 0
        self._file = ""  # The partial upload. An abandoned one is cleaned up with the outbox.
        self._so_far = PayloadManifest(0, 0, ())

    def read(self, digest: bytes) -> bytes:
        if self._named is None:
            self._named = set(task_payload_hashes(self._task))
        if digest not in self._named and digest not in self._chunks:
            raise PayloadLost("the task does not refer to this value")
        found = self._store.read_object(digest)
        if digest in self._named:
            manifest = decode_manifest(found)
            if manifest.tenant != self._tenant:
                raise PayloadLost("the task does not refer to this value")
            self._chunks.update(manifest.chunks)
        return found

    def write_chunk(self, size: int, piece: bytes) -> None:
        had = self._so_far
        if not piece or len(piece) != min(CHUNK_BYTES, size - had.size):
            raise PayloadLost("a chunk of a large value has the wrong size")
        self._written_bytes += len(piece)
        if self._written_bytes > left_bytes_max:
            raise PayloadLost(
                f"the step's large values are too large in total (limit: left_bytes_max={left_bytes_max})"
            )
        if not had.size:
            descriptor, self._file = tempfile.mkstemp(prefix=".", dir=self._outbox)
            os.close(descriptor)
        with open(os.open(self._file, os.O_WRONLY | os.O_APPEND | os.O_NOFOLLOW), "wb") as file:
            file.write(piece)
        chunks = (*had.chunks, hashlib.sha256(piece).digest())
        self._so_far = PayloadManifest(
            had.size + len(piece), had.head if had.size else piece[0], chunks, self._tenant
        )
        if self._so_far.size == size:
            whole, self._so_far = self._so_far, PayloadManifest(0, 0, ())
            os.replace(self._file, outbox_path(self._outbox, whole.reference.hash))


class SandboxPayloadServer:
    """Serves the payload requests of one sandboxed runner, one at a time."""

    def __init__(self, directory: Path, process: RunnerProcess) -> None:
        self._directory = directory
        self._process = process
        self._attempts: dict[Dispatch, _AttemptPayloads] = {}
        self._pending: set[asyncio.Task[None]] = set()
        self._lock = asyncio.Lock()

    def handle_request(self, dispatch: Dispatch | None, message: FromRead | FromChunk) -> bool:
        """Serve a request. Return False if the runner has no such task, or too many pending requests."""
        if dispatch is None or dispatch.access_session is None or len(self._pending) >= pending_chunks_max:
            return False
        if dispatch not in self._attempts:
            self._attempts[dispatch] = _AttemptPayloads(self._directory, dispatch)
            dispatch.access_session.at_end(partial(self._attempts.__delitem__, dispatch))
        attempt = self._attempts[dispatch]

        def work() -> bytes | None:
            if isinstance(message, FromRead):
                return attempt.read(message.digest)
            attempt.write_chunk(message.size, message.piece)
            return None

        task = asyncio.get_running_loop().create_task(self._respond(message.number, work), name="big value")
        self._pending.add(task)
        task.add_done_callback(self._pending.discard)
        return True

    def close(self) -> None:
        """Cancel the pending requests, after the runner has exited."""
        for task in self._pending:
            task.cancel()

    async def _respond(self, number: int, work: Callable[[], bytes | None]) -> None:
        async with self._lock:
            try:
                response = ToResponse(number, await asyncio.to_thread(work))
            except (PayloadLost, ReferenceInvalid, OSError) as error:
                response = ToResponse(number, str(error), "payload_lost")
            self._process.send(encode_frame(response))
