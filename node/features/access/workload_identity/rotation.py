"""The pure state machine that rotates workload identity keys without invalidating any token.

    created, and stored on
    a majority    ──► next ── notice_s ──► now ── key_life_s ──► before ── 2 × life_s ──► removed
                      └────────────────── published ──────────────────────┘

Unlike cluster members (`node/cluster/pki/rotation.py`), verifiers cannot be asked whether they know a key, so rotation
is driven by time. A key becomes active without notice only if no other key can sign: at first use, or after a key was
leaked or lost.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from msgspec.structs import replace

from node.cluster.workload_identity_settings import NameSettings
from node.features.access.workload_identity.state import WorkloadIssuerState, WorkloadPublicKey

RETIRED_KEYS_MAX: Final = 6
"""The maximum number of published retired keys. At the limit, the next key waits."""
_MIN_UPTIME_FRACTION: Final = 1 / 24
"""The fraction of the notice period that the leader must have been running before it activates a key.

A cluster publishes nothing while it is down.
"""


def next_step(
    issuer_state: WorkloadIssuerState,
    now: float,
    settings: NameSettings,
    *,
    uptime_s: float,
    lost: Collection[str] = (),
) -> WorkloadIssuerState | None:
    """Return the next state using the existing keys, or None if nothing changes. `lost` lists key IDs that no voter
    has.
    """
    found = replace(issuer_state, before=tuple([key for key in issuer_state.before if now < ends_at(key)]))
    if found.next is not None and found.next.id in lost:
        found = replace(found, next=None, is_new_wanted=True)
    is_notice_over = (
        found.next is not None
        and now >= signs_at(found.next, settings)
        and uptime_s >= settings.notice_s * _MIN_UPTIME_FRACTION
    )
    if (is_notice_over and len(found.before) < RETIRED_KEYS_MAX) or (
        found.now is not None and found.now.id in lost
    ):
        found = _activate_next(found, now)
    return None if found == issuer_state else replace(found, revision=issuer_state.revision + 1)


def needs_new_key(
    issuer_state: WorkloadIssuerState, now: float, settings: NameSettings, *, is_needed: bool
) -> bool:
    """Return whether to generate a key. `is_needed` means that a caller is waiting for a credential or the
    documents.
    """
    if issuer_state.now is None:
        return is_needed
    if issuer_state.next is not None:
        return False
    is_due = (
        settings.key_life_s > 0 and now >= issuer_state.now.since + settings.key_life_s - settings.notice_s
    )
    return is_due or issuer_state.is_new_wanted


def with_key(issuer_state: WorkloadIssuerState, key: WorkloadPublicKey, now: float) -> WorkloadIssuerState:
    """Return the state with a new key. Call this after `needs_new_key`, once a majority of voters has the key."""
    key = replace(key, since=now)
    issuer_state = replace(issuer_state, revision=issuer_state.revision + 1, is_new_wanted=False)
    return replace(issuer_state, now=key) if issuer_state.now is None else replace(issuer_state, next=key)


def signs_at(key: WorkloadPublicKey, settings: NameSettings) -> float:
    """Return the time at which the next key may start signing."""
    return key.since + settings.notice_s


def ends_at(key: WorkloadPublicKey) -> float:
    """Return when a retired key is unpublished: after one token lifetime, plus another for clock skew."""
    return key.since + 2 * key.life_s


def _activate_next(issuer_state: WorkloadIssuerState, now: float) -> WorkloadIssuerState:
    assert issuer_state.now is not None, "there is no next key without one that signs"
    before = (*issuer_state.before, replace(issuer_state.now, since=now))[-RETIRED_KEYS_MAX:]
    return replace(
        issuer_state,
        next=None,
        now=issuer_state.next and replace(issuer_state.next, since=now),
        before=before,
    )
