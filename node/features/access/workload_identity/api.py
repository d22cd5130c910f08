"""Workload identity routes: /.well-known for verifiers, and /v1/access/identity for the issuer and its keys."""

from __future__ import annotations

from typing import Annotated, Final, Literal

from msgspec import Struct

from node.api.call import Call
from node.api.responses.problems import invalid_query
from node.api.responses.replies import AnyReply, Reply, as_json
from node.api.router import Route
from node.authorization.permissions import Permission
from node.authorization.step_evaluator import StepPrincipal
from node.features.access.workload_identity import documents
from node.features.access.workload_identity.background import WorkloadIdentityService
from node.features.access.workload_identity.queries import PublishedWorkloadKeys, RotateWorkloadKeysRequest
from node.features.access.workload_identity.rotation import ends_at
from node.features.access.workload_identity.spiffe_ids import common_name, spiffe_id
from node.schema.json_fields import Doc, JsonName, NullIfEmpty, OmitIfNone, Timestamp

TAG: Final = "workload identity"
TAG_ABOUT: Final = "Workload identity for steps, and the public keys that verify it"

_PROBLEMS: Final = (409, 503)


class RotateKeysBody(Struct, frozen=True, forbid_unknown_fields=True):
    """Key rotation options. `at_once` withdraws all keys, which invalidates every issued token and certificate."""

    at_once: bool = False


class PublishedKey(Struct, frozen=True):
    """A published key, and its place in the rotation."""

    id: str
    status: Literal["next", "signs", "old"]
    since: Timestamp
    until: Timestamp | None


class Identity(Struct):
    """The issuer and its keys. The optional fields are set on request."""

    issuer: str
    issuer_node: Annotated[
        NullIfEmpty[str],
        Doc("The node whose URL is used as the issuer. Null if the issuer was configured explicitly."),
    ]
    trust_domain: str
    keys: list[PublishedKey]
    name: OmitIfNone[str] = None
    common_name: OmitIfNone[str] = None
    documents: OmitIfNone[dict[str, str]] = None


@Route(f"GET {documents.DISCOVERY}", "getOpenIdConfiguration", Permission.OPEN, {200: ""}, problems=_PROBLEMS)
async def get_discovery(call: Call) -> AnyReply:
    """Get the OpenID Connect discovery document for workload identity tokens."""
    return Reply(as_json(documents.discovery((await _published(call)).names)))


@Route(f"GET {documents.KEYS}", "getTokenKeys", Permission.OPEN, {200: ""}, problems=_PROBLEMS)
async def get_keys(call: Call) -> AnyReply:
    """Get the public keys of workload identity tokens, as a JWK set."""
    return Reply(as_json(documents.key_set((await _published(call)).names)))


@Route(f"GET {documents.BUNDLE}", "getSpiffeBundle", Permission.OPEN, {200: ""}, problems=_PROBLEMS)
async def get_bundle(call: Call) -> AnyReply:
    """Get the SPIFFE bundle, with the token keys and certificate authorities for workload identity."""
    found = await _published(call)
    return Reply(as_json(documents.bundle(found.names, found.notice_s)))


@Route(
    f"GET {documents.AUTHORITIES}",
    "getStepsCa",
    Permission.OPEN,
    {200: ""},
    problems=_PROBLEMS,
    content="application/x-pem-file",
)
async def get_authorities(call: Call) -> AnyReply:
    """Get the CA certificates that TLS servers need to trust workload identity certificates."""
    text = documents.authorities((await _published(call)).names)
    return Reply(text.encode(), content_type="application/x-pem-file")


@Route(
    "GET /v1/access/identity", "getIdentity", Permission.VIEW, scope="cluster", problems=(400, 409, 422, 503)
)
async def get_identity(
    call: Call,
    *,
    workflow: Annotated[
        str | None, Doc("The ID of a registered workflow. Omit it for an inline workflow.")
    ] = None,
    step: Annotated[
        str | None, Doc("A step ID. If it is set, the response includes the step's workload identity.")
    ] = None,
    with_documents: Annotated[
        str | None,
        JsonName("documents"),
        Doc("If it is set to any value, the response includes the documents under /.well-known."),
    ] = None,
) -> Identity:
    """Get the issuer, trust domain and published keys for workload identity."""
    if workflow is not None and step is None:
        raise invalid_query("workflow", "requires `step`, because only steps have a workload identity")
    found = await _published(call)
    identity = _identity(found)
    if step is not None:
        who = StepPrincipal(call.caller.tenant, workflow or "", step)
        identity.name, identity.common_name = spiffe_id(found.names.domain, who), common_name(who)
    if with_documents is not None:
        identity.documents = {
            documents.KEYS: as_json(documents.key_set(found.names)).decode(),
            documents.BUNDLE: as_json(documents.bundle(found.names, found.notice_s)).decode(),
            documents.AUTHORITIES: documents.authorities(found.names),
            documents.DISCOVERY: as_json(documents.discovery(found.names)).decode(),
        }
    return identity


@Route(
    "POST /v1/access/identity:rotate",
    "rotateIdentityKeys",
    Permission.CLUSTER_ADMIN,
    body_optional=True,
    problems=(400, 408, 409, 413, 415, 429, 503, 507),
)
async def rotate(call: Call, body: RotateKeysBody) -> Identity:
    """Rotate the workload identity keys.

    A new key is published, and starts signing after its notice period. With `at_once`, all existing keys are withdrawn
    immediately.
    """
    await call.node.call_leader(RotateWorkloadKeysRequest(body.at_once))
    return _identity(await _published(call))


async def _published(call: Call) -> PublishedWorkloadKeys:
    return await call.node.service(WorkloadIdentityService).published()


def _identity(found: PublishedWorkloadKeys) -> Identity:
    issuer_state = found.names
    assert issuer_state.now is not None, "nothing is published without a key that signs"
    switch_at = issuer_state.now.since + found.key_life_s if found.key_life_s else None
    keys = []
    if issuer_state.next is not None:
        switch_at = issuer_state.next.since + found.notice_s
        keys.append(PublishedKey(issuer_state.next.id, "next", issuer_state.next.since, switch_at))
    keys.append(PublishedKey(issuer_state.now.id, "signs", issuer_state.now.since, switch_at))
    keys += [PublishedKey(key.id, "old", key.since, ends_at(key)) for key in reversed(issuer_state.before)]
    return Identity(issuer_state.issuer, issuer_state.issuer_node, issuer_state.domain, keys)
