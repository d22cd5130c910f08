"""The extension point that encrypts classified values on the node that receives them, before they are stored."""

from __future__ import annotations

from contextlib import AbstractAsyncContextManager, suppress
from typing import TYPE_CHECKING, Any, ClassVar

from node.cluster.classified_data import InboundEncryption
from node.cluster.payloads.queries import GetInputClassification, GetValueClassification
from node.cluster.rpc.queries import LeaderCaller
from node.coordinator.engine import StartRequest
from node.coordinator.run.value_protection import UNSUPPORTED
from node.coordinator.state.extensions import Extension
from node.errors import Conflict, NotFound
from node.language.messages import NewDataKey, WorkflowClassification
from node.values.encryption import Encryptor

if TYPE_CHECKING:
    from node.cluster.payloads.service import PayloadService
    from node.cluster.payloads.value_crypto import ValueCrypto


class InputTransform:
    """Prepares one node's incoming values. This base class raises `Conflict` for classified ones."""

    def __init__(self, call_leader: LeaderCaller, crypto: ValueCrypto, payloads: PayloadService) -> None:
        self._call_leader = call_leader
        self._crypto = crypto
        self._payloads = payloads

    async def classification_for(
        self, request: StartRequest, *, is_big: bool = False, force_refresh: bool = False
    ) -> WorkflowClassification | None:
        """Return the classification of the request's workflow. Raises the errors that the start would raise.

        The leader checks each start, so the result may be outdated. It must be current with `is_big`, because large
        inputs are stored before the leader sees them, and with `force_refresh`, after the leader has found a mismatch.
        """
        if force_refresh or (is_big and self._crypto.may_have_marks(request.tenant, or_unheard=True)):
            id = request.workflow_id or request.draft_of
            with suppress(NotFound):  # a duplicate start does not need the workflow
                return await self._call_leader(
                    GetInputClassification(request.tenant, request.workflow, id, request.version)
                )
        return None

    async def entry_for(self, request: Any, tenant: str, *, is_big: bool) -> InboundEncryption | None:
        """Return how to encrypt the values that a request sends to an execution, or None if they are unclassified."""
        id = getattr(request, "execution_id", None)
        if id is None or not (is_big or self._crypto.checks_classification):
            return None
        if not self._crypto.may_have_marks(tenant, or_unheard=is_big):
            return None
        return await self._call_leader(
            GetValueClassification(id, getattr(request, "step", ""), getattr(request, "name", ""))
        )

    async def register_values(self, entry: InboundEncryption | None, values: list[bytes]) -> None:
        """Check and record the values that a request sends to an execution. Raises `RequestInvalid`."""

    async def check_upload(self, name: bytes, tenant: str) -> None:
        """Raise `RequestInvalid` if a request may not refer to this payload."""

    async def decrypt_uploads(self, value: bytes, tenant: str) -> bytes:
        """Replace the references to encrypted uploads in an unclassified value with copies that steps can read."""
        return value

    async def hasher(self, tenant: str) -> Encryptor:
        """Return the tenant's keyed hasher, for values that are compared but never read."""
        raise Conflict(UNSUPPORTED)

    async def encrypt_inputs(
        self, inputs: bytes | None, classification: WorkflowClassification, tenant: str, execution_id: str
    ) -> tuple[bytes | None, NewDataKey]:
        """Return the inputs with the classified ones encrypted, and the execution's new key."""
        raise Conflict(UNSUPPORTED)

    def reserve_memory(self, *values: bytes) -> AbstractAsyncContextManager[None]:
        """Return a lock to hold while these values and their uploads are in memory."""
        raise Conflict(UNSUPPORTED)

    async def inline_uploads(self, value: bytes, tenant: str) -> bytes:
        """Inline the uploads that a value references, for encryption. Hold `reserve_memory`."""
        raise Conflict(UNSUPPORTED)


class ValueTransform(Extension):
    """Selects the class of each node's `InputTransform`."""

    is_exclusive = True
    input_transform: ClassVar[type[InputTransform]] = InputTransform
