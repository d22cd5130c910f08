"""Protects classified values in the body of a change request.

The body is stored twice: masked, and encrypted under its own key row. It is therefore erased with its data subjects,
and no backup has it once the request has ended.
"""

from __future__ import annotations

import json
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from node.api.call import Call
from node.api.change_requests.capture import BodyClassification, CapturedCall
from node.api.ids import new_execution_id
from node.authorization.caller import DRY_RUN, acting_as
from node.cluster.payloads.value_crypto import ValueCrypto
from node.features.approvals.change_requests.render import encode_call_body
from node.features.approvals.change_requests.views import ChangeRequestView
from node.language import codec
from node.language.messages import NewDataKey
from node.values.class_keys import ClassKeys, new_seed
from node.values.classified_format import KeyScope, mask, merge_classes


class ProtectedCall(NamedTuple):
    """The stored forms of a call, as `SubmitChangeRequest` takes them. `fingerprint` identifies a repeated call."""

    body: bytes
    fingerprint: str
    encrypted_body: bytes = b""
    keys: bytes = b""


async def protect_call(call: Call, stored_call: CapturedCall, fingerprint: str) -> ProtectedCall:
    """Mask and encrypt the classified values of a call. Raises the errors that the call would raise for them."""
    found = BodyClassification()
    if call.route.classify_body is not None:
        with acting_as(replace(call.caller, agreed=(DRY_RUN,))):
            found = await call.route.classify_body(call, stored_call.body)
    if not (classes := merge_classes(*found.places.values())):
        return ProtectedCall(encode_call_body(stored_call), fingerprint)
    row = NewDataKey(bytes.fromhex(new_execution_id()), new_seed(), found.subjects, classes)
    keys = ClassKeys(await call.node.opening.class_key(call.caller.tenant), seeds={row.id: row.seed})
    encryptor = keys.encryptor(KeyScope(row.id, classes))
    return ProtectedCall(
        encode_call_body(_with_masks(stored_call, found)),
        encryptor.hash_text("call", fingerprint),
        encryptor.encrypt(encode_call_body(stored_call)),
        msgspec.msgpack.encode((row, found.sources)),
    )


async def decrypt_request_body(decryptor: ValueCrypto, view: ChangeRequestView) -> ChangeRequestView:
    """Return the view with its original body and no `encrypted_body`, if the caller may read all its data classes."""
    if not view.encrypted_body:
        return view
    [body] = await decryptor.values([view.encrypted_body], view.caller.tenant)
    return view if isinstance(codec.decode(body), str) else replace(view, body=body, encrypted_body=b"")


def _with_masks(stored_call: CapturedCall, found: BodyClassification) -> CapturedCall:
    if () in found.places:  # an event, whose attributes may be in the headers
        return stored_call._replace(body=mask(found.places[()]).encode(), headers=())
    body = json.loads(stored_call.body.decode("utf-8-sig", "replace"))
    for path, classes in found.places.items():
        within = body if len(path) == 1 else body[path[0]]
        if classes:
            within[path[-1]] = mask(classes)
    return stored_call._replace(body=json.dumps(body).encode())
