"""The interface, errors and helpers that all kinds of secret store share."""

from __future__ import annotations

import codecs
from typing import Any, Final, NamedTuple, Protocol

import msgspec

from node.authorization.step_evaluator import StepPrincipal
from node.cluster.vault_manager import SECRET_BYTES_MAX
from node.errors import ThaiyyalError, Unavailable
from node.features.secrets.locations import ALL_FIELDS
from node.worker.messages import SECRET_NOT_READY

fields_max: Final = 256
"""The maximum number of fields in a secret, at any depth. Redaction searches step results for each one."""
message_chars_max: Final = 500
"""The maximum length of an error message from a store."""


class SecretDenied(ThaiyyalError):
    """The store denies this step access to the secret."""

    code = "secret_denied"
    definite = True


class SecretMissing(ThaiyyalError):
    """The store has no secret at that location."""

    code = "secret_missing"
    definite = True


class SecretUnusable(ThaiyyalError):
    """The value cannot be used as a secret, for example because it is too large or is not text."""

    code = "secret_unusable"
    definite = True


class StoreUnknown(Unavailable):
    """This node has no such store for the tenant. Another node may have it."""

    code = "store_unknown"


class StoreUnavailable(Unavailable):
    """The store is unavailable and the step cannot wait: it blocks its runner's event loop, or is cancelled."""

    code = SECRET_NOT_READY


class StoreOutage(Exception):
    """The store is temporarily unavailable.

    `text` completes a sentence that starts with the store's name, such as "cannot be reached". `is_whole` means that
    every path is affected.
    """

    def __init__(self, text: str, *, is_whole: bool) -> None:
        super().__init__(text)
        self.text = text
        self.is_whole = is_whole


class SecretLease(Protocol):
    """The lease of a dynamic secret that was created for one attempt. Neither method raises."""

    async def keep_alive(self) -> None:
        """Renew the lease until cancelled."""

    async def revoke(self) -> None: ...


class FetchedSecret(NamedTuple):
    """The value of a secret, which is a string or an object. A secret without a lease is static."""

    value: Any
    lease: SecretLease | None = None


class SecretStoreReader(Protocol):
    """Reads from a secret store that the operator has declared."""

    @property
    def decides_by_step(self) -> bool: ...

    @property
    def wants_token(self) -> bool: ...

    async def read(self, who: StepPrincipal, path: str, token: str) -> FetchedSecret:
        """Read a secret within the store's timeout. Raises StoreOutage, SecretDenied, SecretMissing or
        SecretUnusable.
        """
        ...


def decode_secret(data: bytes, what: str) -> str:
    """Decode a secret, without the byte order mark and the one trailing newline that editors and shells add."""
    if len(data) > SECRET_BYTES_MAX:
        raise too_large(what)
    is_wide = data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    try:
        text = data.decode("utf-16" if is_wide else "utf-8-sig")
    except UnicodeDecodeError:
        text = None
    if text is None or "\0" in text:  # for example UTF-16 without a byte order mark
        raise SecretUnusable(
            f"{what} is not UTF-8 text; save it as UTF-8, not as UTF-16, and store binary data as base64"
        )
    return text.removesuffix("\n").removesuffix("\r")


def too_large(what: str) -> SecretUnusable:
    return SecretUnusable(f"{what} has more than {SECRET_BYTES_MAX} bytes, which is the limit for a secret")


def select_field(value: Any, field: str) -> Any:
    """Return the field that a link selects, after checking that it can be passed to a step.

    Raises SecretMissing or SecretUnusable.
    """
    if field and isinstance(value, str):
        try:
            value = msgspec.json.decode(value, type=dict[str, Any])
        except msgspec.MsgspecError, RecursionError:
            raise SecretUnusable("it is not a JSON object, so it has no fields") from None
    if field and field != ALL_FIELDS:
        if value.get(field) is None:
            raise SecretMissing(
                f"it has no field {field} (it has {sanitize_message(', '.join(sorted(value)))})"
            )
        value = value[field]
    if value in ("", {}):
        raise SecretMissing("it is empty")
    pending, count, size = [value], 0, 0
    while pending:
        part = pending.pop()
        if isinstance(part, dict | list):
            count += len(part)
            pending += [*part, *part.values()] if isinstance(part, dict) else part
        else:
            size += len(str(part).encode("utf-8", "replace"))
        if count > fields_max:
            raise SecretUnusable(f"it has too many fields (limit: fields_max={fields_max})")
    if size > SECRET_BYTES_MAX:
        raise too_large("it")
    try:
        msgspec.msgpack.encode(value)
    except OverflowError, UnicodeEncodeError:
        raise SecretUnusable(
            "it contains a number of more than 64 bits, or text that is not valid Unicode"
        ) from None
    return value


def sanitize_message(message: str, *hidden: str) -> str:
    """Return a store's message as one short line, with the `hidden` texts redacted."""
    for each in sorted(filter(None, hidden), key=len, reverse=True):
        message = message.replace(each, "…")
    line = "".join(char for char in " ".join(message.split()) if char.isprintable())
    return line if len(line) <= message_chars_max else line[:message_chars_max] + "…"
