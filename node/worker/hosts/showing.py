"""What a host has said to one user, as it may be shown and stored."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

import msgspec

from node.worker.door import Door, Visit
from node.worker.hosts.reaching import Handle
from node.worker.hosts.strays import Parts, Strays
from node.worker.hosts.terms import HostFailed
from node.worker.redaction import Redactor
from thaiyyal.contract.plain import pack, unpack
from thaiyyal.host import wire

TEXT_CHARS_MAX: Final = 2000
_TELLING_CHARS_MIN: Final = 10  # a shorter password may be an offset, or part of a name, by chance
_OF_NOTHING: Final = Redactor(())


@dataclass(slots=True)
class Showing:
    """`handle`: the user's connection."""

    strays: Strays
    door: Door
    handle: Handle | None
    visit: Visit | None

    def of_data(self, packed: bytes) -> Redactor:
        """For the values in this."""
        return self._with(self.strays.long_in(packed, self._own))

    def text(self, text: str) -> str:
        """For people: without secrets, and short."""
        packed = pack(text)
        return _short(self._with(self.strays.long_in(packed, self._own) + self._short_in(packed)).text(text))

    def failed(self, body: bytes) -> HostFailed:
        """Raises ValueError for what is no Failure."""
        said, redactor = msgspec.convert(unpack(body), wire.Failure), self.of_data(body)
        code, field = (_short(redactor.text(text)) for text in (said.code, said.field))
        return HostFailed(self.text(said.message), code=code, field=field, retryable=said.retryable)

    def for_runner(self, kind: int, body: bytes) -> bytes:
        """An error or a line without short strays: a runner that knew them would take them out of the result too.
        Raises ValueError for what is neither."""
        if not (short := self._short_in(body)):
            return body
        redactor = self._with(self.strays.long_in(body, self._own) + short)
        if kind == wire.FAILED:
            said = msgspec.convert(unpack(body), wire.Failure)
            return pack(said._replace(message=redactor.text(said.message)))
        what, stream, text, fields = msgspec.convert(unpack(body), tuple[str, str, str, dict[str, Any]])
        return pack([what, stream, redactor.text(text), redactor.fields(fields)])

    def check_kept(self, what: str, text: str, fields: Mapping[str, Any]) -> None:
        """Of a text that is stored and shown as it is, by a trigger with these fields. Raises HostFailed."""
        found = [name for name, _ in self.strays.long_in(pack(text), self._own)]
        if self.handle is not None:
            opened = self.handle.opened
            public = [
                fields,
                {name: each for name, each in opened.fields.items() if name not in opened.secrets},
            ]
            found += [
                name
                for form, (name, secret) in self.handle.forms.items()
                if form in text and not _is_by_chance(secret, form, text, public)
            ]
        if found:
            why = f"the trigger has put the secret {found[0]} into {what}, which is stored"
            advice = "correct the package, or change the secret if it is an ordinary word"
            raise HostFailed(f"{why}; {advice}", code="trigger_invalid", retryable=False)

    @property
    def _own(self) -> Parts:
        return () if self.handle is None else self.handle.hidden

    def _with(self, strays: Parts) -> Redactor:
        if strays:
            return Redactor(self._own + strays)
        return _OF_NOTHING if self.handle is None else self.handle.redactor

    def _short_in(self, packed: bytes) -> Parts:
        return self.strays.short_in(packed, self._own, self._may_use)

    def _may_use(self, connection: str) -> bool:
        visit = self.visit
        return (
            visit is not None
            and self.door.verdict(visit, visit.kind.step_id, "use", connection).answer == "yes"
        )


def _is_by_chance(secret: str, form: str, text: str, public: object) -> bool:
    """It names the table too, an offset has come to it, or it is a piece of a longer word."""
    if secret in json.dumps(public, ensure_ascii=False):
        return True
    if len(secret) >= _TELLING_CHARS_MIN:
        return False
    return secret.isdigit() or (
        form == secret and secret.isalnum() and secret not in re.split(r"[\W_]", text)
    )


def _short(text: str) -> str:
    return text[:TEXT_CHARS_MAX].encode("utf-8", "replace").decode()
