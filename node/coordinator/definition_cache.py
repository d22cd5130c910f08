"""Payload -> compiled definition, remembered by the hash of its raw bytes, or of its plan where that is known.

A workflow that is sent inline again and again costs one hash and one lookup, a registered one the lookup. Compiling
itself is handed in as a function (`compiler.py`), so that this file holds nothing but the cache and its bounds.

What is sent gets the newest packages; what is stored keeps those that it has, and gets none that came later. So the
same bytes may be two plans, and have two keys in a cluster with packages.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections import OrderedDict
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import partial
from typing import Protocol, TypeVar

from node.coordinator.remote_step_types import PythonStep
from node.errors import Conflict
from node.language.analysis.state_uses import StateUse
from node.language.definition import NO_CLASSIFICATION, DeclaredClassification
from node.language.messages import ControlPlan
from node.language.packages.pins import NO_PACKAGES, Packages, missing_package_message, pins_in
from node.language.packages.placeholders import placeholder_packages_for
from node.language.plan import Plan
from node.language.runtime.input_digest import EdgeInputUsage
from node.values.input_binding import InputBinder


@dataclass(frozen=True, slots=True)
class FeatureRequirement:
    """Something at `path` of a definition that members below this feature level do not load, or would get wrong."""

    level: int
    path: str
    what: str


@dataclass(frozen=True, slots=True)
class CompiledDefinition:
    """A definition, ready to be started."""

    plan: bytes  # hash of the canonical payload
    payload: bytes  # canonical
    control: ControlPlan
    control_bytes: bytes
    workflow_id: str
    bind: InputBinder | None = None  # None: inputs count as they are given
    needs: tuple[FeatureRequirement, ...] = ()
    state_uses: tuple[StateUse, ...] = ()
    full_plan: Callable[[], Plan] | None = None  # compiles it again, with the data of its steps; it blocks
    written: DeclaredClassification = NO_CLASSIFICATION
    node_labels: Mapping[str, str] = field(default_factory=dict)  # that all its steps require
    python_steps: tuple[PythonStep, ...] = ()  # whose effects `control` does not know: leader/fitting.py
    takes: Mapping[str, EdgeInputUsage] = field(
        default_factory=dict
    )  # by id, of Python steps whose function is known


T = TypeVar("T")
_SENT = b"+"


class CompileFunction(Protocol):
    """Raises RequestInvalid, TooLarge."""

    def __call__(self, raw: bytes, packages: Packages = NO_PACKAGES, /) -> CompiledDefinition: ...


class DefinitionCache:
    """The cache. Owner of what has been compiled; bounded in number and bytes, least recently used goes first."""

    def __init__(
        self,
        compile_payload: CompileFunction,
        *,
        count_max: int,
        bytes_max: int,
        inline_bytes_max: int,
        thread: bool = True,
        packages: Callable[[], Packages] = lambda: NO_PACKAGES,
    ) -> None:
        """`packages` gives the same object until one comes or goes."""
        self._packages_now = packages
        self._packages = NO_PACKAGES
        self._sent = b""
        self._compile = compile_payload
        self._count_max = count_max
        self._bytes_max = bytes_max
        self._inline_bytes_max = inline_bytes_max
        self._by_name: OrderedDict[bytes, CompiledDefinition] = OrderedDict()
        self._bytes = 0
        self._executor = ThreadPoolExecutor(1, thread_name_prefix="compiler") if thread else None

    def close(self) -> None:
        """End the compiler's thread."""
        if self._executor is not None:
            self._executor.shutdown(wait=False, cancel_futures=True)

    def cached(self, raw: bytes, name: bytes | None = None) -> CompiledDefinition | None:
        """The compiled form if it is remembered. `name`: as for `compiled`."""
        name = self._key(raw, name)
        found = self._by_name.get(name)
        if found is not None:
            self._by_name.move_to_end(name)
        return found

    async def compiled(self, raw: bytes, name: bytes | None = None) -> CompiledDefinition:
        """The compiled form; big payloads are compiled off the loop. Raises RequestInvalid, TooLarge, Conflict.

        `name`: the hash of its plan, for one that is stored: a start of a registered workflow then hashes nothing."""
        key = self._key(raw, name)
        found = self.cached(raw, key)
        if found is not None:
            return found
        available = self._packages
        own = _pinned_packages(raw, available)
        compiled = await self.offload(len(raw), partial(self._compile, raw, own if name else available))
        if available is not self._packages_now():
            return await self.compiled(raw, name)
        self._remember(key, compiled)
        return compiled

    async def compile_with_placeholders(self, raw: bytes, control: ControlPlan) -> CompiledDefinition:
        """Of a stored definition whose packages are gone: to be read, and never run. Raises RequestInvalid."""
        return await self.offload(
            len(raw), lambda: self._compile(raw, placeholder_packages_for(raw, control))
        )

    def _key(self, raw: bytes, name: bytes | None) -> bytes:
        packages = self._packages_now()
        if packages is not self._packages:
            self._packages, self._sent = packages, _SENT if packages else b""
            for key, compiled in list(self._by_name.items()):
                if key[32:] == _SENT or compiled.control.packages:
                    self._bytes -= _size(self._by_name.pop(key))
        return name or hashlib.sha256(raw).digest() + self._sent

    async def offload(self, size: int, work: Callable[[], T]) -> T:
        """Work on so many bytes of payloads: off the loop, if they are many."""
        if size <= self._inline_bytes_max or self._executor is None:
            return work()
        return await asyncio.get_running_loop().run_in_executor(self._executor, work)

    def _remember(self, name: bytes, compiled: CompiledDefinition) -> None:
        if name in self._by_name:
            return
        self._by_name[name] = compiled
        self._bytes += _size(compiled)
        while len(self._by_name) > self._count_max or (
            self._bytes > self._bytes_max and len(self._by_name) > 1
        ):
            _, dropped = self._by_name.popitem(last=False)
            self._bytes -= _size(dropped)

    def __len__(self) -> int:
        return len(self._by_name)


def _pinned_packages(definition: bytes, packages: Packages) -> Packages:
    try:
        return {pin: packages[pin] for pin in pins_in(definition)}
    except KeyError as error:
        raise Conflict(missing_package_message(error.args[0])) from None


def _size(compiled: CompiledDefinition) -> int:
    return 2 * len(compiled.payload) + 3 * len(compiled.control_bytes) + 500
