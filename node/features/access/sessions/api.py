"""/v1/sessions: the console exchanges a credential for a session token, renews it, and logs out."""

from __future__ import annotations

from typing import Final

import jwt

from node.api.auth.authentication import SESSION_PREFIX
from node.api.auth.jwt_tokens import LEEWAY_S
from node.api.auth.local_access import PREFIX as LOCAL_PREFIX
from node.api.openapi.schema import TEXT, TIME, UPDATE_PROBLEMS, Json, object_of
from node.api.responses.render import time_text
from node.api.responses.replies import AnyReply, Reply, as_json
from node.api.router import Route
from node.api.server import Call
from node.authorization.permissions import Permission
from node.coordinator.state.auth import api_tokens
from node.errors import Conflict
from node.feature_levels import LEVEL_0_23
from node.features.access.sessions.background import SessionService

TAG: Final = "login"

_CLOCK_SKEW_S: Final = 300.0
"""A revocation outlasts its JWT by this time, because the clocks of the nodes differ."""


@Route(
    "POST /v1/sessions",
    "createSession",
    Permission.LOOK,
    {201: "NewSession"},
    problems=UPDATE_PROBLEMS,
    is_secret=True,
    is_tenantless=True,
)
async def create_session(call: Call) -> AnyReply:
    """Exchange an API token or the local credential for a session token with the same permissions.

    The session ends after one hour without a renewal, 12 hours after the login, or when its credential ends.
    """
    credential = await _credential(call)
    if parsed := api_tokens.parse(credential):
        call.check_level(LEVEL_0_23, "sessions")
    elif not credential.startswith(LOCAL_PREFIX):
        raise Conflict("only an API token or the local credential can start a session; send one of them")
    text, session = await call.node.service(SessionService).create(parsed[0] if parsed else "")
    return Reply(as_json({"token": text, "expires_at": time_text(session.expires_at)}), status=201)


@Route(
    "POST /v1/sessions/current:renew",
    "renewSession",
    Permission.LOOK,
    {200: "Session"},
    problems=UPDATE_PROBLEMS,
    is_tenantless=True,
)
async def renew_session(call: Call) -> AnyReply:
    """Restart the idle timeout of the session that sends this request.

    Other requests do not restart it, because the console also polls while its user is away.
    """
    credential = await _credential(call)
    if not credential.startswith(SESSION_PREFIX):
        raise Conflict("this request has no session token; get one from `POST /v1/sessions`")
    session = await call.node.service(SessionService).renew(credential)
    return Reply(as_json({"expires_at": time_text(session.expires_at)}))


@Route(
    "DELETE /v1/sessions/current",
    "endSession",
    Permission.LOOK,
    {204: None},
    problems=UPDATE_PROBLEMS,
    is_tenantless=True,
)
async def end_session(call: Call) -> AnyReply:
    """Log out, by revoking the session token or JWT that sends this request.

    Voters reject it as soon as they have the change, and workers within 5 s.
    """
    credential = await _credential(call)
    if credential.startswith(SESSION_PREFIX):
        await call.node.service(SessionService).end(credential)
    elif credential and call.caller.method == "jwt":
        call.check_level(LEVEL_0_23, "revocations of JWTs")
        service = call.node.service(SessionService)
        claims = jwt.decode(credential, options={"verify_signature": False})  # The login has verified it.
        left_s = max(float(claims["exp"]) - service.wall(), 0.0)
        await service.revoke_jwt(credential, left_s + LEEWAY_S + _CLOCK_SKEW_S)
    else:
        raise Conflict("this request has no session token or JWT; to end an API token, use `access revoke`")
    return Reply(b"", status=204, content_type="")


async def _credential(call: Call) -> str:
    """Return the verified bearer token of the request, or "" if it has none."""
    call.query()
    if call.request.body_exists:
        await call.body()
    header = call.credentials.authorization if call.credentials is not None else None
    return (header or "").partition(" ")[2].strip()


_EXPIRES_AT: Final[Json] = {**TIME, "description": "When the session expires unless it is renewed."}

SCHEMAS: Final[dict[str, Json]] = {
    "Session": object_of({"expires_at": _EXPIRES_AT}),
    "NewSession": object_of(
        {
            "token": {**TEXT, "description": "Send it as `Authorization: Bearer TOKEN`."},
            "expires_at": _EXPIRES_AT,
        }
    ),
}
