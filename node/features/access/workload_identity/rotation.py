"""How the keys of steps' names are replaced without one token being refused. Pure.

    made, on a majority of the voters ──► next ── notice_s ──► now ── key_life_s ──► before ── 2 × life_s ──► gone
                                          └────────────────── published ──────────────────────┘

Who verifies cannot be asked whether it knows a key, as members can (node/cluster/rotation.py): so time decides. Only
where no key can sign does one begin without notice: the first, and the one after a key that leaked or was lost.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from msgspec.structs import replace

from node.cluster.workload_identity_settings import NameSettings
from node.features.access.workload_identity.state import WorkloadIssuerState, WorkloadPublicKey

RETIRED_KEYS_MAX: Final = 6
"""Old keys that are published; then the next one waits."""
_MIN_UPTIME_FRACTION: Final = 1 / 24
"""Of the notice: so long the leader has been up before a key begins. A cluster that was off has published nothing."""


def next_step(
    issuer_state: WorkloadIssuerState,
    now: float,
    settings: NameSettings,
    *,
    uptime_s: float,
    lost: Collection[str] = (),
) -> WorkloadIssuerState | None:
    """What should be so next, with the keys that there are; None: it is so. `lost`: ids of keys that no voter has."""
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
    """Is a new one to be made? `is_needed`: somebody waits for a name, or for the documents."""
    if issuer_state.now is None:
        return is_needed
    if issuer_state.next is not None:
        return False
    is_due = (
        settings.key_life_s > 0 and now >= issuer_state.now.since + settings.key_life_s - settings.notice_s
    )
    return is_due or issuer_state.is_new_wanted


def with_key(issuer_state: WorkloadIssuerState, key: WorkloadPublicKey, now: float) -> WorkloadIssuerState:
    """After `wants_key`, when a majority of the voters has it."""
    key = replace(key, since=now)
    issuer_state = replace(issuer_state, revision=issuer_state.revision + 1, is_new_wanted=False)
    return replace(issuer_state, now=key) if issuer_state.now is None else replace(issuer_state, next=key)


def signs_at(key: WorkloadPublicKey, settings: NameSettings) -> float:
    """Of the next one."""
    return key.since + settings.notice_s


def ends_at(key: WorkloadPublicKey) -> float:
    """Of an old one: its last token has ended, and as long again for clocks that differ."""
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
