"""/v1/sessions: the console exchanges a credential for a session token, renews it, and logs out."""

from __future__ import annotations

from typing import Annotated, Final

import jwt
from msgspec import Struct

from node.api.auth.authentication import SESSION_PREFIX
from node.api.auth.jwt_tokens import LEEWAY_S
from node.api.auth.local_access import PREFIX as LOCAL_PREFIX
from node.api.call import Call
from node.api.openapi.schema import UPDATE_PROBLEMS
from node.api.router import Route
from node.authorization.permissions import Permission
from node.coordinator.state.auth import api_tokens
from node.errors import Conflict
from node.features.access.sessions.background import SessionService
from node.schema.json_fields import Doc, Envelope, Timestamp

TAG: Final = "SSO"

_CLOCK_SKEW_S: Final = 300.0
"""A revocation outlasts its JWT by this time, because the clocks of the nodes differ."""


_ExpiresAt = Annotated[Timestamp, Doc("When the session expires unless it is renewed.")]
RenewedSession = Annotated[_ExpiresAt, Envelope("Session", "expires_at")]


class NewSession(Struct, frozen=True):
    """A new session with its token."""

    token: Annotated[str, Doc("Send it as `Authorization: Bearer TOKEN`.")]
    expires_at: _ExpiresAt


@Route(
    "POST /v1/sessions",
    "createSession",
    Permission.VIEW,
    statuses=(201,),
    problems=UPDATE_PROBLEMS,
    is_secret=True,
    is_tenantless=True,
)
async def create_session(call: Call) -> NewSession:
    """Exchange an API token or the local credential for a session token with the same permissions.

    The session ends after one hour without a renewal, 12 hours after the login, or when its credential ends.
    """
    credential = await _credential(call)
    parsed = api_tokens.parse(credential)
    if not parsed and not credential.startswith(LOCAL_PREFIX):
        raise Conflict("only an API token or the local credential can start a session; send one of them")
    text, session = await call.node.service(SessionService).create(parsed[0] if parsed else "")
    if parsed:
        call.audit_at_home("")
    return NewSession(text, session.expires_at)


@Route(
    "POST /v1/sessions/current:renew",
    "renewSession",
    Permission.VIEW,
    problems=UPDATE_PROBLEMS,
    is_tenantless=True,
)
async def renew_session(call: Call) -> RenewedSession:
    """Restart the idle timeout of the session that sends this request.

    Other requests do not restart it, because the console also polls while its user is away.
    """
    credential = await _credential(call)
    if not credential.startswith(SESSION_PREFIX):
        raise Conflict("this request has no session token; get one from `POST /v1/sessions`")
    session = await call.node.service(SessionService).renew(credential)
    return session.expires_at


@Route(
    "DELETE /v1/sessions/current", "endSession", Permission.VIEW, problems=UPDATE_PROBLEMS, is_tenantless=True
)
async def end_session(call: Call) -> None:
    """Log out, by revoking the session token or JWT that sends this request.

    Voters reject it as soon as they have the change, and workers within 5 s.
    """
    credential = await _credential(call)
    if credential.startswith(SESSION_PREFIX):
        await call.node.service(SessionService).end(credential)
    elif credential and call.caller.method == "jwt":
        service = call.node.service(SessionService)
        claims = jwt.decode(credential, options={"verify_signature": False})  # The login has verified it.
        left_s = max(float(claims["exp"]) - service.wall(), 0.0)
        await service.revoke_jwt(credential, left_s + LEEWAY_S + _CLOCK_SKEW_S)
    else:
        raise Conflict("this request has no session token or JWT; to end an API token, use `access revoke`")
    call.audit_at_home("")


async def _credential(call: Call) -> str:
    """Return the verified bearer token of the request, or "" if it has none."""
    call.query()
    if call.request.body_exists:
        await call.body()
    header = call.credentials.authorization if call.credentials is not None else None
    return (header or "").partition(" ")[2].strip()
