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

from node.language.messages import SegmentResult, Task
from node.values.encrypted_format import for_store, from_store
from node.values.references import (
    CHUNK_BYTES,
    REFERENCE_MARKER,
    REFERENCE_MARKER_BYTE,
    VALUE_INLINE_MAX,
    PayloadReference,
    ReferenceInvalid,
    decode_manifest,
    fields_of,
    find_references,
    manifest_of,
    object_of,
    object_path,
    replace_references,
)

_INPUTS: Final = b"\xa6inputs"


class PayloadLost(Exception):
    """A value that was cut out cannot be read here."""


class PayloadExchange(ABC):
    """Methods block, and may be called by several threads."""

    @abstractmethod
    def read_object(self, digest: bytes) -> bytes:
        """A manifest or a chunk, by its hash. Raises PayloadLost."""

    @abstractmethod
    def write_to_outbox(self, value: bytes, reference: PayloadReference) -> None:
        """When it returns the value is in the outbox. Raises OSError."""

    def resolve_references(self, task: Task) -> Task:
        """With values in the place of references. Raises PayloadLost."""
        values = [*task.inputs.values(), task.context, task.item, task.resume]
        if not any(REFERENCE_MARKER in value for value in values if value is not None):
            return task
        return replace(
            task,
            inputs={step: replace_references(value, self._read) for step, value in task.inputs.items()},
            context=self._resolve_value(task.context),
            item=self._resolve_value(task.item),
            resume=self._resolve_value(task.resume),
        )

    def _resolve_value(self, value: bytes | None) -> bytes | None:
        return None if value is None else replace_references(value, self._read)

    def _read(self, reference: PayloadReference) -> bytes:
        manifest = decode_manifest(self.read_object(reference.hash))
        return from_store(b"".join(self.read_object(digest) for digest in manifest.chunks))

    def offload(self, result: SegmentResult, tenant: str) -> SegmentResult:
        """With references in the place of big outputs, whose bytes are in the outbox, of a loop's big items, of what
        a question shows, and of the big inputs that a step gives to another execution: payloads of this tenant. Raises
        OSError."""
        wait = result.wait
        if wait is not None and wait.kind == "child" and wait.data and len(wait.data) > VALUE_INLINE_MAX:
            result = replace(result, wait=replace(wait, data=self._offload_inputs(wait.data, tenant)))
        if wait is not None and wait.ask is not None:
            approval = replace(wait.ask, values=self._offload_largest(wait.ask.values, tenant))
            result = replace(result, wait=replace(wait, ask=approval))
        spawn = result.spawn
        if spawn is not None and any(len(item) > VALUE_INLINE_MAX for item in spawn.items):
            items = [self._offload_fields(item, tenant) for item in spawn.items]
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

    def _offload_largest(self, values: list[bytes], tenant: str) -> list[bytes]:
        """The biggest become references until the rest fits."""
        values = list(values)
        for index in sorted(range(len(values)), key=lambda place: -len(values[place])):
            if sum(map(len, values)) <= VALUE_INLINE_MAX:
                break
            values[index] = self._put(values[index], tenant)
        return values

    def _offload_inputs(self, request: bytes, tenant: str) -> bytes:
        """What a `sub_workflow` step asks for, with references in the place of its big inputs."""
        fields = fields_of(request) or []
        for index, (key, inputs) in enumerate(fields):
            if key == _INPUTS:
                fields[index] = (key, self._offload_fields(inputs, tenant))
        return object_of(fields)

    def _offload_fields(self, value: bytes, tenant: str) -> bytes:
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
        self.write_to_outbox(value, reference)
        return reference.encoded()


class RunnerPayloads(PayloadExchange):
    """In the directory of the payload store."""

    def __init__(self, directory: Path) -> None:
        self._objects = directory / "objects"
        self._outbox = directory / "outbox"

    def read_object(self, digest: bytes) -> bytes:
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

    def write_to_outbox(self, value: bytes, reference: PayloadReference) -> None:
        temporary = self._outbox / f".{reference.hash.hex()}-{os.getpid()}-{threading.get_ident()}"
        try:
            temporary.write_bytes(value)
            os.replace(temporary, outbox_path(self._outbox, reference.hash))
        except OSError:
            temporary.unlink(missing_ok=True)
            raise


def task_payload_hashes(task: Task) -> list[bytes]:
    """By their hashes. Where something is no value, its runner will find that out and say so."""
    found: dict[bytes, None] = {}
    for value in (*task.inputs.values(), task.context, task.item, task.resume):
        if value is not None and REFERENCE_MARKER_BYTE in value and REFERENCE_MARKER in value:
            with contextlib.suppress(ReferenceInvalid):
                found.update(dict.fromkeys(reference.hash for reference in find_references(value)))
    return list(found)


def outbox_path(outbox: Path, digest: bytes) -> Path:
    """Where a runner leaves a value for its node."""
    return outbox / digest.hex()
