"""The runner's side: references in a task become values before it runs, big results become references after it.

Both go through files that the node and its runners share, so that the bytes never pass through the node: it has
fetched the objects that a task names before the runner gets it, and stores what lies in the outbox before it passes a
result on. A runner behind a wall sees no such files, and asks (node/worker/walls/values.py).
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import threading
from abc import ABC, abstractmethod
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from node.values.references import (
    CHUNK_BYTES,
    MARK,
    MARK_BYTE,
    VALUE_INLINE_MAX,
    Reference,
    ReferenceInvalid,
    fields_of,
    find,
    manifest_from,
    manifest_of,
    object_of,
    object_path,
    replaced,
)
from node.values.sealed import for_store, from_store
from workflow.messages import SegmentResult, Task

_INPUTS: Final = b"\xa6inputs"


class PayloadLost(Exception):
    """A value that was cut out cannot be read here."""


class BigValues(ABC):
    """Methods block, and may be called by several threads."""

    @abstractmethod
    def object(self, digest: bytes) -> bytes:
        """A manifest or a chunk, by its hash. Raises PayloadLost."""

    @abstractmethod
    def leave(self, value: bytes, reference: Reference) -> None:
        """When it returns the value is in the outbox. Raises OSError."""

    def filled(self, task: Task) -> Task:
        """With values in the place of references. Raises PayloadLost."""
        values = [*task.inputs.values(), task.context, task.item, task.resume]
        if not any(MARK in value for value in values if value is not None):
            return task
        return replace(
            task,
            inputs={step: replaced(value, self._read) for step, value in task.inputs.items()},
            context=self._filled(task.context),
            item=self._filled(task.item),
            resume=self._filled(task.resume),
        )

    def _filled(self, value: bytes | None) -> bytes | None:
        return None if value is None else replaced(value, self._read)

    def _read(self, reference: Reference) -> bytes:
        manifest = manifest_from(self.object(reference.hash))
        return from_store(b"".join(self.object(digest) for digest in manifest.chunks))

    def cut(self, result: SegmentResult, tenant: str) -> SegmentResult:
        """With references in the place of big outputs, whose bytes are in the outbox, of a loop's big items, of what
        a question shows, and of the big inputs that a step gives to another execution: payloads of this tenant. Raises
        OSError."""
        wait = result.wait
        if wait is not None and wait.kind == "child" and wait.data and len(wait.data) > VALUE_INLINE_MAX:
            result = replace(result, wait=replace(wait, data=self._cut_inputs(wait.data, tenant)))
        if wait is not None and wait.ask is not None:
            ask = replace(wait.ask, values=self._cut_biggest(wait.ask.values, tenant))
            result = replace(result, wait=replace(wait, ask=ask))
        spawn = result.spawn
        if spawn is not None and any(len(item) > VALUE_INLINE_MAX for item in spawn.items):
            items = [self._cut_fields(item, tenant) for item in spawn.items]
            result = replace(result, spawn=replace(spawn, items=items))
        outputs = result.outputs
        if not any(len(output) > VALUE_INLINE_MAX for output in outputs.values()):
            return result
        return replace(
            result,
            outputs={
                step: self._put(output, tenant) if len(output) > VALUE_INLINE_MAX else output
                for step, output in outputs.items()
            },
        )

    def _cut_biggest(self, values: list[bytes], tenant: str) -> list[bytes]:
        """The biggest become references until the rest fits."""
        values = list(values)
        for place in sorted(range(len(values)), key=lambda place: -len(values[place])):
            if sum(map(len, values)) <= VALUE_INLINE_MAX:
                break
            values[place] = self._put(values[place], tenant)
        return values

    def _cut_inputs(self, request: bytes, tenant: str) -> bytes:
        """What a `sub_workflow` step asks for, with references in the place of its big inputs."""
        fields = fields_of(request) or []
        for place, (key, inputs) in enumerate(fields):
            if key == _INPUTS:
                fields[place] = (key, self._cut_fields(inputs, tenant))
        return object_of(fields)

    def _cut_fields(self, value: bytes, tenant: str) -> bytes:
        """An object with references in the place of its big fields."""
        fields = fields_of(value) if len(value) > VALUE_INLINE_MAX else None
        if fields is None:
            return value
        return object_of(
            [
                (name, self._put(field, tenant) if len(field) > VALUE_INLINE_MAX else field)
                for name, field in fields
            ]
        )

    def _put(self, value: bytes, tenant: str) -> bytes:
        value = for_store(value)
        pieces = (value[at : at + CHUNK_BYTES] for at in range(0, len(value), CHUNK_BYTES))
        reference = manifest_of(pieces, tenant).reference
        self.leave(value, reference)
        return reference.encoded()


class RunnerPayloads(BigValues):
    """In the directory of the payload store."""

    def __init__(self, directory: Path) -> None:
        self._objects = directory / "objects"
        self._outbox = directory / "outbox"

    def object(self, digest: bytes) -> bytes:
        path = object_path(self._objects, digest)
        try:
            data = path.read_bytes()
        except OSError as error:
            raise PayloadLost(f"a piece of a big value cannot be read: {error}") from error
        if hashlib.sha256(data).digest() != digest:
            with contextlib.suppress(OSError):
                path.unlink()  # the node fetches it anew for the next attempt
            raise PayloadLost(f"a piece of a big value was damaged on the disk of this node ({digest.hex()})")
        return data

    def leave(self, value: bytes, reference: Reference) -> None:
        beside = self._outbox / f".{reference.hash.hex()}-{os.getpid()}-{threading.get_ident()}"
        try:
            beside.write_bytes(value)
            os.replace(beside, outbox_path(self._outbox, reference.hash))
        except OSError:
            beside.unlink(missing_ok=True)
            raise


def payloads_named(task: Task) -> list[bytes]:
    """By their hashes. Where something is no value, its runner will find that out and say so."""
    found: dict[bytes, None] = {}
    for value in (*task.inputs.values(), task.context, task.item, task.resume):
        if value is not None and MARK_BYTE in value and MARK in value:
            with contextlib.suppress(ReferenceInvalid):
                found.update(dict.fromkeys(reference.hash for reference in find(value)))
    return list(found)


def outbox_path(outbox: Path, digest: bytes) -> Path:
    """Where a runner leaves a value for its node."""
    return outbox / digest.hex()
