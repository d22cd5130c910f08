"""Evaluates the compliance checks that are based on the cluster state.

The state has no history. The checks use its current content, ignore objects created after the period, and measure ages
up to the period's end. They never read a clock. Each iterates over a copy of a table and yields regularly, so that the
leader's event loop is not blocked.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any, Final

from node.authorization.caller import Caller
from node.authorization.evaluator import ANY, PolicyEvaluator, PolicyResource
from node.authorization.permissions import Permission
from node.authorization.policies import load_policies
from node.authorization.tenants import name_of
from node.cluster.classified_data import classified_data
from node.coordinator.leader.chunked_scan import scan_in_chunks
from node.coordinator.state.audit.audit_records import CLUSTER, clean
from node.coordinator.state.auth.rbac import ALL
from node.coordinator.state.resources.vault import UNENCRYPTED_KINDS
from node.coordinator.state.state import State
from node.features.audit.compliance.findings import (
    DAY_MS,
    HOUR_MS,
    NEVER,
    ComplianceFinding,
    ComplianceFindings,
    ExceptionCase,
    format_day,
    format_duration,
)
from node.features.audit.compliance.log_checks import REVIEW_MS, AuditLogChecker
from node.features.audit.storage.reader import AuditLog
from node.identity.master_keys import ID_BYTES
from node.values.signed_links import KEY_BYTES as LINK_KEY_BYTES

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


_YEAR_MS: Final = 366 * DAY_MS
_IDLE_MS: Final = 90 * DAY_MS
_SLACK_MS: Final = 60_000
"""The tolerated difference between the time from which an expiry was computed and the time of its log entry."""


def to_milliseconds(seconds: float) -> int:
    """Convert seconds, as used in the state, to milliseconds, as used in the audit log."""
    return int(seconds * 1000)


class ClusterStateChecker:
    """Checks one tenant, or all if `tenant` is None, up to time `at`. `log_checker` must have read the log
    that far.
    """

    def __init__(
        self, leader: Coordinator, tenant: str | None, at: int, log_checker: AuditLogChecker
    ) -> None:
        self._leader, self._tenant, self._log_checker = leader, tenant, log_checker
        self.at: Final = at
        self.found: ComplianceFindings = defaultdict(ComplianceFinding)
        self.workflows: list[tuple[str, str]] = []
        """The sorted (tenant, id) pairs of the workflows that existed at that time."""
        self.protected: list[tuple[str, str, int]] = []

    @property
    def _state(self) -> State:
        return self._leader.state

    async def run(self) -> None:
        """Run all state checks except those that need compiled workflows (see `processing_record.py`)."""
        async for key, workflow in scan_in_chunks(self._state.workflows.items()):
            if self._is_in_scope(name_of(key)[0], workflow.versions[0].created_at):
                self.workflows.append(name_of(key))
        self.workflows.sort()
        await self._tokens()
        await self._grants_and_holds()
        await self._vault()
        await self._rules()
        if self._tenant is None:
            self._cluster()
            await self._segments()
        self._streams()

    def record_result(
        self, check: str, problem: str, tenant: str = CLUSTER, origin: tuple[str, str] = ("", "")
    ) -> None:
        """Count an examined item, which passed if `problem` is empty.

        `origin` is the action and target of the audit record that created the item.
        """
        key = (origin[0], CLUSTER if origin[0] == "createApiToken" else tenant, origin[1])
        number, at, who = self._log_checker.origins.get(key, (None, None, ""))
        case = ExceptionCase(number, at, CLUSTER if tenant == ALL else tenant, who, clean(problem))
        self.found[check].record_result(case if problem else None)

    def _is_in_scope(self, tenant: str, made_at: float) -> bool:
        return self._tenant in (None, tenant) and to_milliseconds(made_at) < self.at

    def _is_later(self, row: Any) -> bool:
        """Return whether the policy or stream was first created after the period."""
        return bool(row.revision == 1 and to_milliseconds(row.changed_at) >= self.at)

    async def _tokens(self) -> None:
        async for _, token in scan_in_chunks(sorted(self._state.access.tokens.items())):
            if (
                not self._is_in_scope(token.tenant, token.created_at)
                or to_milliseconds(token.expires_at) <= self.at
            ):
                continue
            created_at, name = (
                to_milliseconds(token.created_at),
                f"token {token.id} ({token.name}, {token.role})",
            )
            life, used = (
                to_milliseconds(token.expires_at) - created_at,
                max(to_milliseconds(token.used_at), created_at),
            )
            reviewed_at = self._log_checker.recertified_at.get(f"token:{token.id}", created_at)
            longest = _IDLE_MS if token.role == "admin" else _YEAR_MS
            verdicts = {
                "tokens-expire": (life > longest + _SLACK_MS, f"is valid for {format_duration(life)}"),
                "tokens-used": (self.at - used > _IDLE_MS, f"has been unused since {format_day(used)}"),
                "tokens-reviewed": (
                    self.at - reviewed_at > REVIEW_MS,
                    f"has not been reviewed since {format_day(reviewed_at)}",
                ),
            }
            if self.at - created_at <= REVIEW_MS:
                del verdicts["tokens-reviewed"]  # A newer token needs no review yet, so it is no evidence.
            for check, (is_wrong, what) in verdicts.items():
                self.record_result(
                    check, f"{name} {what}" if is_wrong else "", token.tenant, ("createApiToken", token.id)
                )

    async def _grants_and_holds(self) -> None:
        async for (tenant, id), grant in scan_in_chunks(sorted(self._state.rights.grants.items())):
            if (
                self._is_in_scope(tenant, grant.made_at)
                and not grant.rules
                and to_milliseconds(grant.until) > self.at - REVIEW_MS
            ):
                life = to_milliseconds(grant.until - grant.made_at)
                is_long = grant.role == "admin" and life > DAY_MS + _SLACK_MS
                what = (
                    f"{id} makes {grant.who} admin for {format_duration(life)}, "
                    f"from {format_day(to_milliseconds(grant.made_at))}"
                )
                self.record_result("admins-briefly", what if is_long else "", tenant, ("grantRole", id))
        async for (tenant, name), placed_at in scan_in_chunks(
            sorted(classified_data(self._state).legal_hold_times(self._state).items())
        ):
            if self._is_in_scope(tenant, placed_at):
                what = f"legal hold {name} has been in place since {format_day(to_milliseconds(placed_at))}"
                self.record_result(
                    "holds-end",
                    what if self.at - to_milliseconds(placed_at) > _YEAR_MS else "",
                    tenant,
                    ("putHold", name),
                )

    async def _vault(self) -> None:
        newest: dict[str, tuple[int, str]] = {}  # The newest data key of each tenant.
        encrypted: list[tuple[float, bytes, str, str, str]] = []
        with_secrets: dict[str, None] = {}
        async for (tenant, kind, name), row in scan_in_chunks(sorted(self._state.vault.rows.items())):
            if not self._is_in_scope(tenant, row.created_at):
                continue
            # The key for signed links is not encrypted.
            if kind not in UNENCRYPTED_KINDS and (tenant or len(row.value) != LINK_KEY_BYTES):
                encrypted.append((row.changed_at, row.value[:ID_BYTES], tenant, kind, name))
            if kind == "key":
                newest[tenant] = max(newest.get(tenant, (0, "")), (to_milliseconds(row.created_at), name))
            if tenant and kind in ("secret", "link"):
                with_secrets[tenant] = None
            if tenant and kind == "secret":
                written = to_milliseconds(row.changed_at)
                # The log has the previous write, or shows that there was none since its start.
                if written >= self.at:
                    last_write = self._log_checker.origins.get(("putSecret", tenant, name))
                    written = (
                        last_write[1]
                        if last_write
                        else max(to_milliseconds(row.created_at), self._log_checker.known_from)
                    )
                what = f"secret {name} has not been updated since {format_day(written)}"
                is_old = self.at - written > _YEAR_MS
                self.record_result("secrets-replaced", what if is_old else "", tenant, ("putSecret", name))
        for tenant in dict.fromkeys(tenant for tenant, _ in self.workflows):
            created_at, name = newest.get(tenant, (0, ""))
            what = (
                f"its newest data key was created on {format_day(created_at)}"
                if name
                else "it has no data key"
            )
            self.record_result(
                "data-keys", what if self.at - created_at > _YEAR_MS else "", tenant, ("newDataKey", name)
            )
        await self._check_action_restricted(
            "steps-secrets", "secret", with_secrets, "every step may read every secret"
        )
        last = max(encrypted)[1] if encrypted else b""
        async for _, master, tenant, kind, name in scan_in_chunks(encrypted):
            what = f"{kind} {name} is encrypted with the master key {master.hex()}"
            origin = ("putSecret" if kind == "secret" else "newDataKey", name)
            self.record_result("one-master-key", what if master != last else "", tenant, origin)

    async def _rules(self) -> None:
        tenants = dict.fromkeys(tenant for tenant, _ in self.workflows)
        await self._check_action_restricted(
            "steps-walled", "connect", tenants, "steps may connect wherever their node can"
        )
        rules = self._state.rights.texts
        owners = {*tenants, *rules} - {ALL} if self._tenant is None else {self._tenant}
        protection: dict[tuple[str, ...], dict[str, bool]] = {}
        for tenant in sorted(owners):
            texts = self._state.rights.texts_for(tenant)
            if not texts:
                continue
            put_at = max(
                to_milliseconds(rules[owner].changed_at) for owner in (ALL, tenant) if owner in rules
            )
            if texts not in protection:
                protection[texts] = await asyncio.to_thread(_protected_workflows, texts)
            if any(protection[texts].values()):
                self.protected += [
                    (tenant, name, put_at if is_protected else NEVER)
                    for name, is_protected in protection[texts].items()
                ]

    async def _check_action_restricted(
        self, check: str, action: str, tenants: Iterable[str], otherwise: str
    ) -> None:
        for tenant in tenants:
            rows = (self._state.rights.texts.get(owner) for owner in (ALL, tenant))
            texts = tuple(row.text for row in rows if row is not None and not self._is_later(row))
            is_ruled = bool(texts) and await asyncio.to_thread(_restricts_action, texts, action)
            self.record_result(check, "" if is_ruled else f"no rule uses `{action}`: {otherwise}", tenant)

    def _cluster(self) -> None:
        membership = self._state.membership
        voters = sum(member.role == "voter" for member in membership.members.values())
        self.record_result("three-voters", f"number of voters: {voters}" if voters < 3 else "")
        self.found["three-voters"].looked_at = len(membership.members)
        for name, ring in (("CA", membership.trust.authority), ("gossip keys", membership.trust.gossip)):
            is_open = bool(ring.again or ring.next or ring.before)
            self.record_result(
                "trust-replaced", f"the rotation of the {name} is not finished" if is_open else ""
            )
        keep = to_milliseconds(self._leader.settings.audit_keep_s)
        self.record_result(
            "log-kept", f"audit_keep_s is {format_duration(keep)}" if keep < 365 * DAY_MS else ""
        )

    async def _segments(self) -> None:
        """Check that segments are archived and timestamped. A timestamp also covers all earlier segments."""
        segments = self._leader.singleton(AuditLog).segments
        first, later = segments.find_by_time(self.at - REVIEW_MS), segments.find_by_time(self.at + DAY_MS)
        numbers = range((later or segments.newest).number, first.number - 1, -1) if first is not None else ()
        lacking: dict[str, list[tuple[int, int]]] = {"log-archived": [], "log-stamped": []}
        stamped = NEVER
        async for number in scan_in_chunks(numbers):
            if (segment := segments.get(number)) is None:
                break
            stamped = segment.stamped or stamped
            if segment.until >= self.at - 2 * HOUR_MS:
                continue
            lacks = (not segment.archive, stamped > segment.until + DAY_MS)
            for (check, runs), is_lacking in zip(lacking.items(), lacks, strict=True):
                self.found[check].looked_at += 1
                if is_lacking:
                    last = runs.pop()[1] if runs and runs[-1][0] == segment.last + 1 else segment.last
                    runs.append((segment.first, last))
        settings = self._leader.settings
        destinations = (
            ("archived", settings.audit_archive),
            ("timestamped within a day", settings.audit_tsa),
        )
        for (check, runs), (what, address) in zip(lacking.items(), destinations, strict=True):
            for begin, end in reversed(runs):
                self.found[check].add(
                    ExceptionCase(begin, None, CLUSTER, "", f"records {begin} to {end} were not {what}")
                )
            if not address and not self.found[check].looked_at:
                self.found[check].add(
                    ExceptionCase(
                        None, None, CLUSTER, "", "the leader was started without a destination for this"
                    )
                )

    def _streams(self) -> None:
        """Check that a stream is active. A tenant's report does not reveal the cluster's streams."""
        streams: dict[tuple[str, str], Any] = self._state.more["audit_streams"]
        own = (row for key, row in streams.items() if self._tenant in (None, key[0]))
        count = sum(not row.is_paused and not self._is_later(row) for row in own)
        whose = (
            "there is no active audit stream"
            if self._tenant is None
            else "the tenant has no active audit stream of its own"
        )
        self.record_result("log-streamed", "" if count else whose, self._tenant or CLUSTER)
        self.found["log-streamed"].looked_at = count


def _restricts_action(texts: tuple[str, ...], action: str) -> bool:
    return any(action in rule.step_actions for text in texts for rule in load_policies(text))


def _protected_workflows(texts: tuple[str, ...]) -> dict[str, bool]:
    """Return, by workflow, whether a change needs approval when made by an author or admin whom no policy names."""
    evaluator = PolicyEvaluator(texts)

    def needs_approval(resource: PolicyResource, role: str) -> bool:
        caller = Caller("jwt:", "", role, "jwt", signers=())
        return evaluator.decide(caller, role, Permission.WRITE, resource, 0.0).answer == "held"

    resources = [
        ANY,
        *sorted(resource for resource in evaluator.named_resources if resource.kind == "Workflow"),
    ]
    return {
        resource.name: needs_approval(resource, "author") or needs_approval(resource, "admin")
        for resource in resources
    }
