"""Reads the OAuth errors of an OIDC issuer, and converts them to API errors that say what to fix."""

from __future__ import annotations

import logging
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final, NamedTuple
from urllib.parse import quote_plus

from node.api.auth.authentication import printable
from node.api.responses.problems import ApiError

log = logging.getLogger(__name__)

_CODE_FIELDS: Final = ("error", "error_code", "errorCode")
"""Fields that can hold the error code: the standard one, Google's for quotas, and Okta's."""
_DESCRIPTION_FIELDS: Final = ("error_description", "errorSummary")
_TEXT_CHARS_MAX: Final = 500
_TEMPORARY_CODES: Final = ("temporarily_unavailable", "server_error", "rate_limit_exceeded")

_CHECK_CLIENT: Final = (
    "Ask an operator to compare `--oidc-client-id` and `--oidc-client-secret-file` with the client at the issuer, and "
    "to check that the client's type and settings allow {flow}."
)
_ENABLE_FLOW: Final = "Ask an administrator of the issuer to enable {flow} for this client."
_ALLOW_USER: Final = "Ask an administrator of the issuer to allow your account to use this client."
_ADVICE: Final = {
    "unauthorized_client": f"{_ENABLE_FLOW} If the client has a secret, every node needs `--oidc-client-secret-file`.",
    "unsupported_grant_type": _ENABLE_FLOW,
    "invalid_grant": _ENABLE_FLOW,  # Keycloak can send this code if the device flow is disabled.
    "invalid_scope": "Ask an administrator of the issuer to allow this client to request the scopes {scopes}.",
    "access_denied": _ALLOW_USER,
    "admin_policy_enforced": _ALLOW_USER,
    "org_internal": _ALLOW_USER,
}


class OAuthError(NamedTuple):
    """An error response. `text` holds its code and description, and is safe to display and to log."""

    code: str
    text: str
    is_temporary: bool


def read_error(status: int, body: Mapping[str, Any], secrets: Iterable[str]) -> OAuthError | None:
    """Return the error in a response, if any. `secrets` are masked, because some issuers quote the request."""
    code = next((str(body[name]) for name in _CODE_FIELDS if body.get(name)), None)
    if code is None:
        return None
    text = ": ".join([code, *(str(body[name]) for name in _DESCRIPTION_FIELDS if body.get(name))])
    for secret in filter(None, secrets):
        text = text.replace(quote_plus(secret), "***").replace(secret, "***")
    is_temporary = status == 429 or status >= 500 or code in _TEMPORARY_CODES
    return OAuthError(code, printable(text, _TEXT_CHARS_MAX), is_temporary)


def grant_refusal(error: OAuthError) -> ApiError | None:
    """Return the API error if the token endpoint refused one user's login, and None if it refused the client."""
    match error.code:
        case "access_denied" | "authorization_declined":
            return ApiError(
                "login_refused",
                f"the login was denied ({error.text})",
                what_to_do="Log in again, and approve the request in the browser. If you did approve it, ask an "
                "administrator of the issuer for access to this client.",
            )
        case "expired_token":
            return ApiError("login_expired", f"the code was not entered in time ({error.text})")
        case "invalid_grant":
            return ApiError("login_expired", f"the issuer no longer accepts this login ({error.text})")
    return None


def client_refusal(
    error: OAuthError, *, issuer: str, client_id: str, flow: str, scopes: Sequence[str]
) -> ApiError:
    """Log a refusal that is caused by the configuration, and return its API error."""
    log.warning(
        "the OIDC issuer rejected the client", extra={"event": "api.oidc_refused", "reason": error.text}
    )
    return ApiError(
        "login_refused",
        f"{issuer} refused {flow} for the client {client_id}: {error.text}",
        what_to_do=_ADVICE.get(error.code, _CHECK_CLIENT).format(flow=flow, scopes=", ".join(scopes)),
    )
