"""What nodes ask the leader about versions, signing keys and signed files. It checks signatures by its keys."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from msgspec import Struct
from msgspec.structs import replace

from node.caller import RECOVERY, current_caller
from node.cluster.questions import Change, OnceKey, Question
from node.coordinator.engine import Wishes, WorkflowView
from node.errors import AgreementNeeded, NotFound, Problem, RequestInvalid
from node.features.workflows import state
from node.features.workflows.signed_files import meant_by, what_changed
from node.features.workflows.state import SIGNERS, SigningKey
from node.identity.sshsig import Signature, Unusable, fingerprint, read_signatures
from node.rights.judge import TENANT
from node.rights.permissions import Permission
from node.rights.rules import GRANTS_RULE
from node.rights.signers import NAMESPACE
from node.rights.wording import rules_named
from node.tenants import own_tenant
from node.values.fields import Plain

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

signatures_max: Final = 16
"""Of one file."""


class GetVersionUpTo(Question[WorkflowView], frozen=True):
    """The highest that is not above this number: from feature level 10 on numbers have gaps. Raises NotFound."""

    method = "engine.version_up_to"
    asked_by = "any node"
    is_near = True
    workflow_id: str
    version: int

    async def answer(self, leader: Coordinator) -> WorkflowView:
        return leader.get_workflow(self.workflow_id, self.version, or_lower=True)


class KeyView(Struct, frozen=True, array_like=True):
    """A key, and whose it is."""

    name: str
    key: SigningKey


class ListSigningKeys(Question[list[KeyView]], frozen=True, tag=1):
    """Of a tenant, by name."""

    method = "engine.signers"
    asked_by = "any node"
    tenant: str

    async def answer(self, leader: Coordinator) -> list[KeyView]:
        return [KeyView(name, key) for name, key in SIGNERS.of(leader.state).of_tenant(self.tenant)]


class AddSigningKey(Change[KeyView], frozen=True, tag=173):
    """Raises Conflict, Overloaded, AgreementNeeded."""

    asked_by = "any node"
    tenant: str
    name: str
    fingerprint: str
    key_type: str
    comment: str

    async def answer(self, leader: Coordinator, in_doubt: bool) -> KeyView:
        leader.check_level(state.AddSigningKey.feature_level)  # before anybody is asked to agree
        leader.rights.check(TENANT)
        _check_agreed(leader)
        command = state.AddSigningKey(
            self.tenant, self.name, self.fingerprint, self.key_type, self.comment, leader.asker("")[0]
        )
        return KeyView(self.name, await leader.propose(command, size=len(repr(command))))


def _check_agreed(leader: Coordinator) -> None:
    """A key is a way past the rules that ask for signers. Where these ask for an agreement otherwise, it takes that
    agreement; and it outlasts a role that was given for a time, as a permit does."""
    caller = current_caller()
    if caller is None or caller.method == RECOVERY:
        return
    rules = list(leader.rights.waived_by_signers(caller.tenant))
    if leader.rights.highest_given(caller)[1] != math.inf:
        rules.append(GRANTS_RULE)
    if missing := [rule for rule in rules if rule not in caller.agreed]:
        text = f"others have to agree before a signing key is added ({rules_named(missing)})"
        raise AgreementNeeded(text, rules=missing, thing=str(TENANT))


class RemoveSigningKey(Change[None], frozen=True, tag=174):
    """`fingerprint` "": all keys of this name. Raises NotFound."""

    asked_by = "any node"
    tenant: str
    name: str
    fingerprint: str

    async def answer(self, leader: Coordinator, in_doubt: bool) -> None:
        try:
            await leader.propose(state.RemoveSigningKey(self.tenant, self.name, self.fingerprint))
        except NotFound:
            if not in_doubt:
                raise


class WhoSigned(Question[tuple[str, ...]], frozen=True, tag=2):
    """Their names. Raises RequestInvalid unless every signature counts."""

    method = "engine.signers"
    asked_by = "any node"
    file: Plain
    signatures: tuple[str, ...]

    async def answer(self, leader: Coordinator) -> tuple[str, ...]:
        return await _signers_of(leader, self.file, self.signatures)


class RegisterSigned(Change[WorkflowView], frozen=True, tag=175):
    """As RegisterWorkflow. Id, definition and signers are what the leader itself finds in file and signatures."""

    feature_level = 7
    asked_by = "any node"
    file: Plain
    signatures: tuple[str, ...]
    name: str = ""
    description: str = ""
    if_version: int | None = None
    if_hash: str | None = None
    wishes: Wishes | None = None
    key: OnceKey = ""

    async def answer(self, leader: Coordinator, in_doubt: bool) -> WorkflowView:
        signers = await _signers_of(leader, self.file, self.signatures)
        meant = await asyncio.to_thread(meant_by, self.file)
        return await leader.register_workflow(
            workflow_id=meant.workflow_id,
            payload=meant.payload,
            name=self.name,
            description=self.description,
            if_version=self.if_version,
            if_hash=self.if_hash,
            wishes=self.wishes,
            key=self.key,
            signers=signers,
        )


async def _signers_of(leader: Coordinator, file: bytes, texts: Sequence[str]) -> tuple[str, ...]:
    tenant = own_tenant()
    names = {key.fingerprint: name for name, key in SIGNERS.of(leader.state).of_tenant(tenant)}
    found = set()
    for place, signature in _read(texts):
        print_ = fingerprint(signature.key.blob)
        if signature.namespace != NAMESPACE.encode():
            said = signature.namespace[:100].decode(errors="replace")
            text = f"it is for the namespace {said!r}, not for workflows: sign with `-n {NAMESPACE}`"
            raise _refused("signature_namespace", place, text)
        if print_ not in names:
            raise _refused("signer_unknown", place, _unknown(leader, tenant, print_))
        if not await asyncio.to_thread(signature.fits, file):
            how = await asyncio.to_thread(what_changed, file, signature)
            why = (
                f"when it was signed, {how}"
                if how
                else "it was changed since, or the signature is of another file"
            )
            raise _refused(
                "signature_mismatch", place, f"this file is not what {names[print_]} has signed: {why}"
            )
        found.add(names[print_])
    return tuple(sorted(found))


def _read(texts: Sequence[str]) -> list[tuple[str, Signature]]:
    """Each with its place in the body."""
    found: list[tuple[str, Signature]] = []
    for index, text in enumerate(texts):
        place = f"signatures[{index}]"
        try:
            found += [(place, each) for each in read_signatures(text)]
        except Unusable as error:
            raise _refused("signature_unusable", place, str(error)) from None
        if len(found) > signatures_max:
            raise _refused(
                "signature_unusable", place, f"there are too many (limit: signatures_max={signatures_max})"
            )
    return found


def _unknown(leader: Coordinator, tenant: str, print_: str) -> str:
    """What another tenant has is told only to those who could look there."""
    caller = current_caller()
    if caller is not None and caller.everywhere:
        for (other, name), signer in SIGNERS.of(leader.state).items():
            if any(key.fingerprint == print_ for key in signer.keys) and (
                leader.rights.verdict(replace(caller, tenant=other), Permission.ACCESS, TENANT).answer != "no"
            ):
                return (
                    f"its key is that of {name} in tenant {other}, and counts for nothing in tenant {tenant}"
                )
    return f"its key, {print_}, is nobody's in tenant {tenant}"


def _refused(code: str, place: str, message: str) -> RequestInvalid:
    return RequestInvalid(f"{place}: {message}", code=code, problems=[Problem(place, message)])
