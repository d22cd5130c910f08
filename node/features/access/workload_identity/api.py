"""Workload identity routes: /.well-known for verifiers, and /v1/access/identity for the issuer and its keys."""

from __future__ import annotations

from typing import Any, Final

from msgspec import Struct

from node.api.openapi.schema import TEXT, TEXT_OR_NULL, TIME, TIME_OR_NULL, Json, object_of, query
from node.api.responses.problems import invalid_query
from node.api.responses.render import time_text
from node.api.responses.replies import AnyReply, Reply, as_json
from node.api.router import Route
from node.api.server import Call
from node.authorization.permissions import Permission
from node.authorization.step_evaluator import StepPrincipal
from node.features.access.workload_identity import documents
from node.features.access.workload_identity.background import WorkloadIdentityService
from node.features.access.workload_identity.queries import PublishedWorkloadKeys, RotateWorkloadKeysRequest
from node.features.access.workload_identity.rotation import ends_at
from node.features.access.workload_identity.spiffe_ids import common_name, spiffe_id
from node.features.access.workload_identity.state import WorkloadPublicKey

TAG: Final = "names"
TAG_ABOUT: Final = "Names of steps, and the keys that others verify them by"

_PROBLEMS: Final = (409, 503)


class RotateKeysBody(Struct, frozen=True, forbid_unknown_fields=True):
    """Key rotation options. `at_once` withdraws all keys, which invalidates every issued token and certificate."""

    at_once: bool = False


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
    "GET /v1/access/identity",
    "getIdentity",
    Permission.LOOK,
    {200: "Identity"},
    parameters=(
        query("workflow", TEXT, "The id of a registered workflow; without it one that is sent along."),
        query("step", TEXT, "The id of a step: the answer has its name."),
        query("documents", TEXT, "With any value: the answer has what stands below /.well-known."),
    ),
    problems=(400, 409, 422, 503),
)
async def get_identity(call: Call) -> AnyReply:
    """Get the issuer, trust domain and published keys for workload identity."""
    parameters = call.query()
    if "workflow" in parameters and "step" not in parameters:
        raise invalid_query("workflow", "goes with `step`: only steps have names")
    found = await _published(call)
    body = _identity_json(found)
    if "step" in parameters:
        who = StepPrincipal(call.caller.tenant, parameters.get("workflow", ""), parameters["step"])
        body |= {"name": spiffe_id(found.names.domain, who), "common_name": common_name(who)}
    if "documents" in parameters:
        body["documents"] = {
            documents.KEYS: as_json(documents.key_set(found.names)).decode(),
            documents.BUNDLE: as_json(documents.bundle(found.names, found.notice_s)).decode(),
            documents.AUTHORITIES: documents.authorities(found.names),
            documents.DISCOVERY: as_json(documents.discovery(found.names)).decode(),
        }
    return Reply(as_json(body))


@Route(
    "POST /v1/access/identity:rotate",
    "rotateIdentityKeys",
    Permission.CLUSTER_ADMIN,
    {200: "Identity"},
    body=RotateKeysBody,
    body_optional=True,
    problems=(400, 408, 409, 413, 415, 429, 503, 507),
)
async def rotate(call: Call) -> AnyReply:
    """Rotate the workload identity keys.

    A new key is published, and starts signing after its notice period. With `at_once`, all existing keys are withdrawn
    immediately.
    """
    fields = await call.read(RotateKeysBody)
    await call.node.call_leader(RotateWorkloadKeysRequest(fields.at_once))
    return Reply(as_json(_identity_json(await _published(call))))


async def _published(call: Call) -> PublishedWorkloadKeys:
    return await call.node.service(WorkloadIdentityService).published()


def _identity_json(found: PublishedWorkloadKeys) -> dict[str, Any]:
    issuer_state = found.names
    assert issuer_state.now is not None, "nothing is published without a key that signs"
    switch_at = issuer_state.now.since + found.key_life_s if found.key_life_s else None
    keys = []
    if issuer_state.next is not None:
        switch_at = issuer_state.next.since + found.notice_s
        keys.append(_key_json(issuer_state.next, "next", switch_at))
    keys.append(_key_json(issuer_state.now, "signs", switch_at))
    keys += [_key_json(key, "old", ends_at(key)) for key in reversed(issuer_state.before)]
    return {
        "issuer": issuer_state.issuer,
        "issuer_node": issuer_state.issuer_node or None,
        "trust_domain": issuer_state.domain,
        "keys": keys,
    }


def _key_json(key: WorkloadPublicKey, status: str, until: float | None) -> dict[str, Any]:
    return {
        "id": key.id,
        "status": status,
        "since": time_text(key.since),
        "until": until and time_text(until),
    }


_KEY: Final = object_of(
    {"id": TEXT, "status": {"enum": ["next", "signs", "old"]}, "since": TIME, "until": TIME_OR_NULL}
)
SCHEMAS: Final[dict[str, Json]] = {
    "Identity": object_of(
        {
            "issuer": TEXT,
            "issuer_node": {
                **TEXT_OR_NULL,
                "description": "Whose address the issuer is, unless it was chosen.",
            },
            "trust_domain": TEXT,
            "keys": {"type": "array", "items": _KEY},
            "name": TEXT,
            "common_name": TEXT,
            "documents": {"type": "object", "additionalProperties": TEXT},
        },
        optional=("name", "common_name", "documents"),
    )
}
