"""Computes an execution's inputs under the new version. The leader does this, as it does for a start."""

from __future__ import annotations

from msgspec import Struct

from node.coordinator.state.executions.execution import Execution
from node.errors import ThaiyyalError
from node.features.workflows.migrations.reasons import CannotMigrate
from node.features.workflows.migrations.version_diff import VersionPair
from node.language.codec import CodecError
from node.values.encrypted_format import ENCRYPTED_MARKER, blank_opaque_values
from node.values.input_binding import InputBinder, bind_opaque_inputs
from node.values.policy_keys import PolicyKeyInvalid, compute_policy_keys
from node.values.references import ReferenceInvalid, fields_of, object_of, text_of_element


class MigratedInputs(Struct, frozen=True, array_like=True):
    """The defaults and policy keys that a migration sets. Existing inputs and old defaults do not change."""

    defaults: list[tuple[bytes, bytes]] = []  # encoded names and values
    keys: list[str] | None = None  # The keys of the new version's policies.
    unseen: str = ""  # An input with a new default that is read through `context`.


def migrate_inputs(
    x: Execution, versions: VersionPair, old: InputBinder | None, new: InputBinder | None
) -> MigratedInputs:
    """Return the defaults and policy keys for the new version. Raises `CannotMigrate`."""
    try:
        before = _defaults(old, x.context)  # A child's defaults are added by each of its tasks.
    except CannotMigrate:
        before = []
    added = _defaults(new, with_defaults(x.context, before))
    names, read = [text_of_element(name) or "" for name, _ in added], versions.diff.context_read
    return MigratedInputs(
        before + added,
        _policy_keys(x, versions, with_defaults(x.context, before + added)),
        next((name for name in names if "*" in read or name in read), ""),
    )


def check_not_renamed(x: Execution, inputs: MigratedInputs, old: frozenset[str], new: frozenset[str]) -> None:
    """Raise `CannotMigrate` if an execution would lose one input and get the default of a new one, as in a renaming."""
    lost = (old - new).intersection([text_of_element(name) for name, _ in _fields(x.context)])
    if lost and (new - old).intersection([text_of_element(name) for name, _ in inputs.defaults]):
        raise CannotMigrate("input_renamed", "", min(lost))


def check_defaults_visible(x: Execution, inputs: MigratedInputs) -> None:
    """Raise `CannotMigrate` if a new default would be missing from `context`.

    `context` is filled once, and is part of the shared state from then on.
    """
    if inputs.unseen and x.shared is not None:
        raise CannotMigrate("default_unseen", "", inputs.unseen)


def with_defaults(context: bytes | None, defaults: list[tuple[bytes, bytes]]) -> bytes | None:
    """Return the encoded inputs with the defaults added."""
    return object_of([*_fields(context), *defaults]) if defaults else context


def _fields(context: bytes | None) -> list[tuple[bytes, bytes]]:
    return (fields_of(context) if context is not None else None) or []


def _defaults(bind: InputBinder | None, context: bytes | None) -> list[tuple[bytes, bytes]]:
    if bind is None:
        return []
    try:
        known = dict(_fields(context))
        bound = bind_opaque_inputs(bind, context, is_stored=True)
        return [field for field in _fields(bound) if field[0] not in known]
    except ThaiyyalError as error:
        raise CannotMigrate("inputs", "", error.message) from None
    except ReferenceInvalid, CodecError:
        raise CannotMigrate("inputs", "", "they cannot be read") from None


def _policy_keys(x: Execution, versions: VersionPair, context: bytes | None) -> list[str] | None:
    known = dict(zip(versions.old.program.keys, x.keys or (), strict=False))
    if versions.new.program.plan.key is not None:  # The execution keeps its business key.
        known[versions.new.program.keys[-1]] = versions.old.program.business_key_in(x.keys)
    for text in [text for text in versions.new.program.keys if text not in known]:
        if context is not None and ENCRYPTED_MARKER in context:
            raise CannotMigrate("policy_key", "", text)
        try:
            [known[text]] = compute_policy_keys(
                [text], context and blank_opaque_values(context), x.tenant, x.id
            )
        except PolicyKeyInvalid, ReferenceInvalid, CodecError:
            raise CannotMigrate("policy_key", "", text) from None
    return [known[text] for text in versions.new.program.keys] or None
