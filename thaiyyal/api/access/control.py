"""`client.access`: API tokens, quotas, policies, signing keys, temporary grants and workload identity."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from types import EllipsisType
from typing import Any, Final, Literal, cast
from urllib.parse import quote

from thaiyyal._transport.connection import ClusterConnection
from thaiyyal._transport.consent import consent
from thaiyyal._transport.decoding import decode, decode_all
from thaiyyal._transport.paging import all_items
from thaiyyal.api.access.signing import SigningKey, public_key_text

Role = Literal["guest", "viewer", "operator", "author", "admin"]
_DOCUMENTS_PATH: Final = "/v1/access/documents"


@dataclass(frozen=True, slots=True)
class ApiToken:
    """An API token. The secret `text` is set only in the response that creates the token."""

    id: str
    name: str
    tenant: str
    role: Role
    created_at: str
    created_by: str
    expires_at: str
    used_at: str | None = None
    requests_per_s_max: float = 0.0
    text: str | None = field(default=None, repr=False)
    documents_only: bool = False
    suspended: bool = False
    deploys: bool = False
    notes: Sequence[str] = ()


@dataclass(frozen=True, slots=True)
class TrustedDocument:
    """A trusted GraphQL document that is stored in the cluster.

    `id` is `sha256:` followed by the hash of the UTF-8 text. Only `get_document` sets `text`.
    """

    id: str
    name: str
    bytes: int
    created_at: str
    created_by: str
    text: str | None = field(default=None, repr=False)


class AccessCalls:
    """The methods of `client.access`. Each can raise `ApiError` or `Unreachable`."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

    async def whoami(self) -> Mapping[str, Any]:
        """Return the caller's `subject`, `method`, `tenant`, `everywhere`, `role` and `permissions`."""
        return cast(Mapping[str, Any], await self._connection.call("GET", "/v1/whoami"))

    async def create_token(
        self,
        name: str,
        *,
        role: Role = "viewer",
        tenant: str | None = None,
        ttl_s: float = 90 * 86400.0,
        requests_per_s_max: float = 0.0,
        documents_only: bool = False,
        deploys: bool = False,
    ) -> ApiToken:
        """Create an API token. Its `text` cannot be retrieved again.

        `tenant` defaults to the caller's tenant, and `*` means all tenants. A token with `documents_only` can only run
        trusted GraphQL documents. One with `deploys` can deploy its tenant's code: read its `notes`.
        """
        body = {"name": name, "role": role, "ttl_s": ttl_s, "requests_per_s_max": requests_per_s_max}
        if tenant is not None:
            body["tenant"] = tenant
        if documents_only:
            body["documents_only"] = True
        if deploys:
            body["deploys"] = True
        return decode(
            ApiToken, await self._connection.call("POST", "/v1/access/tokens", body=body, repeatable=False)
        )

    async def recover(self) -> ApiToken:
        """Create an admin token that is exempt from policies for an hour.

        Only the user that runs the node may call this.
        """
        return decode(
            ApiToken, await self._connection.call("POST", "/v1/access/tokens:recover", repeatable=False)
        )

    async def tokens(self) -> tuple[ApiToken, ...]:
        """List the tokens of the caller's tenant, or all tokens if the caller's role covers all tenants."""
        response = await self._connection.call("GET", "/v1/access/tokens")
        return decode_all(ApiToken, response["tokens"])

    async def revoke_token(self, token_id: str) -> None:
        """Revoke a token, so that it is no longer accepted."""
        await self._connection.call(
            "DELETE", f"/v1/access/tokens/{quote(token_id, safe='')}", repeatable=False
        )

    async def confirm_token(self, token_id: str) -> None:
        """Reactivate a token that a restore or recovery suspended."""
        await self._connection.call("POST", f"/v1/access/tokens/{quote(token_id, safe='')}/confirm")

    async def put_document(self, text: str, *, name: str = "", dry_run: bool = False) -> TrustedDocument:
        """Store a trusted GraphQL document under the hash of its exact text.

        With `dry_run`, only validate it. An invalid document fails with `document_invalid`, which lists the `problems`.
        """
        body = {"text": text, "name": name, "dry_run": dry_run}
        return decode(TrustedDocument, await self._connection.call("POST", _DOCUMENTS_PATH, body=body))

    async def documents(self) -> tuple[TrustedDocument, ...]:
        """List the trusted documents of the caller's tenant, without their texts."""
        items = await all_items(self._connection, _DOCUMENTS_PATH, {"limit": "500"})
        return decode_all(TrustedDocument, items)

    async def get_document(self, document_id: str) -> TrustedDocument:
        """Return a trusted document with its text, or fail with `not_found`."""
        return decode(TrustedDocument, await self._connection.call("GET", _document_path(document_id)))

    async def delete_document(self, document_id: str) -> None:
        """Delete a trusted document. It can no longer be run by id, or with a `documents_only` token."""
        await self._connection.call("DELETE", _document_path(document_id), repeatable=False)

    async def quotas(self) -> tuple[Mapping[str, Any], ...]:
        """List the quotas of the tenants that have their own limits."""
        return tuple((await self._connection.call("GET", "/v1/access/quotas"))["quotas"])

    async def set_quota(
        self,
        tenant: str,
        *,
        executions_live_max: int | EllipsisType | None = ...,
        tasks_queued_max: int | EllipsisType | None = ...,
        state_bytes_max: int | EllipsisType | None = ...,
        payload_bytes_max: int | EllipsisType | None = ...,
        millicpu_max: int | EllipsisType | None = ...,
        memory_bytes_max: int | EllipsisType | None = ...,
        share: float | EllipsisType | None = ...,
    ) -> Mapping[str, Any]:
        """Set a tenant's quota. A limit of None means the default for all tenants.

        `millicpu_max`, `memory_bytes_max` and `share` change only if you pass them. The first four limits are set
        together, and an omitted one is reset to None. They stay unchanged if you pass only some of the last three.
        """
        limits = {
            "executions_live_max": executions_live_max,
            "tasks_queued_max": tasks_queued_max,
            "state_bytes_max": state_bytes_max,
            "payload_bytes_max": payload_bytes_max,
            "millicpu_max": millicpu_max,
            "memory_bytes_max": memory_bytes_max,
            "share": share,
        }
        body = {name: limit for name, limit in limits.items() if limit is not ...}
        path = f"/v1/access/quotas/{quote(tenant, safe='')}"
        return cast(Mapping[str, Any], await self._connection.call("PUT", path, body=body))

    async def rules(self, *, all_tenants: bool = False, built_in: bool = False) -> Mapping[str, Any]:
        """Return the tenant's access policy as `{"text", "revision", "rules", …}`.

        `all_tenants` selects the policy for all tenants. `built_in` selects the built-in permissions of the roles.
        """
        query = {"built_in": "1"} if built_in else None
        path = _rules_path(all_tenants and not built_in)
        return cast(Mapping[str, Any], await self._connection.call("GET", path, query=query))

    async def put_rules(
        self,
        text: str,
        *,
        all_tenants: bool = False,
        if_revision: int | None = None,
        remove_all: bool = False,
    ) -> Mapping[str, Any]:
        """Replace the access policy.

        Removing all rules, the last `connect` rule, or a rule that blocks a user needs `remove_all`.
        With `if_revision`, the policy is replaced only if that is its current revision.
        """
        body = {"text": text, "if_revision": if_revision, **consent(remove_all=remove_all)}
        response = await self._connection.call(
            "PUT", _rules_path(all_tenants), body=_without_none(body), repeatable=False
        )
        return cast(Mapping[str, Any], response)

    async def plan_rules(self, text: str, *, days: float = 30.0) -> Mapping[str, Any]:
        """Report the past calls that this policy would have decided differently.

        The result is `{"since", "calls", "changes", …}`.
        """
        body = {"text": text, "days": days}
        return cast(
            Mapping[str, Any], await self._connection.call("POST", "/v1/access/rules:plan", body=body)
        )

    async def egress_log(
        self,
        workflow: str | None = None,
        *,
        since_s: float = 30 * 86400.0,
        by_step: bool = False,
        refused: bool = False,
    ) -> Mapping[str, Any]:
        """Return the egress log, which lists the resources that steps have used or were denied.

        The result is `{"uses": […], "text", …}`, where `text` has the same entries as policy rules. With `by_step`, the
        rules for connections name steps instead of workflows. With `refused`, only denials are returned.
        """
        query = {"since_s": f"{since_s:.3f}", "by_step": f"{by_step:d}", "refused": f"{refused:d}"}
        query |= {} if workflow is None else {"workflow": workflow}
        return cast(Mapping[str, Any], await self._connection.call("GET", "/v1/access/reach", query=query))

    async def plan_egress(self, text: str, *, days: float = 30.0) -> Mapping[str, Any]:
        """Report the recorded accesses of steps that this policy would block.

        The result is `{"changes", "behind_walls", …}`.
        """
        body = {"text": text, "days": days}
        return cast(
            Mapping[str, Any], await self._connection.call("POST", "/v1/access/reach:plan", body=body)
        )

    async def why(
        self,
        permission: str,
        *,
        workflow: str | None = None,
        queue: str | None = None,
        secret: str | None = None,
        connection: str | None = None,
        data_class: str | None = None,
        who: str | None = None,
        role: Role | None = None,
        groups: Sequence[str] = (),
        signers: Sequence[str] = (),
        intervention: bool = False,
    ) -> Mapping[str, Any]:
        """Explain whether the caller, or `who`, has a permission.

        The result is `{"answer", "rules", "role", "grants", …}`, where `answer` is `yes`, `no` or `held` (needs
        approval). With `intervention`, the rules are evaluated for a manual intervention, such as a skip or an edited
        input.
        """
        query = {
            "permission": permission,
            "workflow": workflow,
            "queue": queue,
            "secret": secret,
            "connection": connection,
            "who": who,
        }
        query |= {"class": data_class, "intervention": "1" if intervention else None}
        query |= {"role": role, "groups": ",".join(groups) or None, "signers": ",".join(signers) or None}
        return cast(
            Mapping[str, Any],
            await self._connection.call("GET", "/v1/access/why", query=_without_none(query)),
        )

    async def why_step(self, step: str, action: str, resource: str) -> Mapping[str, Any]:
        """Explain whether a step, given as `WORKFLOW/STEP_ID`, may perform `action` on `resource`.

        The actions are `connect` (to `HOST:PORT`), `secret` (read a secret), `identity` (present it to an audience) and
        `write` (to a folder). The result is `{"answer": "yes" or "no", "rules", "notes", …}`.
        """
        query = {"permission": action, "step": step, "thing": resource}
        return cast(Mapping[str, Any], await self._connection.call("GET", "/v1/access/why", query=query))

    async def add_key(self, name: str, key: str | bytes) -> SigningKey:
        """Register a public key whose signatures count as those of the signer `name`.

        `key` is the content of a `.pub` file. Anything else raises `ValueError` and is not sent.
        """
        path, body = f"/v1/access/keys/{quote(name, safe='')}", {"key": public_key_text(key)}
        return decode(SigningKey, await self._connection.call("POST", path, body=body))

    async def keys(self) -> tuple[SigningKey, ...]:
        """List the workflow signing keys of the caller's tenant."""
        response = await self._connection.call("GET", "/v1/access/keys")
        return decode_all(SigningKey, response["keys"])

    async def remove_key(self, name: str, *, fingerprint: str | None = None) -> None:
        """Remove all keys of `name`, or the one with `fingerprint`. Versions that they signed remain."""
        path, query = f"/v1/access/keys/{quote(name, safe='')}", _without_none({"fingerprint": fingerprint})
        await self._connection.call("DELETE", path, query=query, repeatable=False)

    async def grants(self) -> tuple[Mapping[str, Any], ...]:
        """List the temporary grants of the caller's tenant."""
        return tuple((await self._connection.call("GET", "/v1/access/grants"))["grants"])

    async def grant(
        self,
        role: Role,
        *,
        reason: str,
        for_s: float = 8 * 3600.0,
        who: str | None = None,
        workflows: Sequence[str] = (),
    ) -> Mapping[str, Any]:
        """Grant a role temporarily to `who`, which defaults to the caller.

        If the caller may not grant the role, this requests it instead.
        """
        body = {"role": role, "reason": reason, "for_s": for_s, "who": who, "workflows": list(workflows)}
        response = await self._connection.call(
            "POST", "/v1/access/grants", body=_without_none(body), repeatable=False
        )
        return cast(Mapping[str, Any], response)

    async def revoke_grant(self, grant_id: str) -> None:
        """Revoke a temporary grant before it expires."""
        path = f"/v1/access/grants/{quote(grant_id, safe='')}"
        await self._connection.call("DELETE", path, repeatable=False)

    async def confirm_grant(self, grant_id: str) -> None:
        """Reactivate a temporary grant that a restore or recovery suspended."""
        await self._connection.call("POST", f"/v1/access/grants/{quote(grant_id, safe='')}/confirm")

    async def identity(
        self, *, workflow: str | None = None, step: str | None = None, documents: bool = False
    ) -> Mapping[str, Any]:
        """Return the workload identity configuration as `{"issuer", "trust_domain", "keys", …}`.

        With `step`, the result includes that step's identity as `name`. With `documents`, it includes the published
        documents, keyed by their paths below the issuer URL.
        """
        query = {"workflow": workflow, "step": step, "documents": "1" if documents else None}
        return cast(
            Mapping[str, Any],
            await self._connection.call("GET", "/v1/access/identity", query=_without_none(query)),
        )

    async def rotate_identity(self, *, immediately: bool = False) -> Mapping[str, Any]:
        """Publish a new signing key for workload identity.

        With `immediately`, the new key signs immediately and all other keys are withdrawn.
        """
        path, body = "/v1/access/identity:rotate", {"at_once": immediately}
        return cast(Mapping[str, Any], await self._connection.call("POST", path, body=body, repeatable=False))


def _document_path(document_id: str) -> str:
    return f"{_DOCUMENTS_PATH}/{quote(document_id, safe='')}"


def _rules_path(everywhere: bool) -> str:
    return "/v1/cluster/rules" if everywhere else "/v1/access/rules"


def _without_none(fields: Mapping[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in fields.items() if value is not None}
