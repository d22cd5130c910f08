"""Finds the users who have logged in with an external identity.

An identity provider or CA cannot be asked whom it would admit, so the result has only the users that the leader has
seen or the audit log names.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final, NamedTuple

from node.authorization.permissions import role_in
from node.coordinator.state.audit.audit_records import CLUSTER, record_of
from node.coordinator.state.auth.api_tokens import EXTERNAL_LOGIN_PREFIXES
from node.coordinator.state.auth.rbac import ALL
from node.features.audit.moves.reader import MovedRecords
from node.features.audit.storage.reader import AuditLog
from node.features.audit.storage.record_filter import AuditRecordFilter

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

LOOKBACK_S: Final = 366 * 86_400.0
users_max: Final = 10_000
_SEARCH_S: Final = 0.5
"""The time limit of each search of the log, newest records first. The result shows if a search was cut short."""
_LOGINS: Final = frozenset({"useLogin", "finishDeviceLogin", "finishBrowserLogin"})
_PAGE: Final = 500


class ExternalUser(NamedTuple):
    """A user's known access. `tenant` is `ALL` if the role applies to all tenants, and `role` is "" if unknown."""

    tenant: str
    role: str
    groups: tuple[str, ...]
    seen_at: float


async def find_external_users(
    leader: Coordinator, tenant: str, *, with_cluster: bool
) -> tuple[dict[str, ExternalUser], bool]:
    """Return the users by subject, and whether the whole year was searched.

    `with_cluster` includes the users whose role applies to all tenants.
    """
    head, clock = await leader.singleton(AuditLog).head(), asyncio.get_running_loop().time
    since_ms = max(leader.cluster_clock.now() - LOOKBACK_S, 0.0) * 1000
    searches = [
        AuditRecordFilter(tenant=tenant, who=kind, since_ms=since_ms) for kind in EXTERNAL_LOGIN_PREFIXES
    ]
    # A separate search, so that a busy client cannot crowd out logins.
    searches.append(AuditRecordFilter(tenant=tenant, actions=_LOGINS, since_ms=since_ms))
    if with_cluster:
        searches.append(AuditRecordFilter(tenant=CLUSTER, who=EXTERNAL_LOGIN_PREFIXES[0], since_ms=since_ms))
    found: dict[str, ExternalUser] = {}
    is_complete = True
    for record_filter in searches:
        below: int | None = head.number + 1
        deadline = clock() + _SEARCH_S
        while below is not None and clock() < deadline and len(found) < users_max:
            texts, below = await leader.singleton(MovedRecords).newest(
                record_filter, below=below, limit=_PAGE
            )
            for record in map(record_of, texts):
                if record.who.startswith(EXTERNAL_LOGIN_PREFIXES) and (
                    record.role or record.action in _LOGINS
                ):
                    known = found.get(record.who) or ExternalUser(tenant, "", (), 0.0)
                    is_everywhere = known.tenant == ALL or (record.tenant == CLUSTER and bool(record.role))
                    seen_at = max(known.seen_at, record.at / 1000)
                    found[record.who] = ExternalUser(
                        ALL if is_everywhere else tenant, known.role or record.role, (), seen_at
                    )
            await asyncio.sleep(0)
        is_complete &= below is None
    for login in leader.authorizer.logins.known():
        role, is_everywhere = role_in(login.roles, tenant)
        seen_at = max(login.issued_at, found.pop(login.subject, ExternalUser("", "", (), 0.0)).seen_at)
        if role and (with_cluster or not is_everywhere):
            found[login.subject] = ExternalUser(ALL if is_everywhere else tenant, role, login.groups, seen_at)
    return found, is_complete
