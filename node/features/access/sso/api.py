"""The /v1/login routes, through which the CLI and the console obtain a user's token.

Callers are not authenticated yet, so requests are rate-limited by IP address. Responses contain credentials and are
never cached or logged. The audit log records logins, renewals, logouts and rejections by the issuer.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Annotated, Final

from msgspec import Meta, Struct

from node.api.auth.authentication import CREDENTIAL_CHARS_MAX, AuthenticatedIdentity, NoRoleAssigned
from node.api.auth.oidc_client import DeviceCode, DeviceLoginPending, OidcClient, OidcLogin
from node.api.auth.origins import OriginPolicy
from node.api.call import Call
from node.api.responses.json_types import render
from node.api.responses.problems import ApiError
from node.api.responses.replies import Reply, as_json
from node.api.router import Route
from node.authorization.caller import Caller, set_caller
from node.authorization.permissions import Permission
from node.coordinator.state.audit.audit_records import CLUSTER, DONE, ReportedCall
from node.coordinator.state.auth.api_tokens import ALL_TENANTS
from node.schema.json_fields import Doc, Envelope, Rounded, Seconds, from_fields

TAG: Final = "SSO"
TAG_ABOUT: Final = (
    "Sessions, and single sign-on (SSO) with OpenID Connect (OIDC), for the CLI and the console"
)

LOGINS_PER_S_MAX: Final = 10.0
"""The rate limit per IP address. The CLI polls every five seconds, and a whole office may share one address."""

_Token = Annotated[str, Meta(min_length=1, max_length=CREDENTIAL_CHARS_MAX)]
_PROBLEMS: Final = (400, 403, 404, 408, 410, 413, 415, 429, 503)
_Fresh = Annotated[
    bool,
    Doc(
        "1 makes the identity provider authenticate the user again, even if they still have a session there."
    ),
]


class DeviceBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The device code of the login to finish."""

    device_code: _Token


class BrowserBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The code and state from the issuer's redirect, and the PKCE verifier."""

    code: _Token
    state: Annotated[str, Meta(max_length=200)]
    verifier: Annotated[str, Meta(min_length=43, max_length=128)]


class RefreshBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The refresh token of the login to renew or end."""

    refresh_token: _Token


class BrowserLogin(Struct, frozen=True):
    """A browser login that has started."""

    address: Annotated[str, Doc("The identity provider's URL to open in the browser.")]
    verifier: Annotated[
        str, Doc("The value to send to `POST /v1/login/browser:finish`. Store it only in the browser tab.")
    ]


class Login(Struct, frozen=True):
    """The credentials of a completed login."""

    token: Annotated[str, Doc("Send it as `Authorization: Bearer TOKEN`.")]
    expires_in_s: Annotated[Seconds, Rounded(3)]
    refresh_token: Annotated[
        str | None,
        Doc("The token to send to `POST /v1/login:renew`. If it is null, the user must log in again."),
    ]
    subject: str


LoginOptions = Annotated[str | None, Envelope("LoginWays", "issuer")]
LoginEnd = Annotated[
    bool, Doc("False if the identity provider did not revoke the token."), Envelope("LoginEnd", "revoked")
]


@Route("GET /v1/login", "getLogin", Permission.OPEN, problems=(400,))
async def get_login_options(call: Call) -> LoginOptions:
    """Get the URL of the OpenID Connect issuer, or null if single sign-on is not configured."""
    call.query()
    issuer = call.node.issuer
    return None if issuer is None else issuer.address


@Route("POST /v1/login/device", "beginDeviceLogin", Permission.OPEN, problems=_PROBLEMS)
async def start_device_login(call: Call, *, fresh: _Fresh = False) -> DeviceCode:
    """Start a device login (RFC 8628), in which the user enters a code in a browser."""
    return await _issuer(call).begin_device(fresh=fresh)


@Route(
    "POST /v1/login/device:finish",
    "finishDeviceLogin",
    Permission.OPEN,
    {202: DeviceLoginPending},
    body=DeviceBody,
    problems=_PROBLEMS,
)
async def finish_device(call: Call) -> Login | Reply:
    """Finish a device login. The status is 202 until the user has entered the code.

    A fresh login gets status 403 if the issuer did not authenticate the user again.
    """
    issuer = _issuer(call)
    with _audit_refusals(call):
        found = await issuer.finish_device((await call.read(DeviceBody)).device_code)
    if isinstance(found, DeviceLoginPending):
        return Reply(as_json(render(found)), status=202)
    return _complete_login(call, found)


@Route("POST /v1/login/browser", "beginBrowserLogin", Permission.OPEN, problems=_PROBLEMS)
async def start_browser_login(call: Call, *, fresh: _Fresh = False) -> BrowserLogin:
    """Start a browser login with PKCE (RFC 7636), and get the URL to send the browser to.

    The issuer redirects back to the requesting page, which must be served by this node.
    """
    address, verifier = await _issuer(call).begin_browser(_redirect_uri(call), fresh=fresh)
    return BrowserLogin(address, verifier)


@Route(
    "POST /v1/login/browser:finish",
    "finishBrowserLogin",
    Permission.OPEN,
    body=BrowserBody,
    problems=_PROBLEMS,
)
async def finish_browser(call: Call) -> Login:
    """Finish a browser login after the issuer's redirect."""
    issuer = _issuer(call)
    body = await call.read(BrowserBody)
    with _audit_refusals(call):
        login = await issuer.finish_browser(
            _redirect_uri(call), code=body.code, state=body.state, verifier=body.verifier
        )
    return _complete_login(call, login)


@Route("POST /v1/login:renew", "renewLogin", Permission.OPEN, body=RefreshBody, problems=_PROBLEMS)
async def renew(call: Call) -> Login:
    """Get a new token before the current one expires.

    If the response has a new refresh token, the old one is no longer valid.
    """
    issuer = _issuer(call)
    with _audit_refusals(call):
        login = await issuer.renew((await call.read(RefreshBody)).refresh_token)
    return _complete_login(call, login)


@Route("POST /v1/login:end", "endLogin", Permission.OPEN, body=RefreshBody, problems=_PROBLEMS)
async def end(call: Call) -> LoginEnd:
    """Log out by revoking the refresh token (RFC 7009), if the issuer supports that.

    The last issued token stays valid until it expires.
    """
    issuer = _issuer(call)
    grants, is_revoked = await issuer.log_out((await call.read(RefreshBody)).refresh_token)
    _audit(call, grants, DONE if grants is not None else "login_expired")
    return is_revoked


def _issuer(call: Call) -> OidcClient:
    """Return the issuer after checking the request's origin and rate limit. Raises `ApiError` or `Overloaded`."""
    call.query()
    issuer = call.node.issuer
    if issuer is None:
        raise ApiError(
            "not_found",
            "SSO is not configured on this node",
            what_to_do="Ask an operator to start every node with `--oidc-issuer` and `--oidc-client-id`. Until "
            "then, ask an admin for an API token (`thaiyyal-node access tokens create NAME`) and set "
            "THAIYYAL_API_TOKEN.",
        )
    _origins(call).check_origin(call.request.headers)
    call.server.rate_limiter.take(
        f"logins from {call.caller.address}", LOGINS_PER_S_MAX, limit="logins_per_s_max"
    )
    return issuer


def _origins(call: Call) -> OriginPolicy:
    return OriginPolicy(call.node.settings.public_urls)


def _redirect_uri(call: Call) -> str:
    """Return the console's URL, as it must be registered with the issuer."""
    return f"{_origins(call).redirect_origin(call.request.headers)}/"


def _complete_login(call: Call, login: OidcLogin) -> Login:
    _audit(call, login.grants, DONE)
    call.server.report_sso_login(login.grants)
    return from_fields(Login, login, subject=login.grants.subject)


@contextmanager
def _audit_refusals(call: Call) -> Iterator[None]:
    """Add what the server's own auditing lacks: the user's name for a 403, and a record for an expired login."""
    try:
        yield
    except NoRoleAssigned as error:
        set_caller(_caller(call, error.identity))
        call.server.report_sso_login(error.identity)
        raise
    except ApiError as error:
        if error.api_code == "login_expired":
            _audit(call, None, error.api_code)
        raise


def _audit(call: Call, grants: AuthenticatedIdentity | None, outcome: str) -> None:
    call.node.report_call(ReportedCall(_caller(call, grants).as_logged(), call.route.name, "", outcome))


def _caller(call: Call, grants: AuthenticatedIdentity | None) -> Caller:
    """Return the caller for an audit record. Unknown users and users of several tenants are logged under
    the cluster.
    """
    grants = grants or AuthenticatedIdentity(call.caller.subject, call.caller.method, {})
    tenant = next(iter(grants.roles)) if len(grants.roles) == 1 else ALL_TENANTS
    return Caller(
        grants.subject,
        CLUSTER if tenant == ALL_TENANTS else tenant,
        "",
        grants.method,
        call.caller.address,
        call.caller.request_id,
    )
