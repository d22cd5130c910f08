"""Collects facts about a cluster over the API, and runs the checks of `doctor` on them.

All I/O is in `gather`. `examine` is a pure function from `HealthFacts` to findings.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from typing import Any, Final

from cli.analytics import health as analytics_health
from cli.approvals.change_request_output import local_time_text
from cli.common.node_calls import FAIL_FAST
from cli.doctor import (
    audit_checks,
    audit_stream_checks,
    blocker_checks,
    member_checks,
    partition_checks,
    region_checks,
    step_checks,
    trigger_checks,
    version_checks,
)
from cli.doctor.findings import HealthFinding
from cli.doctor.probes import closed_ports, data_directory, sync_s
from cli.regions.output import name_text
from cli.templates import origins
from cli.ui.text import abbreviate_list, one_line
from cli.ui.wait_notices import explained_waits
from node.cluster.membership.observer import CLOCK_SKEW_S
from node.features.cluster.health.problems import CERTIFICATE_LEFT_WARN_S, LAG_ENTRIES_WARN
from thaiyyal.api.approvals.decisions import ChangeRequest
from thaiyyal.api.cluster import Cluster, Member
from thaiyyal.api.integrations.packages import Package
from thaiyyal.api.partitions import ClusterPartition
from thaiyyal.api.regions import RegionsOverview
from thaiyyal.api.triggers.message_triggers import MessageTriggerStatus
from thaiyyal.api.triggers.schedules import Calendar
from thaiyyal.api.workflows.releases import VersionProblems
from thaiyyal.client import ApiError, Client, ClientError, RetrySettings

calendar_left_warn: Final = timedelta(days=60)  # Leaves time to obtain the next dates.
sync_warn_s: Final = 0.02  # Typical of a spinning disk. An SSD takes 1 ms or less.


@dataclass(frozen=True, slots=True, kw_only=True)
class HealthFacts:
    """The data that `gather` collects for the checks.

    `clocks` maps the id of each reachable node to the seconds that its clock is ahead of this machine's.
    """

    status: Mapping[str, Any]
    cluster: Cluster | None = None
    cluster_error: str = ""
    members: Sequence[Member] = ()
    regions: RegionsOverview | None = None  # Set if any node has a region.
    partitions: Sequence[ClusterPartition] = ()  # Without `default`.
    clocks: Mapping[str, float] = field(default_factory=dict)
    clock_errors: Mapping[str, str] = field(default_factory=dict)
    # Reachable nodes only.
    statuses: Mapping[str, Mapping[str, Any]] = field(default_factory=dict)
    # Why each port of a live node is unreachable, or "" if it is open.
    ports: Mapping[str, str] = field(default_factory=dict)
    sync_s: float | None = None  # Time to write and sync, if the data directory is local.
    now: datetime = field(default_factory=lambda: datetime.now(UTC))
    calendars: Sequence[Calendar] = ()
    packages: Sequence[Package] = ()
    triggers: Mapping[str, MessageTriggerStatus] = field(default_factory=dict)
    version_problems: VersionProblems | None = None
    template_workflows: Sequence[Mapping[str, Any]] = ()
    blockers: Mapping[str, Any] | None = None
    change_requests: Sequence[ChangeRequest] = ()  # Open requests only.
    urgent: Sequence[ChangeRequest] = ()  # Executed as urgent, and not approved yet.
    suspended: Sequence[str] = ()  # the IDs of suspended API tokens and temporary grants
    egress_log: step_checks.EgressLogResponse | None = None  # Includes recent denials.
    audit: Mapping[str, Any] | None = None
    encryption: Mapping[str, Any] | None = None
    streams: Sequence[Mapping[str, Any]] = ()  # Audit streams.
    analytics: analytics_health.AnalyticsHealth = field(default_factory=analytics_health.AnalyticsHealth)
    health: member_checks.Health = ()


# A cluster without a leader reports that after a few seconds. That is a finding, so do not keep retrying.
_RETRY_ONCE: Final = RetrySettings(attempts_max=2, delay_max_s=0.1, response_timeout_s=15.0)


async def gather(addresses: Sequence[str]) -> HealthFacts:
    """Collect everything that the checks need. Raises `Unreachable` if no node responds."""
    async with Client(addresses) as client, explained_waits(client):
        status = await client.status()
    statuses = {str(status.get("node_id", "")): status}
    async with Client(addresses, retry=_RETRY_ONCE) as client:
        health = await member_checks.gather(client)
    try:
        async with Client(addresses, retry=_RETRY_ONCE) as client, explained_waits(client):
            cluster = await client.cluster.view()
            members = await client.cluster.members()
            regions = await region_checks.gather(client, members)
            partitions = await partition_checks.gather(client)
            calendars, requests = await _calendars(client), await _change_requests(client)
            egress_log = await _egress_log(client) if cluster.leader_id is not None else None
            packages = await _packages(client) if cluster.leader_id is not None else ()
            triggers = await trigger_checks.gather(client) if cluster.leader_id is not None else {}
            template_workflows = await origins.gather(client) if cluster.leader_id is not None else ()
            audit = await _audit(client) if cluster.leader_id is not None else None
            streams = await audit_stream_checks.gather(client) if audit is not None else ()
            leads = cluster.leader_id is not None
            blockers = await blocker_checks.gather(client) if leads else None
            version_problems = await version_checks.gather(client) if leads else None
            encryption = await _encryption(client, members, status) if leads else None
            suspended = await _suspended(client) if leads else ()
            analytics = await analytics_health.gather(client) if leads else analytics_health.AnalyticsHealth()
    except ClientError as error:
        why = (error.detail or error.title) if isinstance(error, ApiError) else str(error)
        return HealthFacts(status=status, statuses=statuses, cluster_error=why, health=health)
    offsets = await asyncio.gather(
        *(_measure_clock_offset(member, statuses) for member in members if member.status == "up")
    )
    clocks = {node_id: found for node_id, found in offsets if isinstance(found, float)}
    errors = {node_id: found for node_id, found in offsets if isinstance(found, str)}
    return HealthFacts(
        status=status,
        cluster=cluster,
        members=members,
        regions=regions,
        partitions=partitions,
        clocks=clocks,
        clock_errors=errors,
        calendars=calendars,
        packages=packages,
        triggers=triggers,
        version_problems=version_problems,
        template_workflows=template_workflows,
        blockers=blockers,
        change_requests=requests,
        suspended=suspended,
        urgent=[each for each in requests if each.urgent],
        egress_log=egress_log,
        audit=audit,
        encryption=encryption,
        streams=streams,
        analytics=analytics,
        statuses=statuses,
        ports=await closed_ports(members),
        sync_s=await asyncio.to_thread(sync_s, directory) if (directory := data_directory(status)) else None,
        health=health,
    )


async def _calendars(client: Client) -> Sequence[Calendar]:
    """Return the calendars that schedules use, or none if the caller may not list them."""
    try:
        return [calendar for calendar in await client.calendars.list() if calendar.schedules]
    except ApiError:
        return ()


async def _packages(client: Client) -> Sequence[Package]:
    try:
        return await client.packages.list()
    except ApiError:
        return ()


async def _change_requests(client: Client) -> Sequence[ChangeRequest]:
    try:
        calls, _ = await client.approvals.list()
    except ApiError:
        return ()
    return [each for each in calls if not each.has_ended]


async def _suspended(client: Client) -> Sequence[str]:
    """Return the IDs of the suspended tokens and grants, or nothing if the caller may not list them."""
    try:
        tokens, grants = await client.access.tokens(), await client.access.grants()
    except ApiError:
        return ()
    return [each.id for each in tokens if each.suspended] + [
        each["id"] for each in grants if each.get("suspended")
    ]


async def _egress_log(client: Client) -> step_checks.EgressLogResponse | None:
    try:
        return await client.access.egress_log(since_s=step_checks.DENIAL_WINDOW_S, refused=True)
    except ApiError:
        return None


async def _encryption(
    client: Client, members: Sequence[Member], status: Mapping[str, Any]
) -> Mapping[str, Any] | None:
    """Return the node's master keys, or None if the caller may not see them or the node is a witness."""
    if any(each.id == status.get("node_id") and each.witness for each in members):
        return None
    try:
        return await client.cluster.encryption()
    except ApiError:
        return None


async def _audit(client: Client) -> Mapping[str, Any] | None:
    try:
        return await client.audit.status()
    except ApiError:
        return None


async def _measure_clock_offset(
    member: Member, statuses: dict[str, Mapping[str, Any]]
) -> tuple[str, float | str]:
    """Return the node's id and the seconds that its clock is ahead of ours, or the reason why that is unknown.

    The offset is corrected by half the round-trip time. The node's status is stored in `statuses`.
    """
    if not member.api_address:
        return member.id, "its API address is unknown"
    once = RetrySettings(
        attempts_max=1, connect_timeout_s=1.0, response_timeout_s=FAIL_FAST.response_timeout_s
    )
    try:
        async with Client(member.api_address, retry=once) as client:
            status = await client.status()  # Connect before the measurement.
            sent_at = time.time()
            response = await client.cluster.view()
            received_at = time.time()
    except (ClientError, ValueError) as error:
        return member.id, str(error)
    if response.served_by != member.id:
        return member.id, f"{member.api_address} leads to a different node from this machine"
    statuses[member.id] = status
    return member.id, datetime.fromisoformat(response.time).timestamp() - (sent_at + received_at) / 2


def examine(facts: HealthFacts) -> list[HealthFinding]:
    """Run all checks and return their findings, with the most fundamental checks first."""
    found = [_check_ready(facts)]
    if facts.regions is not None and facts.regions.silent:  # Every other check would report a failure.
        return found + region_checks.findings(facts.regions, (), facts.now)
    caution = region_checks.partition_warning(facts.members, str(facts.status.get("region") or ""))
    no_leader_advice = (
        f"{caution}Start the missing voters, and check that they can reach each other on their cluster ports "
        "(TCP and UDP). If they are permanently lost, run `thaiyyal-node cluster recover --single` on the node "
        "with the newest data (docs/operations/backup.md)."
    )
    if member_checks.has_stopped_partition(facts.health):
        no_leader_advice = "First repair the stopped partitions that the check `services` names."
    if facts.cluster is None:
        text = facts.cluster_error or "no information is available"
        found.append(HealthFinding("cluster", "fail", text, no_leader_advice))
    else:
        is_drilled = region_checks.is_only_the_drill(facts.regions)
        found += [
            _check_leader(facts.cluster, no_leader_advice),
            _check_voters(facts.cluster, is_drilled=is_drilled),
        ]
        found += [
            *region_checks.findings(facts.regions, facts.members, facts.now),
            *partition_checks.findings(facts.partitions),
            _check_stuck_executions(facts.cluster),
        ]
        found += [_check_key_rotation(facts.cluster)] if facts.cluster.trust else []
    queues = _check_queues(facts)
    found += [
        _check_rescued_attempts(facts),
        _check_members(facts),
        *member_checks.findings(facts.health),
        _check_certificates(facts),
        *_check_master_keys(facts),
        _check_versions(facts),
        _check_python(facts),
        step_checks.check_python_steps(facts.statuses, facts.egress_log, facts.packages),
        *step_checks.check_sandbox(facts.members, facts.statuses, facts.egress_log),
        *step_checks.check_resource_limits(facts.members),
        *step_checks.check_denials(facts.egress_log),
        *step_checks.check_packages(facts.packages),
        _check_replication_lag(facts),
        queues,
        *blocker_checks.findings(
            facts.blockers,
            facts.statuses,
            facts.change_requests,
            queues_reported=queues.verdict == "warn",
        ),
        _check_clocks(facts),
    ]
    found += [_check_calendars(facts)] if facts.calendars else []
    found += trigger_checks.findings(facts.triggers)
    found += version_checks.findings(facts.version_problems)
    found += origins.findings(facts.template_workflows)
    found += [_check_urgent_changes(facts)] if facts.urgent else []
    found += [_check_suspended_access(facts)] if facts.suspended else []
    found += audit_checks.findings(facts.audit, facts.now) + audit_stream_checks.findings(facts.streams)
    working = [member for member in facts.members if member.status == "up" and not member.witness]
    alike = [member.id for member in working if member.version == facts.status.get("version")]
    found += analytics_health.findings(facts.analytics, facts.now, alike)
    found += [_check_ports(facts), _check_disk_speed(facts)]
    return found


def _check_suspended_access(facts: HealthFacts) -> HealthFinding:
    return HealthFinding(
        "access",
        "warn",
        f"API tokens or temporary grants are suspended after a restore or recovery: {abbreviate_list(facts.suspended)}",
        "Review `thaiyyal-node access tokens list` and `access grants`. "
        "Then run `access reactivate ID` or `access revoke ID`.",
    )


def _check_ready(facts: HealthFacts) -> HealthFinding:
    version = facts.status.get("version", "?")
    node_id = facts.status.get("node_id") or "the node"
    if facts.status.get("ready"):
        return HealthFinding("node", "ok", f"{node_id} is responding, version {version}")
    reason = facts.status.get("reason", "not ready")
    return HealthFinding(
        "node", "warn", f"{node_id} is not accepting starts: {reason}", "Wait, or check its log."
    )


def _has_leader(facts: HealthFacts) -> bool:
    """Return whether a leader responds. Otherwise, counts and node states reflect only one node's view."""
    return facts.cluster is not None and facts.cluster.leader_id is not None


def _unknown(check: str) -> HealthFinding:
    return HealthFinding(check, "unknown", "not checked: this needs a leader, and there is none")


def _check_leader(cluster: Cluster, advice: str) -> HealthFinding:
    if cluster.leader_id is None:
        seen = f"{cluster.served_by or 'the node'} sees {cluster.voters_live} of {cluster.voters} voters"
        return HealthFinding("leader", "fail", f"there is no leader; {seen}", advice)
    return HealthFinding("leader", "ok", f"{cluster.leader_id} is the leader in term {cluster.term}")


def _check_voters(cluster: Cluster, *, is_drilled: bool = False) -> HealthFinding:
    check, losses = "losses survived", cluster.losses_survived
    live = f"{cluster.voters_live} of {cluster.voters} voters live"
    if cluster.voters != cluster.voters_wanted:
        live += f", and the target is {cluster.voters_wanted}"
    coming = f" In progress: {cluster.next}." if cluster.next and cluster.leader_id is not None else ""
    if cluster.leader_id is None:
        return HealthFinding(
            check,
            "fail",
            "there is no leader, so nothing can be committed",
            "Restore a leader, as described above.",
        )
    if losses < 0:
        return HealthFinding(
            check, "fail", f"there is no majority: {live}", "Start the missing voters." + coming
        )
    if is_drilled and cluster.voters_live < cluster.voters:
        return HealthFinding(check, "ok", f"{live}; the others are offline for a drill")
    if losses == 0:
        more = "Start the voters that are down, or add nodes with `thaiyyal-node cluster tokens create`."
        return HealthFinding(check, "warn", f"the loss of any voter stops the cluster: {live}", more + coming)
    survived = f"tolerates the loss of {losses} {'voter' if losses == 1 else 'voters'}"
    if cluster.voters_live < cluster.voters:
        more = "Start the voters that are down, or remove them with `thaiyyal-node cluster remove`."
        return HealthFinding(check, "warn", f"{survived}, but only {live}", more + coming)
    return HealthFinding(check, "ok", f"{survived}: {live}")


def _check_stuck_executions(cluster: Cluster) -> HealthFinding:
    count = cluster.executions_without_next_step
    if count is None:
        return _unknown("stuck executions")
    if count:
        return HealthFinding(
            "stuck executions",
            "fail",
            f"{count} of {cluster.executions_live} executions have no next step",
            "This is a bug; please report it with the leader's log. Run `thaiyyal-node cluster transfer-leadership` "
            "to make a new leader re-evaluate all executions.",
        )
    return HealthFinding("stuck executions", "ok", f"none of {cluster.executions_live} executions is stuck")


def _leader_engine_stats(facts: HealthFacts) -> Mapping[str, Any]:
    """Return the leader's engine statistics if the responding node has them, and otherwise its own."""
    leader = facts.status.get("leader")
    engine = leader.get("engine") if isinstance(leader, Mapping) else None
    engine = engine if isinstance(engine, Mapping) else facts.status.get("engine")
    return engine if isinstance(engine, Mapping) else {}


def _check_rescued_attempts(facts: HealthFacts) -> HealthFinding:
    if not _has_leader(facts):
        return _unknown("rescued attempts")
    count = _leader_engine_stats(facts).get("attempts_rescued_total")
    if count is None:
        return HealthFinding(
            "rescued attempts", "unknown", "not checked: the leader did not send its statistics"
        )
    if count:
        return HealthFinding(
            "rescued attempts",
            "warn",
            f"{count} attempts were found without a worker and were reassigned",
            "Nothing was lost, but this should not happen. Please report it with the leader's log.",
        )
    return HealthFinding("rescued attempts", "ok", "no attempt was found without a worker")


def _check_members(facts: HealthFacts) -> HealthFinding:
    if not facts.members:
        return HealthFinding("nodes", "unknown", "not checked: no node returned the member list")
    away = region_checks.unavailable_regions(facts.regions)
    members = [member for member in facts.members if member.region not in away]
    unhealthy = [member for member in members if member.status in ("down", "deaf", "unknown")]
    here = (
        ""
        if _has_leader(facts) or facts.cluster is None
        else f" (as {facts.cluster.served_by or 'the node'} sees it)"
    )
    if not unhealthy:
        on_the_way = [member for member in members if member.status == "joining" or member.draining]
        also = f", {len(on_the_way)} joining or draining" if on_the_way else ""
        count = "1 node, and it is up" if len(members) == 1 else f"{len(members)} nodes, none down"
        outside = f"outside of {abbreviate_list(map(name_text, away))}: " if away else ""
        return HealthFinding("nodes", "ok", f"{outside}{count}{also}{here}")
    texts = [
        f"{member.id} at {member.address} is {'in an unknown state' if member.status == 'unknown' else member.status}"
        f"{f' ({member.detail})' if member.detail else ''}"
        for member in unhealthy
    ]
    advice = []
    if any(member.status in ("down", "unknown") for member in unhealthy):
        advice.append(
            "Start the nodes that are down. If one is permanently lost, run `thaiyyal-node cluster remove NODE`."
        )
    if any(member.status == "deaf" for member in unhealthy):
        advice.append(
            "A `deaf` node is running, but its TCP cluster port does not respond. Check firewalls and its load."
        )
    return HealthFinding("nodes", "warn", "; ".join(texts) + here, " ".join(advice))


def _check_key_rotation(cluster: Cluster) -> HealthFinding:
    advice = "The rotation continues automatically. An offline node must come back or be removed before it can finish."
    return HealthFinding("keys", "warn" if "(away)" in cluster.trust else "ok", cluster.trust, advice)


def _check_master_keys(facts: HealthFacts) -> list[HealthFinding]:
    keys = facts.encryption
    if keys is None or not (missing := sorted(set(keys["in_use"]) - set(keys["master_keys"]))):
        return []
    text = f"the data is encrypted with the master key {', '.join(missing)}, which this node lacks"
    advice = (
        "Restart the node with --master-key-file and the cluster's existing key. A new key cannot decrypt it."
    )
    return [HealthFinding("master key", "fail", text, advice)]


def _check_certificates(facts: HealthFacts) -> HealthFinding:
    """Check certificate expiry on live nodes. An offline node reports nothing, and renews when it returns."""
    if not _has_leader(facts):
        return _unknown("certificates")
    ends = {
        member.id: datetime.fromisoformat(member.certificate_expires_at)
        for member in facts.members
        if member.certificate_expires_at is not None and member.status == "up"
    }
    if not ends:
        return HealthFinding(
            "certificates", "unknown", "not checked: the nodes have not reported to this leader yet"
        )
    first = min(ends, key=lambda node_id: ends[node_id])
    left = ends[first] - facts.now
    text = f"the certificate of {first} expires first, on {ends[first]:%Y-%m-%d %H:%M} UTC"
    if left.total_seconds() < CERTIFICATE_LEFT_WARN_S:
        return HealthFinding(
            "certificates",
            "warn",
            text,
            "It should have been renewed by now. Search that node's log for security.renewal_failed.",
        )
    return HealthFinding("certificates", "ok", f"{text}; renewal is automatic")


def _check_versions(facts: HealthFacts) -> HealthFinding:
    versions = sorted(
        {member.version for member in facts.members if member.version},
        key=lambda version: [(len(part), part) for part in version.split(".")],
    )
    if len(versions) > 1:
        return HealthFinding(
            "versions",
            "warn",
            f"mixed: {', '.join(versions)}",
            "Finish the upgrade; adjacent versions are compatible.",
        )
    if not versions:
        return HealthFinding("versions", "unknown", "not checked: no node returned the member list")
    return HealthFinding("versions", "ok", f"all nodes run {versions[0]}")


def _check_python(facts: HealthFacts) -> HealthFinding:
    interpreters = {
        node_id: status["python"]
        for node_id, status in sorted(facts.statuses.items())
        if isinstance(status.get("python"), Mapping)
    }
    if not interpreters:
        return HealthFinding("python", "unknown", "not checked: the reachable nodes do not report this")
    slow = {node_id: python for node_id, python in interpreters.items() if not python["fast"]}
    if slow:
        which = ", ".join(f"{python['version']} on {node_id}" for node_id, python in slow.items())
        return HealthFinding(
            "python",
            "unknown",
            f"{_builds(slow) if slow == interpreters else which}, "
            "built without optimization; the node is about 1.3 times "
            "as fast with an optimized build or the single file",
            "Run the single file, which includes an optimized Python. Or install with uv's or conda's "
            "Python, or compile yours with --enable-optimizations (docs/get-started/install.md).",
        )
    return HealthFinding("python", "ok", f"{_builds(interpreters)}, built with optimization")


def _builds(interpreters: Mapping[str, Mapping[str, Any]]) -> str:
    builds = {
        f"{python['version']}{' of the single file' if python.get('single_file') else ''}"
        for python in interpreters.values()
    }
    return ", ".join(sorted(builds))


def _check_replication_lag(facts: HealthFacts) -> HealthFinding:
    if not _has_leader(facts):
        return _unknown("replication")
    lags = {
        member.id: member.lag_entries
        for member in facts.members
        if member.lag_entries is not None and member.status == "up"
    }
    behind = {node_id: lag for node_id, lag in lags.items() if lag > LAG_ENTRIES_WARN}
    if behind:
        texts = [f"{node_id} is {lag} entries behind" for node_id, lag in sorted(behind.items())]
        return HealthFinding(
            "replication",
            "warn",
            "; ".join(texts),
            "A node catches up automatically. If it does not, check its disk and network.",
        )
    if not lags:
        return HealthFinding("replication", "ok", "no other node has a copy of the log")
    most = max(lags.values())
    text = f"no node is more than {most} entries behind" if most else "every copy of the log is complete"
    return HealthFinding("replication", "ok", text)


def _check_queues(facts: HealthFacts) -> HealthFinding:
    if not _has_leader(facts):
        return _unknown("queues")
    reasons = _leader_engine_stats(facts).get("waiting_reasons")
    if reasons is None:
        queued = facts.cluster.tasks_queued if facts.cluster is not None else None
        if queued is None:
            return _unknown("queues")
        return HealthFinding("queues", "ok", f"{queued} tasks are waiting for a free slot")
    unfit = [
        reason for reason in _reasons(reasons) if reason.get("workers_fitting") == 0 and reason.get("waiting")
    ]
    if unfit:
        texts = [
            f"{reason['waiting']} tasks of queue {reason.get('queue') or 'default'}{_labels_text(reason)}"
            + f" in region {one_line(str(reason.get('region')))}" * bool(reason.get("region"))
            + _size_text(reason)
            + " that need the sandbox" * bool(reason.get("needs_walls"))
            + f" with steps of {reason.get('package')}" * bool(reason.get("package"))
            for reason in unfit
        ]
        found = HealthFinding(
            "queues",
            "warn",
            f"no node can run {'; '.join(texts)}",
            "Start a node with these queues and labels (`start --queues … --labels …`)."
            + " `cluster regions list` shows the regions (`start --region …`)."
            * any(each.get("region") for each in unfit)
            + " `cluster members` shows each node's capacity (`start --resources …`)."
            * any(map(_size_text, unfit))
            + " `cluster members` shows which nodes support the sandbox."
            * any(each.get("needs_walls") for each in unfit)
            + " `integrations show` explains why an integration is missing on a node."
            * any(each.get("package") for each in unfit),
        )
        return region_checks.adjust_for_drill(found, facts.regions, [each.get("region") for each in unfit])
    return HealthFinding("queues", "ok", "every waiting task has a node that can run it")


def _reasons(reasons: Any) -> list[Mapping[str, Any]]:
    return [reason for reason in reasons if isinstance(reason, Mapping)] if isinstance(reasons, list) else []


def _size_text(reason: Mapping[str, Any]) -> str:
    return f" that request {one_line(str(reason['size']))}" if reason.get("size") else ""


def _labels_text(reason: Mapping[str, Any]) -> str:
    labels = reason.get("labels")
    if not isinstance(labels, Mapping) or not labels:
        return ""
    return " with " + ",".join(f"{name}={value}" for name, value in sorted(labels.items()))


def _check_clocks(facts: HealthFacts) -> HealthFinding:
    """Check each clock against the voters' median, using the leader's measurement if there is one, else ours."""
    off = {m.id: m.clock_ahead_s for m in facts.members if m.clock_ahead_s is not None}
    voters = {member.id for member in facts.members if member.vote in ("leader", "voter")}
    measured = [id for id in facts.clocks if id in voters] or list(facts.clocks)
    # These are equal where the leader has reported an offset.
    medians = sorted(facts.clocks[id] - off.get(id, 0.0) for id in measured)
    off = {id: ahead - medians[(len(medians) - 1) // 2] for id, ahead in facts.clocks.items()} | off
    unmeasured = sorted(facts.clock_errors.keys() - off.keys())
    also = f"; not measured: {', '.join(unmeasured)}" if unmeasured else ""
    if len(off) < 2 and len(facts.members) == 1:
        return HealthFinding("clocks", "ok", "there is only one clock")
    if len(off) < 2:
        members = f"{len(off)} of {len(facts.members)} nodes" if facts.members else "no node"
        return HealthFinding("clocks", "unknown", f"not compared: {members} could be reached from here{also}")
    wrong = [
        f"{id} is {abs(ahead):.1f} s {'ahead of' if ahead > 0 else 'behind'} the voters' median"
        for id, ahead in sorted(off.items())
        if abs(ahead) > CLOCK_SKEW_S
    ]
    if wrong:
        return HealthFinding(
            "clocks",
            "warn",
            "; ".join(wrong) + also,
            "Timers are not affected. `until` and schedules use the median of the voters' clocks, which another wrong "
            "clock could shift. Run chrony or ntpd.",
        )
    spread = max(off.values()) - min(off.values())
    return HealthFinding("clocks", "ok", f"{len(off)} nodes within {spread * 1000:.0f} ms{also}")


def _check_urgent_changes(facts: HealthFacts) -> HealthFinding:
    texts = [
        f"{each.id} ({each.operation}, {each.resource}) by {each.by}: {each.urgent}; "
        f"due by {local_time_text(each.until)}"
        for each in facts.urgent
    ]
    return HealthFinding(
        "agreements",
        "warn",
        f"break-glass changes have not been approved yet: {abbreviate_list(texts)}",
        f"Review the change with `thaiyyal-node approvals show {facts.urgent[0].id}`, then approve or reject it.",
    )


def _check_calendars(facts: HealthFacts) -> HealthFinding:
    """Check that the calendars that schedules use extend far enough into the future."""
    ends = {calendar.name: calendar.definition.get("until") for calendar in facts.calendars}
    last = f"{facts.now + calendar_left_warn:%F}"
    expiring = [calendar for calendar in facts.calendars if (ends[calendar.name] or last) < last]
    if expiring:
        texts = [
            f"{calendar.name} ends on {ends[calendar.name]} (schedules: "
            f"{abbreviate_list(calendar.schedules)})"
            for calendar in expiring
        ]
        return HealthFinding(
            "closed days",
            "warn",
            "; ".join(texts),
            f"Add later dates with `thaiyyal-node schedules calendars set {expiring[0].name} …`.",
        )
    first = min(filter(None, ends.values()), default="")
    return HealthFinding(
        "closed days",
        "ok",
        f"all are defined until at least {first}" if first else "no calendar has an end date",
    )


def _check_ports(facts: HealthFacts) -> HealthFinding:
    """Check that node ports are reachable. A kind of port that is closed on every node is assumed intentional."""
    open_kinds = {endpoint.split()[0] for endpoint, why in facts.ports.items() if not why}
    tried = {endpoint: why for endpoint, why in facts.ports.items() if endpoint.split()[0] in open_kinds}
    if not tried:
        why = "no port accepts connections from this machine" if facts.ports else "no node's ports are known"
        return HealthFinding("ports", "unknown", why)
    closed = {endpoint: why for endpoint, why in tried.items() if why}
    if closed:
        return HealthFinding(
            "ports",
            "warn",
            "; ".join(f"{endpoint}: {why}" for endpoint, why in sorted(closed.items())),
            "The cluster port (TCP and UDP) must be open to other nodes, and the API port to clients. Check "
            "firewalls, and that node's `--advertise` and `--api` options.",
        )
    return HealthFinding("ports", "ok", f"{len(tried)} ports accept connections from this machine")


def _check_disk_speed(facts: HealthFacts) -> HealthFinding:
    took = facts.sync_s
    if took is None:
        return HealthFinding(
            "disk speed",
            "unknown",
            "not measured: the node's data directory is not on this machine, or you cannot access it",
        )
    text = f"a small synced write takes {took * 1000:.1f} ms"
    if took > sync_warn_s:
        return HealthFinding(
            "disk speed",
            "warn",
            text,
            "Every start and every result waits for a synced write. Put the data directory on a dedicated local SSD.",
        )
    return HealthFinding("disk speed", "ok", text)
