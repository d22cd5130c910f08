"""What the leader knows of people who log in at an issuer: what their newest login has said.

Nobody can ask an issuer about somebody who is not there. So each node tells the leader of the logins that it sees, and
calls that wait keep what they need of that in their rows.
"""

from __future__ import annotations

from collections import OrderedDict
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from node.authorization.permissions import role_in
from node.caller import Caller

_KNOWN_MAX: Final = 10_000  # people; who was not seen for the longest time is forgotten


class LoginClaims(Struct, frozen=True, array_like=True):
    """What an issuer has said of somebody at `issued_at`. `roles`: by tenant, `*` for all; there may be none."""

    subject: str
    roles: dict[str, str]
    groups: tuple[str, ...]
    issued_at: float


class LoginCache:
    """Of one replica, in its memory."""

    def __init__(self) -> None:
        self._newest: OrderedDict[str, LoginClaims] = OrderedDict()

    def record(self, login: LoginClaims) -> None:
        """An older token, which is good until its end, brings nothing back."""
        known = self._newest.get(login.subject)
        if known is None or known.issued_at <= login.issued_at:
            self._newest[login.subject] = login
        self._newest.move_to_end(login.subject)
        if len(self._newest) > _KNOWN_MAX:
            self._newest.popitem(last=False)

    def get(self, subject: str) -> LoginClaims | None:
        """None: they have not been seen since this node leads."""
        return self._newest.get(subject)

    def known(self) -> list[LoginClaims]:
        """Of all who have been seen since this node leads."""
        return list(self._newest.values())

    def with_latest_claims(self, caller: Caller) -> Caller:
        """Somebody who came before, with the role and the groups that they are known to have since."""
        login = self._newest.get(caller.subject)
        if login is None or login.issued_at < caller.issued_at:
            return caller
        role, everywhere = role_in(login.roles, caller.tenant)
        return replace(
            caller, role=role, everywhere=everywhere, groups=login.groups, issued_at=login.issued_at
        )
