"""Routes for `/v1/access/keys`: the SSH keys that may sign a tenant's workflows."""

from __future__ import annotations

import re
from contextlib import suppress
from typing import Annotated, Any, Final

from msgspec import Meta, Struct

from node.api.openapi.schema import TEXT, TIME, UPDATE_PROBLEMS, Json, object_of, query, ref
from node.api.responses.problems import invalid_query, invalid_value
from node.api.responses.render import time_text
from node.api.responses.replies import AnyReply, Reply, as_json
from node.api.route_spec import CHECKED_ON_LOOKUP
from node.api.router import Route
from node.api.server import Call
from node.authorization.evaluator import TENANT
from node.authorization.permissions import Permission
from node.errors import AgreementNeeded, Conflict
from node.feature_levels import SIGNED_WORKFLOWS_LEVEL
from node.features.workflows.registry.queries import (
    AddSigningKeyMutation,
    ListSigningKeys,
    RemoveSigningKeyMutation,
    SigningKeyView,
)
from node.identity.sshsig import SshFormatError, fingerprint, read_key

_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9._@+-]{0,99}")
_FINGERPRINT: Final = re.compile(r"SHA256:[A-Za-z0-9+/]{43}")


class KeyBody(Struct, frozen=True, forbid_unknown_fields=True):
    """A signing key to add. `key` is an SSH public key, in the format of a `.pub` file."""

    key: Annotated[str, Meta(max_length=16_384)]


def check_level(call: Call) -> None:
    """Raise `Conflict` if the feature level is too low, because an older leader does not know these requests."""
    if call.node.level() < SIGNED_WORKFLOWS_LEVEL:
        raise Conflict(
            f"signed workflows need feature level {SIGNED_WORKFLOWS_LEVEL} of the cluster: "
            "upgrade the nodes that `status` names first"
        )


@Route(
    "GET /v1/access/keys",
    "listSigningKeys",
    Permission.ACCESS,
    {200: "SigningKeys"},
    tag="access",
    problems=(400, 503),
    is_dry_run=True,
)
async def list_keys(call: Call) -> AnyReply:
    """List the keys that may sign the tenant's workflows."""
    call.query()
    found = (
        await call.call_leader(ListSigningKeys(call.caller.tenant))
        if call.node.level() >= SIGNED_WORKFLOWS_LEVEL
        else []
    )
    return Reply(as_json({"keys": [_object(view) for view in found]}))


@Route(
    "POST /v1/access/keys/{name}",
    "addSigningKey",
    Permission.ACCESS,
    {200: "SigningKey"},
    tag="access",
    body=KeyBody,
    problems=UPDATE_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
    row="signers name",
)
async def add_key(call: Call) -> AnyReply:
    """Add a signing key. Policies see its name in `context.signers` for the workflows that it signs."""
    # Validate before approval: a change request is stored and shown, so it must not contain a private key.
    with suppress(AgreementNeeded):
        await call.check(Permission.ACCESS, TENANT)
    name, fields = _name(call), await call.read(KeyBody)
    try:
        key, comment = read_key(fields.key)
    except SshFormatError as error:
        raise invalid_value("key", str(error)) from None
    check_level(call)
    view = await call.call_leader(
        AddSigningKeyMutation(call.caller.tenant, name, fingerprint(key.blob), key.type, comment)
    )
    return Reply(as_json(_object(view)))


@Route(
    "DELETE /v1/access/keys/{name}",
    "removeSigningKey",
    Permission.ACCESS,
    {204: None},
    tag="access",
    parameters=(query("fingerprint", TEXT, "Only this key, `SHA256:…`; without it all of this name."),),
    problems=UPDATE_PROBLEMS,
    row="signers name",
)
async def remove_key(call: Call) -> AnyReply:
    """Remove a signing key. Versions that are already registered are not affected."""
    chosen = call.query().get("fingerprint")
    if chosen is not None and not _FINGERPRINT.fullmatch(chosen):
        raise invalid_query("fingerprint", "must be SHA256: and 43 characters, with + written as %2B")
    check_level(call)
    await call.call_leader(RemoveSigningKeyMutation(call.caller.tenant, _name(call), chosen or ""))
    return Reply(b"", status=204, content_type="")


def _name(call: Call) -> str:
    name = call.parameters["name"]
    if not _NAME.fullmatch(name):
        raise invalid_value(
            "name", "has up to 100 letters, digits and `._@+-`, and begins with a letter or digit"
        )
    return name


def _object(view: SigningKeyView) -> dict[str, Any]:
    key = view.key
    return {
        "name": view.name,
        "fingerprint": key.fingerprint,
        "type": key.key_type,
        "comment": key.comment,
        "added_at": time_text(key.added_at),
        "added_by": key.added_by,
    }


KEY_SCHEMAS: Final[dict[str, Json]] = {
    "SigningKey": object_of(
        {
            "name": TEXT,
            "fingerprint": {**TEXT, "description": "As `ssh-keygen -l` shows it."},
            "type": TEXT,
            "comment": TEXT,
            "added_at": TIME,
            "added_by": TEXT,
        }
    ),
    "SigningKeys": object_of({"keys": {"type": "array", "items": ref("SigningKey")}}),
}
