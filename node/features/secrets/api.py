"""Routes for /v1/secrets and /v1/encryption: secrets and their encryption keys. No value is ever returned."""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import Meta, Struct

from node.api.call import Call
from node.api.requests.bodies import ShortText
from node.api.requests.query_parameters import BooleanFlag
from node.api.router import Route
from node.authorization.permissions import Permission
from node.cluster.payloads.value_crypto import callers_tenant
from node.cluster.vault_manager import SECRET_BYTES_MAX, EncryptionOverview, SecretView, check_secret_name
from node.features.secrets.locations import parse_secret_location, place_chars_max
from node.features.secrets.partitions import with_other_partitions
from node.features.secrets.queries import LinkSecretMutation, UnlinkSecretMutation
from node.schema.json_fields import Count, Doc, Envelope, Flattened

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


_Force = Annotated[BooleanFlag, Doc("Revoke the secret at once, even if it is in use.")]
Secrets = Annotated[list[SecretView], Envelope("Secrets", "secrets")]


class Encryption(Struct, frozen=True):
    """The encryption keys, and the number of rows that this request has re-encrypted."""

    overview: Flattened[EncryptionOverview]
    rewrapped: Count = 0


@Route("GET /v1/secrets", "listSecrets", Permission.WORKFLOWS, problems=(503,))
async def list_secrets(call: Call) -> Secrets:
    """List the names of the tenant's secrets, and the locations of linked ones. Values are never returned."""
    return await call.node.vault.list_secrets(callers_tenant())


@Route(
    "PUT /v1/secrets/{name}",
    "putSecret",
    Permission.WRITE,
    problems=(400, 408, 413, 415, 422, 429, 503, 507),
    resource="Secret name",
    is_secret=True,
    row="secrets name",
    has_secret_body=True,
)
async def put(call: Call, body: SecretBody) -> Secrets:
    """Create or replace a secret. Steps read it as `secrets.NAME`."""
    await call.node.vault.set_secret(callers_tenant(), call.parameters["name"], body.value)
    return await call.node.vault.list_secrets(callers_tenant())


@Route(
    "DELETE /v1/secrets/{name}",
    "deleteSecret",
    Permission.WRITE,
    problems=(400, 404, 409, 503),
    resource="Secret name",
    row="secrets name",
)
async def delete(call: Call, *, force: _Force = False) -> Secrets:
    """Delete a stored or linked secret that is not in use."""
    await call.node.vault.delete_secret(callers_tenant(), call.parameters["name"], force=force)
    return await call.node.vault.list_secrets(callers_tenant())


@Route(
    "PUT /v1/secrets/{name}/link",
    "linkSecret",
    Permission.WRITE,
    problems=(400, 408, 409, 413, 415, 422, 429, 503, 507),
    resource="Secret name",
    row="secrets name",
)
async def link(call: Call, body: LinkBody) -> Secrets:
    """Link a secret to an external store, replacing any secret of that name. Nodes fetch it when a step reads it."""
    name, place = call.parameters["name"], parse_secret_location(body.place)
    check_secret_name(name)
    await call.call_leader(LinkSecretMutation(callers_tenant(), name, str(place)))
    return await call.node.vault.list_secrets(callers_tenant())


@Route(
    "DELETE /v1/secrets/{name}/link",
    "unlinkSecret",
    Permission.WRITE,
    problems=(400, 404, 409, 503),
    resource="Secret name",
    row="secrets name",
)
async def unlink(call: Call, *, force: _Force = False) -> Secrets:
    """Remove the link to an external secret. The external store is not changed."""
    await call.call_leader(UnlinkSecretMutation(callers_tenant(), call.parameters["name"], force))
    return await call.node.vault.list_secrets(callers_tenant())


@Route(
    "GET /v1/encryption",
    "getEncryption",
    Permission.CLUSTER_ADMIN,
    tag="cluster",
    problems=(503,),
    is_dry_run=True,
)
async def encryption(call: Call) -> Encryption:
    """List the master keys for encryption at rest by id, and how much is encrypted under each."""
    return await _encryption(call)


@Route("POST /v1/encryption/rewrap", "rewrapKeys", Permission.CLUSTER_ADMIN, tag="cluster", problems=(503,))
async def rewrap(call: Call) -> Encryption:
    """Re-encrypt data keys and secrets under the current master key. If interrupted, call it again to continue."""
    rewrapped = await call.node.vault.rewrap()
    await call.server.routing.update_shared_data()
    overview, elsewhere = await with_other_partitions(call, await call.node.vault.overview(), rewraps=True)
    return Encryption(overview, rewrapped + elsewhere)


async def _encryption(call: Call) -> Encryption:
    return Encryption((await with_other_partitions(call, await call.node.vault.overview()))[0])


@Route(
    "POST /v1/encryption/data-keys",
    "newDataKey",
    Permission.CLUSTER_ADMIN,
    tag="cluster",
    body_optional=True,
    problems=(400, 408, 413, 415, 429, 503),
)
async def new_data_key(call: Call, body: RotateBody) -> Encryption:
    """Create a new data key for a tenant. It encrypts all values from now on."""
    tenant = body.tenant or callers_tenant()
    await (await call.for_tenant(tenant)).node.vault.new_data_key(tenant)
    return await _encryption(call)


@Route(
    "POST /v1/encryption/link-key", "newLinkKey", Permission.CLUSTER_ADMIN, tag="cluster", problems=(409, 503)
)
async def new_link_key(call: Call) -> Encryption:
    """Rotate the key for signed links. All existing signed links stop working."""
    await call.node.vault.new_link_key()
    return await _encryption(call)
