"""Where the API node seals and opens: values and texts of one tenant, under keys that its `VaultKeeper` has.

What comes from the leader may be sealed under a key that is younger than what this node knows: then it asks once.
What is marked opens for the caller by the leader's leave, or becomes a mask (masking.py).
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final, TypeVar

from msgspec import Struct
from msgspec.structs import replace

from node.caller import DEFAULT_TENANT, current_caller
from node.cluster.payloads.aside import aside
from node.cluster.payloads.masking import keys_for_reader
from node.cluster.questions import Ask
from node.cluster.vault_keeper import VaultKeeper
from node.coordinator.engine import StepView
from node.coordinator.state.levels import LEVEL
from node.errors import Forbidden, RequestInvalid, Unavailable
from node.values.marked import (
    HEAD_BYTES,
    TOKEN_MARK,
    Lock,
    is_marked,
    lock_at,
    locks_in,
    locks_in_text,
)
from node.values.sealed import SEAL_MARK, TEXT_MARK, TEXT_MARK_BYTES, extension, rewritten, tokens_in
from node.values.sealing import SealBroken, Sealer
from workflow.codec import CodecError, rewritten_for_older

T = TypeVar("T")

_WITH_TEXTS: Final = (str, Struct, list, dict)  # a union that is made for each field costs more than the look


def callers_tenant() -> str:
    """Whose things a request sees and changes."""
    caller = current_caller()
    return caller.tenant if caller is not None else DEFAULT_TENANT


class Opening:
    """The API node's side of sealing."""

    def __init__(self, keeper: VaultKeeper, level: Callable[[], int] = lambda: LEVEL) -> None:
        """`level`: the feature level of the cluster, as far as this node knows."""
        self._keeper = keeper
        self._level = level
        self.ask: Ask | None = None
        """The leader, once the engine is made."""
        self.can_mark: Final = keeper.has_masters

    @property
    def has_older_members(self) -> bool:
        """Whether release 0.1.0 has to read what enters."""
        return self._level() < 2

    def for_members(self, value: bytes) -> bytes:
        """An encoded value as all members read it. Raises RequestInvalid."""
        if not self.has_older_members:
            return value
        try:
            return rewritten_for_older(value)
        except CodecError as error:
            raise RequestInvalid(f"the value cannot be kept: {error}", status=400) from None

    async def sealer_for_new(self, tenant: str | None = None) -> Sealer | None:
        """To seal what enters; None: the tenant's values are not sealed. Raises KeyMissing, Unavailable."""
        return await self._keeper.sealer_for_new(callers_tenant() if tenant is None else tenant)

    def may_have_marks(self, tenant: str, *, or_unheard: bool = False) -> bool:
        """Is it worth asking the leader? `or_unheard`: also if the tenant's first marks are younger than what this node
        knows."""
        return self.can_mark and (self._keeper.has_class_key(tenant) or (or_unheard and self._level() >= 8))

    async def class_key(self, tenant: str) -> bytes:
        """See `VaultKeeper.ready_class_key`."""
        return self._keeper.class_key(tenant) or await self._keeper.ready_class_key(tenant)

    async def values(self, values: Sequence[bytes], tenant: str | None = None) -> list[bytes]:
        """Encoded values as the caller may see them. Raises KeyMissing, Unavailable."""
        return (await self.answer(None, values, tenant))[1]

    async def texts(self, found: T, tenant: str | None = None) -> T:
        """The same of the sealed texts in a struct, list or dict."""
        return (await self.answer(found, (), tenant))[0]

    async def answer(
        self,
        found: T,
        values: Sequence[bytes],
        tenant: str | None = None,
        *,
        is_own: bool = False,
        is_whole: bool = False,
    ) -> tuple[T, list[bytes]]:
        """Both, under one record. `is_own`: see `keys_for_reader`. `is_whole`: a mask will not do, and raises
        Forbidden."""
        tenant = callers_tenant() if tenant is None else tenant
        found, locks = (found, set()) if found is None else await self._texts(found, tenant)
        size = sum(map(len, values))
        opened = list(values) if all(map(is_marked, values)) else await self._values(values, size, tenant)
        if opened:
            locks.update(*await aside(size, lambda: list(map(locks_in, opened))))
        tenant_key = self._keeper.class_key(tenant) if locks else None
        if locks and tenant_key is None:
            await self._keeper.catch_up(tenant)
            tenant_key = self._keeper.class_key(tenant)
        if tenant_key is None or self.ask is None:  # nothing is marked, whatever it looks like
            return found, opened
        keys, masked = await keys_for_reader(self.ask, tenant, tenant_key, locks, is_own=is_own)
        if is_whole and (closed := [lock for lock in locks if not keys.can_open(lock)]):
            raise Forbidden(f"this needs a value of which you see only the mask, {masked(min(closed))}")
        try:
            readable = await aside(size, lambda: [keys.open(each, masked) for each in opened])
            return _mapped(found, lambda text: keys.open_text(text, masked)), readable
        except SealBroken as error:
            raise Unavailable(f"a value cannot be opened: {error}") from None

    async def _values(self, values: Sequence[bytes], size: int, tenant: str) -> list[bytes]:
        """Opened as far as they are under keys of the tenant."""
        if not await aside(
            size, lambda: any(SEAL_MARK in each or TEXT_MARK_BYTES in each for each in values)
        ):
            return list(values)
        sealer = self._keeper.sealer(tenant)
        opened = await aside(size, lambda: _opened_by_what_is_known(values, sealer))
        if opened is not None:
            return opened
        await self._keeper.catch_up(tenant)
        sealer = self._keeper.sealer(tenant)
        try:
            return await aside(size, lambda: _opened_by(values, sealer))
        except SealBroken as error:
            raise Unavailable(f"a value cannot be opened: {error}") from None

    async def _texts(self, found: T, tenant: str) -> tuple[T, set[Lock]]:
        """The same of texts, and the locks of those that are marked."""
        sealed: list[str] = []

        def note(text: str) -> str:
            sealed.append(text)
            return text

        _mapped(found, note)
        if not sealed:
            return found, set()
        locks = {lock for text in sealed for lock in locks_in_text(text)}
        tokens = [token for text in sealed for token in tokens_in(text) if not token.startswith(TOKEN_MARK)]
        if locks and not tokens:
            return found, locks
        sealer = self._keeper.sealer(tenant)
        if sealer is None or not all(map(sealer.knows, tokens)):
            await self._keeper.catch_up(tenant)
            sealer = self._keeper.sealer(tenant)
        if sealer is None:  # nothing of the tenant is sealed: a step has written what looks so
            return found, locks
        opened: T = _mapped(found, sealer.open_text)
        return opened, locks


def _opened_by_what_is_known(values: Sequence[bytes], sealer: Sealer | None) -> list[bytes] | None:
    """None: it may take a key that is younger than what this node knows."""
    if sealer is None and any(TEXT_MARK_BYTES in value for value in values):
        return None
    try:
        return _opened_by(values, sealer)
    except SealBroken:
        return None


def _opened_by(values: Sequence[bytes], sealer: Sealer | None) -> list[bytes]:
    """`sealer` None: nothing of the tenant is sealed, and a step has written what looks so. Raises SealBroken."""
    if sealer is None:
        return [rewritten(value, _unknown) for value in values]
    return [sealer.open(value) for value in values]


def _unknown(body: bytes) -> bytes:
    if lock_at(body, HEAD_BYTES) is not None:
        return extension(body)
    raise SealBroken("it is sealed under a key that the cluster does not have")


def _mapped(found: Any, by: Callable[[str], str]) -> Any:
    """With `by` of each text that has TEXT_MARK; the same object when there is none."""
    if isinstance(found, str):
        return by(found) if TEXT_MARK in found else found
    if type(found) is StepView and found.error is None and found.waits_for is None:  # one of thousands
        return found
    if isinstance(found, Struct):
        changed = {}
        for name in found.__struct_fields__:
            value = getattr(found, name)
            if isinstance(value, _WITH_TEXTS):
                new = _mapped(value, by)
                if new is not value:
                    changed[name] = new
        return replace(found, **changed) if changed else found
    if isinstance(found, list):
        items = [_mapped(item, by) for item in found]
        return items if any(a is not b for a, b in zip(items, found, strict=True)) else found
    if isinstance(found, dict):
        entries = {key: _mapped(value, by) for key, value in found.items()}
        return entries if any(entries[key] is not found[key] for key in found) else found
    return found
