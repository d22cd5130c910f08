"""The responses for the caller's identity, API tokens and quotas."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Literal

from msgspec import Struct

from node.authorization.permissions import ROLES, Permission
from node.json_fields import Count, Doc, Envelope, NullIfEmpty, Schema, Timestamp, schema_name

RoleName = Annotated[str, Schema(enum=list(ROLES))]


class WhoAmI(Struct, frozen=True):
    """The caller's identity and permissions."""

    subject: str
    person: Annotated[str, Doc("The same after a new login; drafts go by it.")]
    method: Literal["none", "local", "token", "jwt", "certificate", "recovery"]
    tenant: str
    everywhere: Annotated[bool, Doc("The role holds for every tenant.")]
    role: RoleName
    permissions: Sequence[Permission]


@schema_name("ApiToken")
class TokenResponse(Struct, frozen=True):
    """The public fields of an API token."""

    id: str
    name: str
    tenant: Annotated[str, Doc("`*`: all of them.")]
    role: RoleName
    created_at: Timestamp
    created_by: str
    expires_at: Timestamp
    used_at: Annotated[NullIfEmpty[Timestamp], Doc("To the minute; null: never.")]
    requests_per_s_max: Annotated[float, Doc("On each node; 0: no limit of its own.")]
    documents_only: Annotated[bool, Doc("It runs trusted documents, and nothing else.")]
    suspended: Annotated[bool, Doc("The token is rejected until an admin confirms it.")]


class NewApiToken(TokenResponse, frozen=True):
    """A new API token with its secret."""

    text: Annotated[str, Doc("The token; shown only here.")]


@schema_name("Quota")
class QuotaResponse(Struct, frozen=True):
    """The quota of a tenant."""

    tenant: str
    executions_live_max: Count | None
    tasks_queued_max: Count | None
    state_bytes_max: Count | None
    payload_bytes_max: Count | None
    millicpu_max: Annotated[
        Count | None,
        Doc(
            "Thousandths of processors that its running steps have at once: what those with "
            "`resources` reserve, and one processor for each computing step without."
        ),
    ]
    memory_bytes_max: Annotated[Count | None, Doc("That its running steps reserve at once.")]
    share: Annotated[float | None, Doc("Its weight among tenants that wait; null: 1.")]


ApiTokens = Annotated[list[TokenResponse], Envelope("ApiTokens", "tokens")]
Quotas = Annotated[list[QuotaResponse], Envelope("Quotas", "quotas")]
