"""Routes for `/v1/access/keys`: the SSH keys that may sign a tenant's workflows."""

from __future__ import annotations

import re
from contextlib import suppress
from typing import Annotated, Final

from msgspec import Meta, Struct

from node.api.call import Call
from node.api.openapi.schema import UPDATE_PROBLEMS
from node.api.responses.problems import invalid_query, invalid_value
from node.api.route_spec import CHECKED_ON_LOOKUP
from node.api.router import Route
from node.authorization.evaluator import TENANT
from node.authorization.permissions import Permission
from node.errors import AgreementNeeded
from node.features.workflows.registry.queries import (
    AddSigningKeyMutation,
    ListSigningKeys,
    RemoveSigningKeyMutation,
    SigningKeyView,
)
from node.identity.sshsig import SshFormatError, fingerprint, read_key
from node.schema.json_fields import Doc, Envelope, JsonName

_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9._@+-]{0,99}")
_FINGERPRINT: Final = re.compile(r"SHA256:[A-Za-z0-9+/]{43}")


class KeyBody(Struct, frozen=True, forbid_unknown_fields=True):
    """A signing key to add. `key` is an SSH public key, in the format of a `.pub` file."""

    key: Annotated[str, Meta(max_length=16_384)]


@Route(
    "GET /v1/access/keys",
    "listSigningKeys",
    Permission.ACCESS,
    tag="access control",
    problems=(400, 503),
    is_dry_run=True,
)
async def list_keys(call: Call) -> Annotated[list[SigningKeyView], Envelope("SigningKeys", "keys")]:
    """List the keys that may sign the tenant's workflows."""
    call.query()
    return await call.call_leader(ListSigningKeys(call.caller.tenant))


@Route(
    "POST /v1/access/keys/{name}",
    "addSigningKey",
    Permission.ACCESS,
    tag="access control",
    body=KeyBody,
    problems=UPDATE_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
    row="signers name",
)
async def add_key(call: Call) -> SigningKeyView:
    """Add a signing key. Policies see its name in `context.signers` for the workflows that it signs."""
    # Validate before approval: a change request is stored and shown, so it must not contain a private key.
    with suppress(AgreementNeeded):
        await call.check(Permission.ACCESS, TENANT)
    name, fields = _name(call), await call.read(KeyBody)
    try:
        key, comment = read_key(fields.key)
    except SshFormatError as error:
        raise invalid_value("key", str(error)) from None
    return await call.call_leader(
        AddSigningKeyMutation(call.caller.tenant, name, fingerprint(key.blob), key.type, comment)
    )


@Route(
    "DELETE /v1/access/keys/{name}",
    "removeSigningKey",
    Permission.ACCESS,
    tag="access control",
    problems=UPDATE_PROBLEMS,
    row="signers name",
)
async def remove_key(
    call: Call,
    *,
    chosen: Annotated[
        str | None,
        JsonName("fingerprint"),
        Doc(
            "Remove only the key with this fingerprint (`SHA256:…`). By default, all of the signer's keys "
            "are removed."
        ),
    ] = None,
) -> None:
    """Remove a signing key. Versions that are already registered are not affected."""
    if chosen is not None and not _FINGERPRINT.fullmatch(chosen):
        raise invalid_query("fingerprint", "must be SHA256: followed by 43 characters, with + written as %2B")
    await call.call_leader(RemoveSigningKeyMutation(call.caller.tenant, _name(call), chosen or ""))


def _name(call: Call) -> str:
    name = call.parameters["name"]
    if not _NAME.fullmatch(name):
        raise invalid_value(
            "name", "must have up to 100 letters, digits and `._@+-`, and start with a letter or digit"
        )
    return name
