"""What all kinds of stores have in common: what they are asked, what they give, and how they fail."""

from __future__ import annotations

import asyncio
import codecs
import contextlib
import threading
from collections.abc import Callable
from typing import Any, Final, NamedTuple, Protocol, TypeVar

import msgspec

from node.authorization.step_evaluator import StepPrincipal
from node.cluster.vault_manager import SECRET_BYTES_MAX
from node.errors import ThaiyyalError, Unavailable
from node.features.secrets.locations import ALL_FIELDS
from node.worker.messages import SECRET_NOT_READY

T = TypeVar("T")

fields_max: Final = 256
"""Of one secret, at all depths: results are searched for each."""
message_chars_max: Final = 500
"""Of what a store says."""


class SecretDenied(ThaiyyalError):
    """The store does not give it to this step."""

    code = "secret_denied"
    definite = True


class SecretMissing(ThaiyyalError):
    """The store has nothing at that place."""

    code = "secret_missing"
    definite = True


class SecretUnusable(ThaiyyalError):
    """What is there cannot be a secret: too large, no text."""

    code = "secret_unusable"
    definite = True


class StoreUnknown(Unavailable):
    """This node has no such store for the tenant. Another may have it."""

    code = "store_unknown"


class StoreUnavailable(Unavailable):
    """For the only step that cannot wait: one that holds up its runner's event loop meanwhile."""

    code = SECRET_NOT_READY


class StoreOutage(Exception):
    """It may answer later. The text follows the store's name: "is sealed". `is_whole`: for every path."""

    def __init__(self, text: str, *, is_whole: bool) -> None:
        super().__init__(text)
        self.text = text
        self.is_whole = is_whole


class SecretLease(Protocol):
    """A secret that was made for one attempt. Neither method raises."""

    async def keep_alive(self) -> None:
        """Until cancelled."""

    async def revoke(self) -> None: ...


class FetchedSecret(NamedTuple):
    """A text, or an object. Without a lease it is fixed."""

    value: Any
    lease: SecretLease | None = None


class SecretStoreReader(Protocol):
    """One that the operator has declared."""

    @property
    def decides_by_step(self) -> bool: ...

    @property
    def wants_token(self) -> bool: ...

    async def read(self, who: StepPrincipal, path: str, token: str) -> FetchedSecret:
        """Ends within the store's time limit. Raises StoreAway, SecretDenied, SecretMissing, SecretUnusable."""
        ...


async def run_in_daemon_thread(work: Callable[[], T]) -> T:
    """In a thread of its own: one that hangs holds up neither the loop's executor nor the end of the process."""
    loop = asyncio.get_running_loop()
    done: asyncio.Future[T] = loop.create_future()

    def settle(setter: Callable[[Any], None], outcome: Any) -> None:
        if not done.done():
            setter(outcome)

    def run() -> None:
        completion: tuple[Callable[[Any], None], Any]
        try:
            completion = done.set_result, work()
        except Exception as error:  # whoever awaits it gets it
            completion = done.set_exception, error
        with contextlib.suppress(RuntimeError):  # the loop is closed
            loop.call_soon_threadsafe(settle, *completion)

    threading.Thread(target=run, name="secret store", daemon=True).start()
    return await done


def decode_secret(data: bytes, what: str) -> str:
    """As editors and shells leave it: neither a byte order mark nor one line break at the end counts."""
    if len(data) > SECRET_BYTES_MAX:
        raise too_large(what)
    is_wide = data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    try:
        text = data.decode("utf-16" if is_wide else "utf-8-sig")
    except UnicodeDecodeError:
        text = None
    if text is None or "\0" in text:  # as UTF-16 without its mark has
        raise SecretUnusable(f"{what} is no text in UTF-8; keep other bytes as base64")
    return text.removesuffix("\n").removesuffix("\r")


def too_large(what: str) -> SecretUnusable:
    return SecretUnusable(f"{what} has more than {SECRET_BYTES_MAX} bytes, which is the limit for a secret")


def select_field(value: Any, field: str) -> Any:
    """What a link wants of what is at its place, if a step can be given that. Raises SecretMissing, SecretUnusable."""
    if field and isinstance(value, str):
        try:
            value = msgspec.json.decode(value, type=dict[str, Any])
        except (msgspec.MsgspecError, RecursionError):
            raise SecretUnusable("it is a text that is no object in JSON, so it has no fields") from None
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
    except (OverflowError, UnicodeEncodeError):
        raise SecretUnusable("it has a number of more than 64 bits, or a text that is no Unicode") from None
    return value


def sanitize_message(message: str, *hidden: str) -> str:
    """What a store has said, as one short line without these texts."""
    for each in sorted(filter(None, hidden), key=len, reverse=True):
        message = message.replace(each, "…")
    line = "".join(char for char in " ".join(message.split()) if char.isprintable())
    return line if len(line) <= message_chars_max else line[:message_chars_max] + "…"
