"""Bounds that decide inside `apply`: replicated together, changed by the command Configure only.

Field order is the format on disk: new fields go to the end, with defaults.
"""

from __future__ import annotations

from msgspec import Struct
from msgspec.structs import replace

from node.coordinator.state.access import AccessLimits
from node.coordinator.state.deadletters import DeadLetterLimits
from node.coordinator.state.keyed import KeyedLimits
from node.coordinator.state.members import MembersLimits
from node.coordinator.state.payloads import PayloadLimits
from node.coordinator.state.requests import RequestLimits
from node.coordinator.state.rights import RightsLimits
from node.coordinator.state.usage import UsageLimits
from node.coordinator.state.vault import VaultLimits


class KvLimits(Struct, array_like=True, frozen=True, kw_only=True):
    """Of small values under names (features/kv)."""

    keys_per_tenant_max: int = 10_000  # all are in memory on every voter: this is no database
    key_chars_max: int = 500  # as the keys of the cache
    value_bytes_max: int = 32 * 1024  # what is larger is a payload
    bytes_per_tenant_max: int = 64 * 1024 * 1024  # of keys and values
    operations_kept: int = (
        50_000  # of all tenants: a repetition comes after seconds, not after so many changes
    )


class ScheduleLimits(Struct, array_like=True, frozen=True, kw_only=True):
    """Of schedules (features/schedules)."""

    schedules_max: int = (
        100_000  # of a cluster; about 1 KB each in memory on every voter, beside their inputs
    )
    per_tenant_max: int = 10_000  # one tenant must not take them all
    waiting_max: int = 1_000  # runs of one that wait for their turn, or for others
    unsettled_max: int = 1_000  # due times of one that others wait for because no run of them has completed
    calendars_max: int = 1_000  # of a tenant
    backfills_max: int = 100  # of a schedule
    deliveries_kept: int = 50  # of a hook, to be taken again; up to 32 KiB each
    sent_known_max: int = (
        500_000  # events and deliveries of a tenant, the newest: these count once; about 250 bytes each
    )


class DraftLimits(Struct, array_like=True, frozen=True, kw_only=True):
    """Of drawings that are not saved yet (features/drafts)."""

    keep_s: float = 30 * 86_400.0  # after its last change
    per_person_max: int = 100  # in one tenant
    per_tenant_max: int = 10_000  # of all its people
    bytes_per_tenant_max: int = 128 * 1024 * 1024  # compressed; in memory on every voter
    discarded_kept: int = 2_000  # ids of a tenant, by which other browsers drop their copies


class SignerLimits(Struct, array_like=True, frozen=True, kw_only=True):
    """Of keys that sign workflows (features/workflows)."""

    keys_per_tenant_max: int = 1_000  # they are listed in one answer
    signers_max: int = 20_000  # names, of all tenants; each signed file has them looked through
    per_version_max: int = 64  # names that a version of a workflow remembers: the first ones


class DataLimits(Struct, array_like=True, frozen=True, kw_only=True):
    """Of classes of data, holds and erasures (features/erasure)."""

    classes_max: int = 32  # of a tenant, the three built-in ones among them
    holds_max: int = 10_000  # of a tenant
    erasures_open_max: int = 10_000  # of a tenant: those that wait, or are held
    erasures_kept: int = 2_000  # ended ones of a tenant; the audit log has the receipts of older ones
    live_wait_s: float = 7 * 86_400.0  # an erasure waits so long for live executions, then terminates them
    scrub_after_s: float = 86_400.0  # what is erased within so long shares one scrub of the disks


class Limits(Struct, array_like=True, frozen=True, kw_only=True):
    """Bounds that decide inside `apply`, so they are replicated: changed by the command Configure only."""

    write_window: int = 64  # writes granted ahead of free slots: in doubt after a crash, as those with a slot
    runner_kills_max: int = 3  # a task that kills its runner this often fails
    dedupe_keep_s: float = 86_400.0  # an idempotency key is known for so long: who repeats later starts anew
    dedupe_keys_max: int = 1_000_000  # per tenant; about 250 bytes each
    journal_max: int = 200_000  # entries of one execution: 10,000 loop items of 5 segments, four times
    signals_max: int = 10_000  # unread ones per execution, and keys by which it knows a repeated one
    signal_bytes_max: int = 8 * 1024 * 1024  # buffered per execution
    workflows_max: int = 100_000  # registered ids; their definitions are in memory on every voter
    loop_items_max: int = 1_000_000  # of one loop: as long as the longest list of the language
    nesting_max: int = 16  # executions that start executions, counted from the outermost
    executions_max: int = 200_000  # live ones, above which no execution starts another
    keyed: KeyedLimits = KeyedLimits()
    losses_max: int = 100  # a task that was lost this often, by whosever fault, fails
    members: MembersLimits = MembersLimits()
    payloads: PayloadLimits = PayloadLimits()
    dead_letters: DeadLetterLimits = DeadLetterLimits()
    paused_queues_max: int = 1_000  # names; people pause queues, not programs
    breakers_max: int = 10_000  # that are not closed; about 500 bytes each
    vault: VaultLimits = VaultLimits()
    kv: KvLimits = KvLimits()
    usage: UsageLimits = UsageLimits()
    access: AccessLimits = AccessLimits()
    loop_results_bytes_max: int = (
        28 * 1024 * 1024
    )  # of one loop: what a task link carries to the step behind it
    schedules: ScheduleLimits = ScheduleLimits()
    rights: RightsLimits = RightsLimits()
    requests: RequestLimits = RequestLimits()
    drafts: DraftLimits = DraftLimits()
    signers: SignerLimits = SignerLimits()
    data: DataLimits = DataLimits()

    def at_level(self, level: int) -> Limits:
        """As all members can keep them: one that does not know a field would drop it."""
        return self if level >= 8 else replace(self, data=DataLimits())
