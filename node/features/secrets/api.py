"""Routes for /v1/secrets and /v1/encryption: secrets and their encryption keys. No value is ever returned."""

from __future__ import annotations

from typing import Annotated, Any, Final

from msgspec import Meta, Struct

from node.api.openapi.schema import COUNT, TEXT, TEXT_OR_NULL, TIME, Json, object_of
from node.api.requests.bodies import ShortText
from node.api.responses.render import time_text
from node.api.responses.replies import AnyReply, Reply, as_json
from node.api.router import Route
from node.api.server import Call
from node.authorization.permissions import Permission
from node.cluster.payloads.value_crypto import callers_tenant
from node.cluster.vault_manager import SECRET_BYTES_MAX, SecretView, check_secret_name
from node.errors import Conflict
from node.feature_levels import LINKED_SECRETS_LEVEL, UNANNOUNCED_LEVEL
from node.features.secrets.locations import parse_secret_location, place_chars_max
from node.features.secrets.queries import LinkSecretMutation, UnlinkSecretMutation

TAG: Final = "workflows"


class SecretBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The value of a secret, for `PUT /v1/secrets/{name}`."""

    value: Annotated[str, Meta(max_length=SECRET_BYTES_MAX)]


class LinkBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The location of a secret, for `PUT /v1/secrets/{name}/link`: `STORE:PATH` or `STORE:PATH#FIELD`."""

    place: Annotated[str, Meta(max_length=place_chars_max)]


class RotateBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The tenant that gets a new data key, for `POST /v1/encryption/data-keys`. The default is the caller's."""

    tenant: ShortText | None = None


@Route("GET /v1/secrets", "listSecrets", Permission.WORKFLOWS, {200: "Secrets"}, problems=(503,))
async def list_secrets(call: Call) -> AnyReply:
    """List the names of the tenant's secrets, and the locations of linked ones. Values are never returned."""
    return await _secrets_reply(call)


@Route(
    "PUT /v1/secrets/{name}",
    "putSecret",
    Permission.WRITE,
    {200: "Secrets"},
    body=SecretBody,
    problems=(400, 408, 413, 415, 422, 429, 503, 507),
    resource="Secret name",
    is_secret=True,
    row="secrets name",
    has_secret_body=True,
)
async def put(call: Call) -> AnyReply:
    """Create or replace a secret. Steps read it as `secrets.NAME`."""
    fields = await call.read(SecretBody)
    await call.node.vault.set_secret(callers_tenant(), call.parameters["name"], fields.value)
    return await _secrets_reply(call)


@Route(
    "DELETE /v1/secrets/{name}",
    "deleteSecret",
    Permission.WRITE,
    {200: "Secrets"},
    problems=(404, 503),
    resource="Secret name",
    row="secrets name",
)
async def delete(call: Call) -> AnyReply:
    """Delete a stored or linked secret."""
    await call.node.vault.delete_secret(callers_tenant(), call.parameters["name"])
    return await _secrets_reply(call)


@Route(
    "PUT /v1/secrets/{name}/link",
    "linkSecret",
    Permission.WRITE,
    {200: "Secrets"},
    body=LinkBody,
    problems=(400, 408, 409, 413, 415, 422, 429, 503, 507),
    resource="Secret name",
    row="secrets name",
)
async def link(call: Call) -> AnyReply:
    """Link a secret to an external store, replacing any secret of that name. Nodes fetch it when a step reads it."""
    name, place = call.parameters["name"], parse_secret_location((await call.read(LinkBody)).place)
    check_secret_name(name)
    _check_level(call)
    await call.call_leader(LinkSecretMutation(callers_tenant(), name, str(place)))
    return await _secrets_reply(call)


@Route(
    "DELETE /v1/secrets/{name}/link",
    "unlinkSecret",
    Permission.WRITE,
    {200: "Secrets"},
    problems=(404, 409, 503),
    resource="Secret name",
    row="secrets name",
)
async def unlink(call: Call) -> AnyReply:
    """Remove the link to an external secret. The external store is not changed."""
    _check_level(call)
    await call.call_leader(UnlinkSecretMutation(callers_tenant(), call.parameters["name"]))
    return await _secrets_reply(call)


def _check_level(call: Call) -> None:
    """Raise Conflict if the cluster feature level is too low for linked secrets.

    The check is made here because a worker has no replica to consult, and an older leader could not decode the request.
    """
    if UNANNOUNCED_LEVEL < call.node.level() < LINKED_SECRETS_LEVEL:
        raise Conflict(
            f"links to stores need feature level {LINKED_SECRETS_LEVEL} of the cluster: upgrade all its members first "
            "(`thaiyyal-node members` shows their versions)"
        )


async def _secrets_reply(call: Call) -> Reply:
    secrets = await call.node.vault.list_secrets(callers_tenant())
    return Reply(as_json({"secrets": [_object_of(secret) for secret in secrets]}))


@Route(
    "GET /v1/encryption",
    "getEncryption",
    Permission.CLUSTER_ADMIN,
    {200: "Encryption"},
    tag="cluster",
    problems=(503,),
    is_dry_run=True,
)
async def encryption(call: Call) -> AnyReply:
    """List the master keys by id, and how much is encrypted under each."""
    return await _encryption_reply(call, 0)


@Route(
    "POST /v1/encryption/rewrap",
    "rewrapKeys",
    Permission.CLUSTER_ADMIN,
    {200: "Encryption"},
    tag="cluster",
    problems=(503,),
)
async def rewrap(call: Call) -> AnyReply:
    """Re-encrypt data keys and secrets under the current master key. If interrupted, call it again to continue."""
    return await _encryption_reply(call, await call.node.vault.rewrap())


@Route(
    "POST /v1/encryption/data-keys",
    "newDataKey",
    Permission.CLUSTER_ADMIN,
    {200: "Encryption"},
    tag="cluster",
    body=RotateBody,
    body_optional=True,
    problems=(400, 408, 413, 415, 429, 503),
)
async def new_data_key(call: Call) -> AnyReply:
    """Create a new data key for a tenant. It encrypts all values from now on."""
    fields = await call.read(RotateBody)
    await call.node.vault.new_data_key(fields.tenant or callers_tenant())
    return await _encryption_reply(call, 0)


@Route(
    "POST /v1/encryption/link-key",
    "newLinkKey",
    Permission.CLUSTER_ADMIN,
    {200: "Encryption"},
    tag="cluster",
    problems=(409, 503),
)
async def new_link_key(call: Call) -> AnyReply:
    """Rotate the key for signed links. All existing signed links stop working."""
    await call.node.vault.new_link_key()
    return await _encryption_reply(call, 0)


async def _encryption_reply(call: Call, rewrapped: int) -> Reply:
    found = await call.node.vault.overview()
    response: dict[str, Any] = {
        "encrypt_payloads": found.encrypts,
        "master_key": found.current or None,
        "master_keys": found.masters,
        "in_use": found.in_use,
        "tenants": found.tenants,
        "rewrapped": rewrapped,
    }
    return Reply(as_json(response))


def _object_of(secret: SecretView) -> dict[str, Any]:
    return {
        "name": secret.name,
        "created_at": time_text(secret.created_at),
        "changed_at": time_text(secret.changed_at),
        "place": secret.place,
    }


SCHEMAS: Final[dict[str, Json]] = {
    "Secrets": object_of(
        {
            "secrets": {
                "type": "array",
                "items": object_of(
                    {"name": TEXT, "created_at": TIME, "changed_at": TIME, "place": TEXT_OR_NULL}
                ),
            }
        }
    ),
    "Encryption": object_of(
        {
            "encrypt_payloads": {"type": "boolean"},
            "master_key": TEXT_OR_NULL,
            "master_keys": {"type": "array", "items": TEXT},
            "in_use": {"type": "object", "additionalProperties": COUNT},
            "tenants": {"type": "object", "additionalProperties": COUNT},
            "rewrapped": COUNT,
        }
    ),
}
