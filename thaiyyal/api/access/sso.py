"""`client.logins`: SSO login and logout with the OIDC device flow."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from thaiyyal._generated.access_sso import LoginCode as LoginCode
from thaiyyal._transport.connection import ClusterConnection
from thaiyyal._transport.decoding import decode
from thaiyyal._transport.login_store import (
    StoredLogin,
    delete_login,
    find_login,
    lock_login_store,
    parse_login,
    save_login,
)
from thaiyyal.errors import ApiError, ClientError

_SLOW_DOWN_S: Final = 5.0  # RFC 8628, 3.5


class LoginCalls:
    """The methods of `client.logins`. Each can raise `ApiError` or `Unreachable`."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

    async def log_in(self, show: Callable[[LoginCode], None], *, fresh: bool = False) -> str:
        """Pass a login code to `show`, wait until the user has entered it, and return the user's subject.

        The login is saved for this OS user and all addresses of the client. Every client and command without a token
        then uses it. Raises `OSError` if it cannot be saved.

        `fresh` makes the user authenticate again even if the issuer has a session. Use it after a `login_too_old`
        error.
        """
        async with lock_login_store():
            pass  # fail before showing a code if the login could not be saved
        call = self._connection.call
        query = {"fresh": "1"} if fresh else None
        code = decode(LoginCode, await call("POST", "/v1/login/device", query=query, repeatable=False))
        show(code)
        deadline, pause_s = time.monotonic() + code.expires_in_s, code.interval_s
        while time.monotonic() < deadline:
            await asyncio.sleep(pause_s)
            body = {"device_code": code.device_code}
            response = await call("POST", "/v1/login/device:finish", body=body, repeatable=False)
            if "token" in response:
                login = parse_login(response, self._connection.addresses)
                async with lock_login_store():
                    previous = find_login(self._connection.addresses[0])
                    save_login(login)
                # A login that other addresses still use must stay valid.
                if previous is not None and not any(
                    (stored := find_login(address)) and stored.token == previous.token
                    for address in previous.addresses
                ):
                    await self._revoke_jwt(previous)
                return login.subject
            if response["slow_down"]:
                pause_s += _SLOW_DOWN_S
        raise ApiError(410, {"code": "login_expired", "detail": "the login code was not entered in time"})

    async def log_out(self) -> bool | None:
        """Delete the saved login for the client's addresses, and ask the issuer to revoke it.

        The cluster also revokes the login's JWT, if a node responds. Return None if there was no login, and False if
        the issuer did not revoke it.
        """
        async with lock_login_store():
            login = delete_login(self._connection.addresses)
        if login is None:
            return None
        await self._revoke_jwt(login)
        if not login.refresh_token:
            return False
        body = {"refresh_token": login.refresh_token}
        try:
            return bool((await self._connection.call("POST", "/v1/login:end", body=body))["revoked"])
        except ClientError:
            return False

    async def _revoke_jwt(self, login: StoredLogin) -> None:
        """Ask the cluster to reject the JWT of a login. If that fails, the JWT stays valid until it expires."""
        with suppress(ClientError):
            await self._connection.call_with_token(login.token, "DELETE", "/v1/sessions/current")
