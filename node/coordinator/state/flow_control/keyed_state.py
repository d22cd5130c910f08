"""State that a tenant's executions share by key: the cache and the reservations of rate limiters.

The tables are replicated, and all methods are deterministic. Entries expire by cluster time. Each batch removes a
bounded number of them, but a reader never sees an expired one.

Nothing is evicted early. A full cache or rate limiter raises `KeyedLimitExceeded`, which is a retryable failure of the
step.
"""

from __future__ import annotations

import hashlib
import heapq
from bisect import bisect_left, bisect_right
from typing import Final

from msgspec import Struct

from node.coordinator.state.tables import Rows, Table

Key = tuple[str, str]  # (tenant, key)

EXPIRED_PER_BATCH_MAX: Final = 256
"""The maximum number of expired entries that one batch removes. Later batches remove the rest."""
CACHE_ENTRY_BYTES: Final = 100
"""The overhead that is counted for each entry, so that the size limit also covers many tiny entries."""
_OWNER_MARK: Final = "\x1f"
_OWNER_CHARS: Final = 24


def owned_key(tenant: str, owner: str, name: str) -> Key:
    """Return the stored form of a key that belongs to one workflow."""
    digest = hashlib.sha256(owner.encode(errors="replace")).hexdigest()[:_OWNER_CHARS]
    return tenant, f"{_OWNER_MARK}{digest}{name}"


def shared_key(tenant: str, name: str) -> Key:
    """Return the stored form of a key that a tenant's workflows share. It never equals an `owned_key`."""
    return owned_key(tenant, "", name) if name.startswith(_OWNER_MARK) else (tenant, name)


class KeyedLimits(Struct, array_like=True, frozen=True, kw_only=True):
    """Limits of the cache and of rate limiters. They are replicated because `apply` enforces them."""

    cache_keys_max: int = 100_000
    """Maximum cache keys per tenant. A step that adds another fails with `limit_exceeded`."""
    cache_bytes_max: int = 64 * 1024 * 1024
    """Maximum size of a tenant's cache, which every voter holds in memory. A step that would exceed it fails."""
    cache_value_bytes_max: int = 1024 * 1024
    """Maximum size of one cached value, the same as a result in one log entry. Storing a larger value fails."""
    cache_ttl_s_max: float = 30 * 86_400.0
    """Maximum lifetime of a cache entry. Longer lifetimes are shortened to this."""
    key_chars_max: int = 500
    """Maximum length of a cache or rate limit key, which is stored with each use. A longer key fails the step."""
    rate_keys_max: int = 10_000
    """Maximum rate limiters in use per tenant. A step that needs another one fails."""
    rate_count_max: int = 10_000
    """Maximum calls that a rate limit may allow per window, as each is remembered for that long. A higher rate fails
    the step."""
    rate_ahead_max: int = 100_000
    """Maximum reservations waiting for one rate limiter. A step that needs another one fails."""


class CachedValue(Struct, array_like=True, frozen=True, gc=False):
    """A cached value and its expiry, in cluster time."""

    value: bytes
    ends: float


class RateReservations(Struct, array_like=True):
    """The slot times of a rate limiter, ascending: past ones that can still count, and future reservations."""

    slots: list[float]
    window_s: float  # the longest window requested
    ends: float  # when the last slot has left its window


class KeyedLimitExceeded(Exception):
    """Raised when a cache or rate limiter exceeds the limit named in `limit`."""

    def __init__(self, limit: str, message: str) -> None:
        super().__init__(f"{message} (limit {limit})")
        self.limit = limit


class KeyedState:
    """Holds the cache and the rate limiters."""

    __slots__ = (
        "_due",
        "cache",
        "cache_bytes",
        "cache_counts",
        "rate_counts",
        "rates",
    )

    def __init__(self) -> None:
        self.cache: Rows[Key, CachedValue] = Rows()
        self.rates: Rows[Key, RateReservations] = Rows()
        self.cache_bytes: dict[str, int] = {}  # by tenant
        self.cache_counts: dict[str, int] = {}  # by tenant
        self.rate_counts: dict[str, int] = {}  # by tenant
        self._due: list[
            tuple[float, int, Key]
        ] = []  # heap of (ends, 0 cache or 1 rate, key); some are outdated

    # ---- the cache -----------------------------------------------------------------------------------------

    def get(self, key: Key, now: float) -> bytes | None:
        """Return the cached value, or None if it is missing or has expired."""
        found = self.cache.get(key)
        return found.value if found is not None and found.ends > now else None

    def set(
        self,
        key: Key,
        value: bytes,
        ttl_s: float,
        now: float,
        limits: KeyedLimits,
        *,
        name: str | None = None,
    ) -> None:
        """Cache a value for `ttl_s` seconds. Raises `KeyedLimitExceeded`.

        `name` is the key as the step wrote it, if it is stored in another form.
        """
        tenant, name = key[0], _checked_name(key, name, limits)
        if len(value) > limits.cache_value_bytes_max:
            most = limits.cache_value_bytes_max
            text = f"the value for cache key {name!r} has {len(value)} bytes of at most {most}"
            raise KeyedLimitExceeded("cache_value_bytes_max", text)
        earlier = self.cache.get(key)
        count = self.cache_counts.get(tenant, 0) + (earlier is None)
        if count > limits.cache_keys_max:
            raise KeyedLimitExceeded(
                "cache_keys_max", f"the cache holds {count - 1} keys of at most {limits.cache_keys_max}"
            )
        size = self.cache_bytes.get(tenant, 0) + _size(key, value)
        if earlier is not None:
            size -= _size(key, earlier.value)
        if size > limits.cache_bytes_max:
            text = f"the cache would hold {size} bytes of at most {limits.cache_bytes_max}"
            raise KeyedLimitExceeded("cache_bytes_max", text)
        ends = now + min(max(ttl_s, 0.0), limits.cache_ttl_s_max)
        if earlier is not None:
            self._uncount(key)
        self.add_cached(key, CachedValue(value, ends))

    def add_cached(self, key: Key, entry: CachedValue) -> None:
        """Store an entry whose key is not counted, without checking any limit."""
        self.cache[key] = entry
        self._count(key)
        self._set_due(entry.ends, 0, key)

    def delete(self, key: Key, now: float) -> bool:
        """Delete a key, and return whether it had a value."""
        found = self.get(key, now) is not None
        if key in self.cache:
            self._drop_cached(key)
        return found

    def _count(self, key: Key) -> None:
        tenant = key[0]
        self.cache_counts[tenant] = self.cache_counts.get(tenant, 0) + 1
        self.cache_bytes[tenant] = self.cache_bytes.get(tenant, 0) + _size(key, self.cache[key].value)

    def _drop_cached(self, key: Key) -> None:
        self._uncount(key)
        del self.cache[key]

    def _uncount(self, key: Key) -> None:
        tenant = key[0]
        self.cache_bytes[tenant] -= _size(key, self.cache[key].value)
        self.cache_counts[tenant] -= 1
        if not self.cache_counts[tenant]:
            del self.cache_counts[tenant], self.cache_bytes[tenant]

    # ---- rates ---------------------------------------------------------------------------------------------

    def reserve(
        self,
        key: Key,
        count: int,
        window_s: float,
        now: float,
        limits: KeyedLimits,
        *,
        name: str | None = None,
    ) -> float:
        """Reserve and return the earliest time at which no window of `window_s` has more than `count` slots.

        The slots of one key are assigned in request order. `name` is as in `set`. Raises `KeyedLimitExceeded`.
        """
        name = _checked_name(key, name, limits)
        if count > limits.rate_count_max:
            text = f"{count} in one window are more than can be remembered ({limits.rate_count_max})"
            raise KeyedLimitExceeded("rate_count_max", text)
        rate = self.rates.get(key)
        if rate is None:
            in_use = self.rate_counts.get(key[0], 0)
            if in_use >= limits.rate_keys_max:
                raise KeyedLimitExceeded("rate_keys_max", f"{in_use} rate limiters are in use")
            rate = self.rates[key] = RateReservations([], window_s, 0.0)
            self.rate_counts[key[0]] = in_use + 1
        rate.window_s = max(rate.window_s, window_s)
        self.rates.changed[key] = None  # the window is stored even if no slot is granted
        slots = rate.slots
        if len(slots) >= limits.rate_ahead_max and slots[-limits.rate_ahead_max] > now:
            raise KeyedLimitExceeded(
                "rate_ahead_max", f"{limits.rate_ahead_max} wait for rate limiter {name!r}"
            )
        slot = now
        if slots:
            slot = max(slot, slots[-1])
        if len(slots) >= count:
            slot = max(slot, slots[-count] + window_s)
        slots.append(slot)
        rate.ends = slot + rate.window_s
        in_no_window = bisect_right(slots, now - rate.window_s)
        beyond_any_count = min(bisect_right(slots, now), len(slots) - limits.rate_count_max)
        del slots[: max(in_no_window, beyond_any_count)]
        self._set_due(rate.ends, 1, key)
        return slot

    def cancel_reservation(self, key: Key, since: float, window_s: float, now: float) -> None:
        """Free an unused slot that was reserved at or after `since`. The earliest candidate is freed."""
        rate = self.rates.get(key)
        # An older slot may have been dropped already, so the wrong one would be freed.
        if rate is not None and since > now - window_s:
            at = bisect_left(rate.slots, since)
            if at < len(rate.slots) and rate.slots[at] <= now:
                del rate.slots[at]
                self.rates.changed[key] = None

    def add_rate(self, key: Key, rate: RateReservations) -> None:
        """Store a rate limiter that has come from another partition."""
        self.rates[key] = rate
        self.rate_counts[key[0]] = self.rate_counts.get(key[0], 0) + 1
        self._set_due(rate.ends, 1, key)

    def drop_rate(self, key: Key) -> None:
        """Delete a rate limiter."""
        del self.rates[key]
        self.rate_counts[key[0]] -= 1
        if not self.rate_counts[key[0]]:
            del self.rate_counts[key[0]]

    def is_temporarily_full(self, key: Key, now: float, limits: KeyedLimits) -> bool:
        """Return whether `reserve` would raise now, but could succeed later."""
        rate = self.rates.get(key)
        if rate is None:
            return self.rate_counts.get(key[0], 0) >= limits.rate_keys_max
        return len(rate.slots) >= limits.rate_ahead_max and rate.slots[-limits.rate_ahead_max] > now

    # ---- expiry --------------------------------------------------------------------------------------------

    def _set_due(self, ends: float, kind: int, key: Key) -> None:
        heapq.heappush(self._due, (ends, kind, key))
        if len(self._due) > 2 * (len(self.cache) + len(self.rates)) + 1000:
            self._rebuild_due()

    def _rebuild_due(self) -> None:
        self._due = [(entry.ends, 0, key) for key, entry in self.cache.items()]
        self._due += [(rate.ends, 1, key) for key, rate in self.rates.items()]
        heapq.heapify(self._due)

    def expire(self, now: float) -> None:
        """Remove a bounded number of expired entries."""
        left = EXPIRED_PER_BATCH_MAX
        while self._due and left and self._due[0][0] <= now:
            ends, kind, key = heapq.heappop(self._due)
            entry = self.rates.get(key) if kind else self.cache.get(key)
            if entry is None or entry.ends != ends:
                continue  # A stale heap entry is not counted, because other replicas may not have it.
            left -= 1
            if kind:
                self.drop_rate(key)
            else:
                self._drop_cached(key)

    # ---- loading and invariants ----------------------------------------------------------------------------

    def rebuild_indexes(self) -> None:
        """Build the counts and the expiry heap after the rows have been loaded."""
        for key in self.cache:
            self._count(key)
        for tenant, _ in self.rates:
            self.rate_counts[tenant] = self.rate_counts.get(tenant, 0) + 1
        self._rebuild_due()

    def check_invariants(self) -> None:
        """Raise `AssertionError` if a count or the expiry heap disagrees with the rows."""
        counts: dict[str, int] = {}
        sizes: dict[str, int] = {}
        for key, entry in self.cache.items():
            counts[key[0]] = counts.get(key[0], 0) + 1
            sizes[key[0]] = sizes.get(key[0], 0) + _size(key, entry.value)
        assert counts == self.cache_counts, f"cache keys: counted {counts}, kept {self.cache_counts}"
        assert sizes == self.cache_bytes, f"cache bytes: counted {sizes}, kept {self.cache_bytes}"
        due = set(self._due)
        assert all((entry.ends, 0, key) in due for key, entry in self.cache.items())
        assert all((rate.ends, 1, key) in due for key, rate in self.rates.items())
        assert all(rate.slots == sorted(rate.slots) for rate in self.rates.values())


def _size(key: Key, value: bytes) -> int:
    return len(key[1]) + len(value) + CACHE_ENTRY_BYTES


def _checked_name(key: Key, name: str | None, limits: KeyedLimits) -> str:
    name = key[1] if name is None else name
    if len(name) > limits.key_chars_max:
        raise KeyedLimitExceeded("key_chars_max", f"the key {name[:40]!r}… has {len(name)} characters")
    return name


CACHE: Final = Table(
    "cache",
    "tenant TEXT, key TEXT, value BLOB, ends REAL",
    Rows[Key, CachedValue],
    home="slice",
    at="keyed.cache",
)
RATES: Final = Table(
    "rates",
    "tenant TEXT, key TEXT, row BLOB",
    Rows[Key, RateReservations],
    home="slice",
    at="keyed.rates",
)
