"""The extension point with which the leader ensures that no value enters the log without the encryption it needs."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Protocol

from node.authorization.tenants import own_tenant
from node.coordinator.definition_cache import CompiledDefinition
from node.coordinator.engine import StartRequest
from node.coordinator.run.value_protection import UNSUPPORTED
from node.coordinator.state.executions.execution import Attempt, Execution
from node.coordinator.state.extensions import Extension
from node.coordinator.state.state import State
from node.errors import Conflict, Problem, RequestInvalid
from node.language.messages import ControlPlan
from node.worker.messages import TaskKeys


class SignalEncryptor(Protocol):
    """Encrypts a value. See node.values.encryption."""

    def encrypt(self, value: bytes) -> bytes: ...


class SignalEncryption(Protocol):
    """The part of `ValueCrypto` that is needed to read decisions and to hash business keys."""

    async def encryptor_for_new(self, tenant: str | None = None) -> SignalEncryptor | None: ...

    async def class_key(self, tenant: str) -> bytes: ...

    def business_key_forms(self, tenant: str, key: str, is_classified: bool) -> tuple[str, ...]: ...

    async def values(self, values: Sequence[bytes], tenant: str | None = None) -> list[bytes]: ...

    async def texts(self, found: list[str], tenant: str | None = None) -> list[str]: ...


class ValueGuard(Extension):
    """Checks requests that involve per-execution keys, and supplies those keys. See also `ValueProtection`.

    Without a feature, this class raises Conflict for every workflow and value that would need such a key. `keys` is
    None on a node that encrypts nothing.
    """

    is_exclusive = True

    def check_definition(
        self, state: State, tenant: str, workflow_id: str, compiled: CompiledDefinition
    ) -> None:
        """Validate `compiled.written`, the declarations that do not prevent a stored definition from compiling."""
        if compiled.written.problems:
            raise invalid_declarations(compiled)
        if compiled.control.marks is not None:
            raise Conflict(UNSUPPORTED)

    def check_classes_exist(self, state: State, tenant: str, classes: Mapping[str, str]) -> None:
        """Raise RequestInvalid unless the tenant has defined these data classes. Each maps to its path."""
        raise Conflict(UNSUPPORTED)

    async def check_registration(
        self, state: State, keys: SignalEncryption | None, workflow_id: str, compiled: CompiledDefinition
    ) -> None:
        """Check a definition that the current caller registers. This includes `check_definition`."""
        self.check_definition(state, own_tenant(), workflow_id, compiled)

    def concerns_start(self, state: State, request: StartRequest, plan: ControlPlan, is_drawn: bool) -> bool:
        """Return whether a start needs `prepare_start`. `is_drawn` means that its version was chosen at random."""
        return plan.marks is not None or request.marks is not None or request.extra_classification is not None

    async def prepare_start(
        self,
        state: State,
        keys: SignalEncryption | None,
        request: StartRequest,
        compiled: CompiledDefinition,
        label: str,
    ) -> StartRequest:
        """Check the encryption of a start's inputs, and return the request with its final key."""
        raise Conflict(UNSUPPORTED)

    async def check_repeated_start(
        self,
        state: State,
        keys: SignalEncryption | None,
        request: StartRequest,
        workflow_id: str,
        plan: ControlPlan,
    ) -> None:
        """Check a start that repeats a known idempotency key, and that brings no encryption key."""
        if plan.marks is not None:
            raise Conflict(UNSUPPORTED)

    async def encryptor_for(
        self,
        state: State,
        keys: SignalEncryption | None,
        x: Execution,
        plan: ControlPlan,
        steps: Sequence[str] | None,
    ) -> SignalEncryptor | None:
        """Return the encryptor for a value that these steps receive, or None if it needs no key of the execution.

        If `steps` is None, the value replaces a result or an input.
        """
        if x.key_rows:
            raise Conflict(UNSUPPORTED)
        return None

    def may_be_encrypted(self, value: bytes) -> bool:
        """Return whether a value may already be encrypted with an execution's keys."""
        return False

    def mask_text(self, text: str) -> str:
        """Return a text with a mask in place of each part that is encrypted with an execution's keys."""
        raise Conflict(UNSUPPORTED)

    def task_keys(self, state: State, x: Execution, attempt: Attempt) -> TaskKeys:
        """Return the keys that are sent with a task, for an execution whose `key_rows` is not None."""
        return TaskKeys(x.key_rows[0] if x.key_rows else b"", {})


def invalid_declarations(compiled: CompiledDefinition) -> RequestInvalid:
    """Return the error for the problems in `compiled.written`."""
    problems = [Problem(each.path, each.message) for each in compiled.written.problems]
    text = f"{problems[0].path}: {problems[0].message}"
    return RequestInvalid(text, code="workflow_invalid", status=422, problems=problems)
