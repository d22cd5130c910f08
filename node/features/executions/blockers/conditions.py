"""Finds the conditions that would block a start now, even if no execution is waiting."""

from __future__ import annotations

import asyncio
import shlex
from typing import TYPE_CHECKING

from node.coordinator.leader.chunked_scan import scan_in_chunks
from node.coordinator.leader.reads.wait_explainer import WaitExplainer, format_utc
from node.coordinator.run.lifecycle.triggers import TriggerRows
from node.features.executions.blockers.report import Blocker, BlockerReport
from node.features.executions.explanations.wording import CLUSTER_PAUSED, RESUME_CLUSTER

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


def add_capacity_limits(report: BlockerReport, leader: Coordinator) -> None:
    """Add a full disk, missing workers, and the limits of the cluster that are reached."""
    if not report.sees_cluster:
        return
    state, payloads, limits = leader.state, leader.state.payloads, leader.state.limits.payloads
    if leader.storage_problem is not None:
        text = f"starts are rejected, because the leader cannot write to its disk: {leader.storage_problem}"
        report.add("disk", Blocker("storage_full", text, "free some disk space on the leader", True))
    if refusal := leader.leader.admission.cluster_refusal(state, leader.stores.unwritten):
        advice = f"add workers, cancel executions, or raise the limit {refusal.limit}"
        report.add("limit", Blocker("cluster_limit", f"starts are rejected: {refusal.message}", advice, True))
    if len(payloads.rows) >= limits.count_max or payloads.bytes_total >= limits.bytes_max:
        text = "starts with large inputs are rejected, because the payload store is full"
        advice = "raise the limits payloads.count_max and payloads.bytes_max"
        report.add("payloads", Blocker("cluster_limit", text, advice, True))
    if not leader.leader.scheduler.capacity:
        text = "no node accepts tasks: all are paused, draining, down or without slots"
        advice = "start or resume a worker; to see the nodes, run: thaiyyal-node cluster members"
        report.add("workers", Blocker("no_capacity", text, advice, False))


async def add_paused_and_exhausted(report: BlockerReport, leader: Coordinator) -> None:
    """Add exhausted quotas, the blockers of other features, and paused queues and triggers."""
    state = leader.state
    if state.pause:
        report.add("pause", Blocker("cluster_paused", CLUSTER_PAUSED, RESUME_CLUSTER, True))
    async for tenant in scan_in_chunks(sorted({*state.tenants, *state.access.quotas, *state.dedupe.counts})):
        if report.sees(tenant):
            _add_quotas(report, leader, tenant)
    for explainer in state.extensions[WaitExplainer]:
        async for each in scan_in_chunks(await explainer.start_blockers(state, leader.cluster_clock.now())):
            if report.sees(each.tenant, each.workflow or None):
                report.add(
                    each.cause,
                    Blocker(each.code, each.text, each.to_change, True, each.tenant, each.workflow),
                )
    for queue, paused in state.paused_queues.items() if report.sees_cluster else ():
        text = f"queue {queue} was paused by {paused.by or 'an operator'} at {format_utc(paused.since)}"
        advice = f"thaiyyal-node cluster queues resume {shlex.quote(queue)}"
        report.add(("queue", queue), Blocker("queue_paused", text, advice, False))
    for table, rows in list(state.more.items()):
        if not isinstance(rows, TriggerRows):
            continue
        async for key in scan_in_chunks(rows):
            found = rows.paused_trigger(state, key)
            if found is not None and report.sees(found.tenant, found.workflow):
                blocker = Blocker(
                    "trigger_paused",
                    found.text,
                    found.to_change,
                    found.is_automatic,
                    found.tenant,
                    found.workflow,
                )
                report.add(("trigger", table, found.tenant, found.name), blocker)


async def add_denied_triggers(report: BlockerReport, leader: Coordinator) -> None:
    """Add the triggers and backfills whose starts an access rule denies."""
    state = leader.state
    if not state.rights.texts:
        return
    reasons: dict[tuple[str, str, str], str] = {}
    for rows in list(state.more.values()):
        if not isinstance(rows, TriggerRows):
            continue
        async for key in scan_in_chunks(rows):
            for owner in rows.trigger_owners(state, key):
                if not report.sees(owner.tenant, owner.workflow):
                    continue
                start = owner.tenant, owner.subject, owner.workflow
                if start not in reasons:
                    reasons[start] = leader.deferred_starts.why_no_start(*start)
                    await asyncio.sleep(0)  # Evaluating the rules can take milliseconds.
                if reasons[start]:
                    text = f"{owner.title} is denied: {reasons[start]}"
                    advice = f"change the rule, or {owner.how_to_take_over}"
                    blocker = Blocker("trigger_denied", text, advice, True, owner.tenant, owner.workflow)
                    report.add(owner, blocker)


def _add_quotas(report: BlockerReport, leader: Coordinator, tenant: str) -> None:
    state = leader.state
    advice = f"raise the quota: thaiyyal-node access quotas set {shlex.quote(tenant)}"
    if refusal := leader.leader.admission.tenant_refusal(state, tenant):
        text = f"starts are rejected: {refusal.message}"
        report.add(("quota", tenant), Blocker("tenant_quota", text, advice, True, tenant))
    quota = state.access.quotas.get(tenant)
    limit = None if quota is None else quota.payload_bytes_max
    if limit is not None and state.payloads.bytes_of.get(tenant, 0) >= limit:
        text = f"starts with large inputs are rejected, because the quota of {limit} payload bytes is used up"
        report.add(("payloads", tenant), Blocker("tenant_quota", text, advice, True, tenant))
    if (count := state.dedupe.counts.get(tenant, 0)) >= state.limits.dedupe_keys_max:
        text = f"starts with a new idempotency key are rejected, because the tenant has {count} such keys"
        advice = "wait until older keys expire, or raise the limit dedupe_keys_max"
        report.add(("keys", tenant), Blocker("tenant_quota", text, advice, True, tenant))
