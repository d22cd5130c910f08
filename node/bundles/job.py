"""The job that makes a bundle's file, in the leader's process for jobs."""

from __future__ import annotations

import os
import time
from functools import cache
from importlib.metadata import version
from typing import Final

from msgspec import Struct

from node.coordinator.replay.jobs import Job, Reading
from node.errors import TooLarge
from node.values.fields import BigValue
from workflow import codec
from workflow.values import Bytes

bundle_bytes_max: Final = 31 * 1024 * 1024
"""Of the ZIP that the leader makes: it has to fit into one answer between nodes."""


class Made(Struct, frozen=True):
    """`file`: as a value, sealed if any in it was. `ids`: of the executions in it."""

    file: BigValue
    ids: list[str]


class MakeBundle(Job[Made], frozen=True):
    """`values`: as `names_in` gives them."""

    is_bulk = True
    advice = "export one of its children, or look at it in the cluster, by its id"
    values: tuple[str, ...]

    def answer(self, reading: Reading) -> Made:
        """Raises NotFound, NotRecorded, RequestInvalid, TooLarge."""
        # The leader needs this class, and nothing of what it does.
        from node.bundles.file import packed
        from node.bundles.making import bundle_of
        from node.bundles.stand_ins import KEY_BYTES
        from node.coordinator.replay.process.reading import ReadingOfNode

        assert isinstance(reading, ReadingOfNode), "a bundle is made of what a cluster has"
        key = os.urandom(KEY_BYTES)
        bundle = bundle_of(reading, self.id, self.values, version=_release(), now=time.time(), key=key)
        file = Bytes(packed(bundle))
        if len(file.data) > bundle_bytes_max:
            size = f"{len(file.data)} bytes (bundle_bytes_max: {bundle_bytes_max})"
            raise TooLarge(f"the bundle of execution {self.id} would have {size}; {self.advice}")
        return Made(reading.sealed(file) if reading.has_opened else codec.encode(file), list(bundle.sources))


@cache
def _release() -> str:
    return version("thaiyyal-node")
