"""Leader queries and mutations for versions, signing keys and signed files.

The leader verifies signatures against its own copy of the keys.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from node.authorization.caller import RECOVERY, current_caller, resolve_actor
from node.authorization.evaluator import TENANT
from node.authorization.messages import format_policy_names
from node.authorization.permissions import Permission
from node.authorization.policies import GRANTS_RULE
from node.authorization.signers import NAMESPACE
from node.authorization.tenants import own_tenant
from node.cluster.rpc.queries import Mutation, OnceKey, Query
from node.coordinator.engine import RegistrationOptions, WorkflowView
from node.errors import AgreementNeeded, NotFound, Problem, RequestInvalid
from node.features.workflows.registry import state
from node.features.workflows.registry.signed_files import parse_signed_file
from node.features.workflows.registry.state import SIGNERS, SigningKey
from node.identity.sshsig import SshFormatError, SshSignature, fingerprint, read_signatures
from node.schema.json_fields import Flattened, schema_name
from node.values.fields import Plain

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

signatures_max: Final = 16
"""The most signatures of one file."""


class GetVersionUpTo(Query[WorkflowView], frozen=True):
    """Returns the highest version up to this number. Raises `NotFound`.

    Version numbers can have gaps.
    """

    method = "engine.version_up_to"
    allowed_callers = "any node"
    allows_local_read = True
    workflow_id: str
    version: int

    async def execute(self, leader: Coordinator) -> WorkflowView:
        return leader.workflows.get(self.workflow_id, self.version, or_lower=True)


@schema_name("SigningKey")
class SigningKeyView(Struct, frozen=True, array_like=True):
    """A signing key and the name of its owner."""

    name: str
    key: Flattened[SigningKey]


class ListSigningKeys(Query[list[SigningKeyView]], frozen=True, tag=1):
    """Returns a tenant's signing keys, sorted by name."""

    method = "engine.signers"
    allowed_callers = "any node"
    tenant: str

    async def execute(self, leader: Coordinator) -> list[SigningKeyView]:
        return [SigningKeyView(name, key) for name, key in SIGNERS.of(leader.state).of_tenant(self.tenant)]


class AddSigningKeyMutation(Mutation[SigningKeyView], frozen=True, tag=173):
    """Adds a signing key. Raises `Conflict`, `Overloaded` or `AgreementNeeded`."""

    allowed_callers = "any node"
    tenant: str
    name: str
    fingerprint: str
    key_type: str
    comment: str

    async def execute(self, leader: Coordinator, in_doubt: bool) -> SigningKeyView:
        leader.authorizer.check(TENANT)
        _check_approved(leader)
        command = state.AddSigningKey(
            self.tenant,
            self.name,
            self.fingerprint,
            self.key_type,
            self.comment,
            resolve_actor("")[0],
        )
        return SigningKeyView(self.name, await leader.commands.propose(command, size=len(repr(command))))


def _check_approved(leader: Coordinator) -> None:
    """Require the approvals that a new key would let its owner bypass.

    If a policy waives approval for signed workflows, adding a key needs that approval. A caller with a temporary grant
    needs approval too, because the key outlasts the grant, as a permit does.
    """
    caller = current_caller()
    if caller is None or caller.method == RECOVERY:
        return
    rules = list(leader.authorizer.waived_by_signers(caller.tenant))
    if leader.authorizer.highest_grantable_role(caller)[1] != math.inf:
        rules.append(GRANTS_RULE)
    if missing := [rule for rule in rules if rule not in caller.agreed]:
        text = f"adding a signing key requires four-eyes approval ({format_policy_names(missing)})"
        raise AgreementNeeded(text, rules=missing, thing=str(TENANT))


class RemoveSigningKeyMutation(Mutation[None], frozen=True, tag=174):
    """Removes a key, or all keys of the name if `fingerprint` is empty. Raises `NotFound`."""

    allowed_callers = "any node"
    tenant: str
    name: str
    fingerprint: str

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        try:
            await leader.commands.propose(state.RemoveSigningKey(self.tenant, self.name, self.fingerprint))
        except NotFound:
            if not in_doubt:
                raise


class VerifySignatures(Query[tuple[str, ...]], frozen=True, tag=2):
    """Returns the names of a file's signers. Raises `RequestInvalid` unless every signature is valid."""

    method = "engine.signers"
    allowed_callers = "any node"
    file: Plain
    signatures: tuple[str, ...]

    async def execute(self, leader: Coordinator) -> tuple[str, ...]:
        return await _signers_of(leader, self.file, self.signatures)


class RegisterSigned(Mutation[WorkflowView], frozen=True, tag=175):
    """Registers a signed workflow, like `RegisterWorkflow`.

    The leader derives the ID, definition and signers from the file and its signatures.
    """

    allowed_callers = "any node"
    file: Plain
    signatures: tuple[str, ...]
    name: str = ""
    description: str = ""
    if_version: int | None = None
    if_hash: str | None = None
    options: RegistrationOptions | None = msgspec.field(default=None, name="wishes")
    key: OnceKey = ""

    async def execute(self, leader: Coordinator, in_doubt: bool) -> WorkflowView:
        signers = await _signers_of(leader, self.file, self.signatures)
        signed = await asyncio.to_thread(parse_signed_file, self.file)
        return await leader.workflows.register(
            workflow_id=signed.workflow_id,
            payload=signed.payload,
            name=self.name,
            description=self.description,
            if_version=self.if_version,
            if_hash=self.if_hash,
            options=self.options,
            key=self.key,
            signers=signers,
        )


async def _signers_of(leader: Coordinator, file: bytes, texts: Sequence[str]) -> tuple[str, ...]:
    tenant = own_tenant()
    names = {key.fingerprint: name for name, key in SIGNERS.of(leader.state).of_tenant(tenant)}
    found = set()
    for path, signature in _parse_signatures(texts):
        key_fingerprint = fingerprint(signature.key.blob)
        if signature.namespace != NAMESPACE.encode():
            namespace = signature.namespace[:100].decode(errors="replace")
            text = (
                f"the signature is for the namespace {namespace!r}, not for workflows: sign with `-n "
                f"{NAMESPACE}`"
            )
            raise _signature_error("signature_namespace", path, text)
        if key_fingerprint not in names:
            raise _signature_error(
                "signer_unknown", path, _unknown_key_message(leader, tenant, key_fingerprint)
            )
        if not await asyncio.to_thread(signature.is_valid_for, file):
            raise _signature_error(
                "signature_mismatch",
                path,
                f"this file differs from the one that {names[key_fingerprint]} signed: it was changed after signing, "
                "or the signature belongs to another file. Git and editors can change line endings; `-text` in "
                ".gitattributes stops git from doing so",
            )
        found.add(names[key_fingerprint])
    return tuple(sorted(found))


def _parse_signatures(texts: Sequence[str]) -> list[tuple[str, SshSignature]]:
    """Return each signature with its path in the request body."""
    found: list[tuple[str, SshSignature]] = []
    for index, text in enumerate(texts):
        path = f"signatures[{index}]"
        try:
            found += [(path, each) for each in read_signatures(text)]
        except SshFormatError as error:
            raise _signature_error("signature_unusable", path, str(error)) from None
        if len(found) > signatures_max:
            raise _signature_error(
                "signature_unusable",
                path,
                f"there are too many signatures (limit: signatures_max={signatures_max})",
            )
    return found


def _unknown_key_message(leader: Coordinator, tenant: str, key_fingerprint: str) -> str:
    """Explain that a key is unknown. Another tenant's key is named only to callers with access to that tenant."""
    caller = current_caller()
    if caller is not None and caller.everywhere:
        for (other, name), signer in SIGNERS.of(leader.state).items():
            if any(key.fingerprint == key_fingerprint for key in signer.keys) and (
                leader.authorizer.verdict(replace(caller, tenant=other), Permission.ACCESS, TENANT).answer
                != "no"
            ):
                return f"its key belongs to {name} in tenant {other} and is not valid in tenant {tenant}"
    return f"its key, {key_fingerprint}, does not belong to any signer in tenant {tenant}"


def _signature_error(code: str, path: str, message: str) -> RequestInvalid:
    return RequestInvalid(f"{path}: {message}", code=code, problems=[Problem(path, message)])
