"""The limits that `apply` enforces. They are replicated together, and only `Configure` changes them.

Field order is the on-disk format, so add new fields at the end, with defaults.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from node.coordinator.state.auth.access import AccessLimits
from node.coordinator.state.auth.change_requests import RequestLimits
from node.coordinator.state.auth.rbac import RightsLimits
from node.coordinator.state.cluster.members import MembersLimits
from node.coordinator.state.cost.usage import UsageLimits
from node.coordinator.state.executions.deadletters import DeadLetterLimits
from node.coordinator.state.flow_control.keyed_state import KeyedLimits
from node.coordinator.state.resources.payloads import PayloadLimits
from node.coordinator.state.resources.vault import VaultLimits
from node.schema.feature_levels import LEVEL_0_24


class KvLimits(Struct, array_like=True, frozen=True, kw_only=True):
    """Limits of the key-value store (node/features/kv)."""

    keys_per_tenant_max: int = 10_000
    """Maximum keys in a tenant's key-value store, which every voter holds in memory. Further keys are rejected."""
    key_chars_max: int = 500
    """Maximum length of a key in the key-value store, the same as for cache keys. Longer keys are rejected."""
    value_bytes_max: int = 32 * 1024
    """Maximum size of one value in the key-value store. Larger values are rejected; store them as payloads."""
    bytes_per_tenant_max: int = 64 * 1024 * 1024
    """Maximum total size of a tenant's keys and values. Writes that would exceed it are rejected."""
    operations_kept: int = 50_000
    """Recent key-value writes of all tenants that are remembered to deduplicate retries, which arrive within seconds.
    The oldest are forgotten."""


class ScheduleLimits(Struct, array_like=True, frozen=True, kw_only=True):
    """Limits of schedules (node/features/triggers)."""

    schedules_max: int = 100_000
    """Maximum schedules in the cluster; further ones are rejected. Each takes about 1 KB plus its inputs in every
    voter's memory."""
    per_tenant_max: int = 10_000
    """Maximum schedules per tenant, so that one tenant cannot use them all. Further schedules are rejected."""
    waiting_max: int = 1_000
    """Maximum runs of one schedule that wait for their turn or for other schedules. For a webhook, runs that wait for
    the workflow's limits also count. Further runs are skipped or rejected."""
    unsettled_max: int = 1_000
    """Maximum scheduled times without a completed run that are tracked per schedule, for dependent schedules. The
    oldest is forgotten."""
    calendars_max: int = 1_000
    """Maximum calendars per tenant. Further calendars are rejected."""
    backfills_max: int = 100
    """Maximum backfills stored per schedule. A new one replaces the oldest finished one, or is rejected if none has
    finished."""
    deliveries_kept: int = 50
    """Recent deliveries retained per webhook for redelivery, up to 32 KiB each. The oldest are deleted."""
    sent_known_max: int = 500_000
    """Recent events and deliveries remembered per tenant for deduplication, about 250 bytes each. The oldest are
    forgotten."""


class DraftLimits(Struct, array_like=True, frozen=True, kw_only=True):
    """Limits of workflow drafts (node/features/editor/drafts)."""

    keep_s: float = 30 * 86_400.0
    """Time after its last change at which a workflow draft expires."""
    per_person_max: int = 100
    """Maximum drafts per user in one tenant. Further drafts are rejected."""
    per_tenant_max: int = 10_000
    """Maximum drafts of all users in one tenant. Further drafts are rejected."""
    bytes_per_tenant_max: int = 128 * 1024 * 1024
    """Maximum compressed size of a tenant's drafts, which every voter holds in memory. Changes that would exceed it are
    rejected."""
    discarded_kept: int = 2_000
    """IDs of discarded drafts remembered per tenant, so that other browsers delete their copies. The oldest are
    forgotten."""


class SignerLimits(Struct, array_like=True, frozen=True, kw_only=True):
    """Limits of workflow signing keys (node/features/workflows/registry)."""

    keys_per_tenant_max: int = 1_000
    """Maximum workflow signing keys per tenant, all of which are listed in one response. Further keys are rejected."""
    signers_max: int = 20_000
    """Maximum signers across all tenants, because checking a signed file searches them all. Further signers are
    rejected."""
    per_version_max: int = 64
    """Maximum signers recorded for one workflow version. Later signers are not recorded."""


class DataLimits(Struct, array_like=True, frozen=True, kw_only=True):
    """Limits of data classes, legal holds and erasures (node/features/privacy/erasure)."""

    classes_max: int = 32
    """Maximum data classes per tenant, including the three built-in ones. Further classes are rejected."""
    holds_max: int = 10_000
    """Maximum legal holds per tenant. Further holds are rejected."""
    erasures_open_max: int = 10_000
    """Maximum unfinished erasures per tenant, including those blocked by a legal hold. Further requests are
    rejected."""
    erasures_kept: int = 2_000
    """Finished erasures retained per tenant. The receipts of older ones remain in the audit log."""
    live_wait_s: float = 7 * 86_400.0
    """Time that an erasure waits for live executions to end before it terminates them."""
    scrub_after_s: float = 86_400.0
    """Delay before erased data is scrubbed from the disks, so that erasures within this time share one scrub."""


WORKER_LEASE_S_MIN: Final = 2.0
WORKER_LEASE_S_MAX: Final = 9.0  # With the extension for regions, workers still accept the lease.


class Limits(Struct, array_like=True, frozen=True, kw_only=True):
    """All limits that `apply` enforces. They are replicated, and only the `Configure` command changes them."""

    write_window: int = 64
    """Write attempts per queue that are logged before a slot is free; further ones wait. A crash leaves them in doubt,
    like running writes."""
    runner_kills_max: int = 3
    """Number of times that a task may crash its runner before the task fails."""
    dedupe_keep_s: float = 86_400.0
    """Time for which an idempotency key is remembered. A later request with the same key starts a new execution."""
    dedupe_keys_max: int = 1_000_000
    """Maximum idempotency keys per tenant, about 250 bytes each. Starts with a new key are then rejected."""
    journal_max: int = 200_000
    """Maximum history entries per execution; beyond it, the execution fails. Sized at four times 10,000 loop items of 5
    segments each."""
    signals_max: int = 10_000
    """Maximum unread signals per execution; further ones are rejected. Also the number of signal keys remembered for
    deduplication."""
    signal_bytes_max: int = 8 * 1024 * 1024
    """Maximum total size of one execution's unread signals. Further signals are rejected."""
    workflows_max: int = 100_000
    """Maximum registered workflows, whose definitions every voter holds in memory. Further workflows are rejected."""
    loop_items_max: int = 1_000_000
    """Maximum items in one loop, equal to the workflow language's longest list. A larger loop fails with
    `too_many_items`."""
    nesting_max: int = 16
    """Maximum nesting depth of sub-workflows. A step that would nest deeper fails with `limit_exceeded`."""
    executions_max: int = 200_000
    """Number of live sub-workflows at which starting another fails with a retryable `limit_exceeded` error."""
    keyed: KeyedLimits = KeyedLimits()
    losses_max: int = 100
    """Number of times that a task may be lost, for any reason, before it fails."""
    members: MembersLimits = MembersLimits()
    payloads: PayloadLimits = PayloadLimits()
    dead_letters: DeadLetterLimits = DeadLetterLimits()
    paused_queues_max: int = 1_000
    """Maximum paused queues, sized for manual use. Further requests to pause a queue are rejected."""
    breakers_max: int = 10_000
    """Maximum open or half-open circuit breakers, about 500 bytes each. No further breaker can open."""
    vault: VaultLimits = VaultLimits()
    kv: KvLimits = KvLimits()
    usage: UsageLimits = UsageLimits()
    access: AccessLimits = AccessLimits()
    loop_results_bytes_max: int = 28 * 1024 * 1024
    """Maximum total size of one loop's results, which must fit in one task message. Beyond it, the loop fails with
    `output_too_large`."""
    schedules: ScheduleLimits = ScheduleLimits()
    rights: RightsLimits = RightsLimits()
    requests: RequestLimits = RequestLimits()
    drafts: DraftLimits = DraftLimits()
    signers: SignerLimits = SignerLimits()
    data: DataLimits = DataLimits()
    worker_lease_s: float = WORKER_LEASE_S_MIN
    """Silence after which a worker's reads and repeatable writes run elsewhere, from 2 to 9 s."""
    write_grace_s: float = 20.0
    """Silence after which a worker's unrepeatable writes are in doubt, unless its process is known to have died."""

    def at_level(self, level: int) -> Limits:
        """Return the limits with the fields of higher feature levels reset, because older members would drop those."""
        if level >= LEVEL_0_24:
            return self
        return replace(
            self,
            # Older members would not extend the retention of the existing payloads.
            payloads=replace(self.payloads, history_keep_s=PayloadLimits().history_keep_s),
            worker_lease_s=WORKER_LEASE_S_MIN,
            write_grace_s=Limits().write_grace_s,
        )
