"""`client.access`: API tokens, quotas, policies, signing keys, temporary grants and workload identity."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from types import EllipsisType
from typing import Any, Literal, cast
from urllib.parse import quote

from thaiyyal._generated.access_control import AccessRequests
from thaiyyal._generated.access_control import ApiToken as ApiToken
from thaiyyal._generated.access_control import TrustedDocument as TrustedDocument
from thaiyyal._transport.connection import ClusterConnection
from thaiyyal._transport.consent import consent
from thaiyyal._transport.decoding import decode
from thaiyyal.api.access.signing import SigningKey, public_key_text

Role = Literal["guest", "viewer", "operator", "author", "admin"]


class AccessCalls(AccessRequests):
    """The methods of `client.access`. Each can raise `ApiError` or `Unreachable`."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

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

    async def add_key(self, name: str, key: str | bytes) -> SigningKey:
        """Register a public key whose signatures count as those of the signer `name`.

        `key` is the content of a `.pub` file. Anything else raises `ValueError` and is not sent.
        """
        path, body = f"/v1/access/keys/{quote(name, safe='')}", {"key": public_key_text(key)}
        return decode(SigningKey, await self._connection.call("POST", path, body=body))


def _rules_path(everywhere: bool) -> str:
    return "/v1/cluster/rules" if everywhere else "/v1/access/rules"


def _without_none(fields: Mapping[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in fields.items() if value is not None}
