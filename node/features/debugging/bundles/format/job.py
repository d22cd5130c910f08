"""The job that builds a debug bundle file in one of the leader's job processes."""

from __future__ import annotations

import os
import time
from functools import cache
from importlib.metadata import version
from typing import Final

from msgspec import Struct

from node.errors import TooLarge
from node.features.debugging.recordings.jobs import RecordingJob, RecordingReader
from node.language import codec
from node.language.values import Bytes
from node.values.fields import BigValue

bundle_bytes_max: Final = 31 * 1024 * 1024
"""The size limit of the ZIP, which must fit into one response between nodes."""


class ExportedBundleFile(Struct, frozen=True):
    """A bundle file and the IDs of its executions. `file` is an encoded value, encrypted if any value in it was."""

    file: BigValue
    ids: list[str]


class ExportBundleJob(RecordingJob[ExportedBundleFile], frozen=True, tag="MakeBundle"):
    """Exports an execution. `values` names the real values, as returned by `parse_selectors`."""

    is_bulk = True
    advice = "export one of its child executions, or inspect it in the cluster by its id"
    values: tuple[str, ...]

    def execute(self, reader: RecordingReader) -> ExportedBundleFile:
        """Build the file. Raises `NotFound`, `NotRecorded`, `RequestInvalid` or `TooLarge`."""
        # Imported here because the leader needs only the class, not its implementation.
        from node.features.debugging.bundles.format.builder import build_bundle
        from node.features.debugging.bundles.format.file import pack_bundle
        from node.features.debugging.bundles.format.placeholders import KEY_BYTES
        from node.features.debugging.recordings.process.reader import ClusterRecordingReader

        assert isinstance(reader, ClusterRecordingReader), "a bundle is made of what a cluster has"
        key = os.urandom(KEY_BYTES)
        bundle = build_bundle(reader, self.id, self.values, version=_release(), now=time.time(), key=key)
        file = Bytes(pack_bundle(bundle))
        if len(file.data) > bundle_bytes_max:
            size = f"{len(file.data)} bytes (bundle_bytes_max: {bundle_bytes_max})"
            raise TooLarge(f"the bundle of execution {self.id} would have {size}; {self.advice}")
        return ExportedBundleFile(
            reader.encrypt(file) if reader.has_decrypted else codec.encode(file), list(bundle.sources)
        )


@cache
def _release() -> str:
    return version("thaiyyal-node")
