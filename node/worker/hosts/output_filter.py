"""Removes secrets from the output of a package host, so that it can be shown and stored."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

import msgspec

from node.worker.broker.access_broker import AccessBroker, AccessSession
from node.worker.data_protection.redaction import Redactor
from node.worker.hosts.connection_handle import ConnectionHandle
from node.worker.hosts.interfaces import HostFailed
from node.worker.hosts.leak_detector import SecretLeakDetector, SecretParts
from thaiyyal.contract.serialization import pack, unpack
from thaiyyal.host import wire

TEXT_CHARS_MAX: Final = 2000
_DISTINCTIVE_CHARS_MIN: Final = 10  # A shorter password may match an offset or part of a name by chance.
_EMPTY_REDACTOR: Final = Redactor(())


@dataclass(slots=True)
class HostOutputFilter:
    """Filters a host's output for one caller. `handle` is that caller's connection."""

    leak_detector: SecretLeakDetector
    access_broker: AccessBroker
    handle: ConnectionHandle | None
    access_session: AccessSession | None

    def redactor_for(self, packed: bytes) -> Redactor:
        """Return a redactor for the caller's own secrets and any long foreign secrets in `packed`."""
        return self._redactor_with(self.leak_detector.long_in(packed, self._own))

    def text(self, text: str) -> str:
        """Return the text redacted and truncated, for display."""
        packed = pack(text)
        return _truncate(
            self._redactor_with(self.leak_detector.long_in(packed, self._own) + self._short_in(packed)).text(
                text
            )
        )

    def decode_failure(self, body: bytes) -> HostFailed:
        """Decode and redact a failure. Raises `ValueError` if the body is not a `wire.Failure`."""
        failure, redactor = msgspec.convert(unpack(body), wire.Failure), self.redactor_for(body)
        code, field = (_truncate(redactor.text(text)) for text in (failure.code, failure.field))
        error = HostFailed(self.text(failure.message), code=code, field=field, retryable=failure.retryable)
        error.retry_after_s = failure.retry_after_s
        return error

    def check_storable(self, what: str, text: str, fields: Mapping[str, Any]) -> None:
        """Raise `HostFailed` if a text that is stored verbatim contains a secret. `fields` are the trigger's."""
        found = [name for name, _ in self.leak_detector.long_in(pack(text), self._own)]
        if self.handle is not None:
            opened = self.handle.opened
            public = [
                fields,
                {name: each for name, each in opened.fields.items() if name not in opened.secrets},
            ]
            found += [
                name
                for form, (name, secret) in self.handle.forms.items()
                if form in text and not _is_coincidence(secret, form, text, public)
            ]
        if found:
            why = f"the trigger has put the secret {found[0]} into {what}, which is stored"
            advice = "fix the package, or change the secret if it is an ordinary word"
            raise HostFailed(f"{why}; {advice}", code="trigger_invalid", retryable=False)

    @property
    def _own(self) -> SecretParts:
        return () if self.handle is None else self.handle.hidden

    def _redactor_with(self, leaked: SecretParts) -> Redactor:
        if leaked:
            return Redactor(self._own + leaked)
        return _EMPTY_REDACTOR if self.handle is None else self.handle.redactor

    def _short_in(self, packed: bytes) -> SecretParts:
        return self.leak_detector.short_in(packed, self._own, self._may_use)

    def _may_use(self, connection: str) -> bool:
        session = self.access_session
        return (
            session is not None
            and self.access_broker.verdict(session, session.kind.step_id, "use", connection).answer == "yes"
        )


def _is_coincidence(secret: str, form: str, text: str, public: object) -> bool:
    """Return whether the match is probably accidental: a public field, an offset, or part of a word."""
    if secret in json.dumps(public, ensure_ascii=False):
        return True
    if len(secret) >= _DISTINCTIVE_CHARS_MIN:
        return False
    return secret.isdigit() or (
        form == secret and secret.isalnum() and secret not in re.split(r"[\W_]", text)
    )


def _truncate(text: str) -> str:
    return text[:TEXT_CHARS_MAX].encode("utf-8", "replace").decode()
