"""/v1/access/keys: whose SSH keys sign the workflows of a tenant."""

from __future__ import annotations

import re
from contextlib import suppress
from typing import Annotated, Any, Final

from msgspec import Meta, Struct

from node.api.openapi.schema import TEXT, TIME, UPDATE_PROBLEMS, Json, object_of, query, ref
from node.api.responses.problems import invalid_query, invalid_value
from node.api.responses.render import time_text
from node.api.responses.replies import AnyReply, Reply, as_json
from node.api.router import CHECKED_ON_LOOKUP, Route
from node.api.server import Call
from node.authorization.evaluator import TENANT
from node.authorization.permissions import Permission
from node.authorization.signers import LEVEL
from node.errors import AgreementNeeded, Conflict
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
    """`POST /v1/access/keys/{name}`. `key`: a public key of SSH, as its `.pub` file has it."""

    key: Annotated[str, Meta(max_length=16_384)]


def check_level(call: Call) -> None:
    """An earlier leader would not know what it is asked. Raises Conflict."""
    if call.node.level() < LEVEL:
        raise Conflict(
            f"signed workflows need feature level {LEVEL} of the cluster: upgrade the nodes that `status` names first"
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
    """The keys whose signatures of workflows count in the tenant."""
    call.query()
    found = await call.call_leader(ListSigningKeys(call.caller.tenant)) if call.node.level() >= LEVEL else []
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
    """Say whose key this is: `context.signers` of rules has this name for what it has signed."""
    with suppress(AgreementNeeded):  # a call that waits is kept and shown: it must not be a private key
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
    """Let signatures by a key count no more; versions that are registered stay."""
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
