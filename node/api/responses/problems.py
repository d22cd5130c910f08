"""Renders errors as application/problem+json (RFC 9457).

    {"type": "urn:thaiyyal-node:problem:not_found", "title": "Not found", "status": 404, "code": "not_found",
     "detail": …, "what_to_do": …, "problems": [{"path", "message", "code"}], "request_id": …}

`detail` says what happened and why. Clients match on the stable `code`, because the texts may change. `CATALOGUE` lists
all codes, and is part of the OpenAPI document.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

from msgspec import json as msgspec_json

from node.api.auth.authentication import WHAT_TO_DO
from node.errors import (
    LoginTooOld,
    NotLeader,
    Overloaded,
    Problem,
    RequestInvalid,
    ThaiyyalError,
    Unavailable,
    error_location,
)

PROBLEM_TYPE: Final = "application/problem+json"


class ProblemKind(NamedTuple):
    """The HTTP status, title and default advice of one error code."""

    status: int
    title: str
    what_to_do: str


_CHECK_NAME = "Check the id or the name, and the tenant"
_SAME_KEY = "Repeat the request under the same idempotency key; if it did take effect you get that execution."

CATALOGUE: Final[Mapping[str, ProblemKind]] = {
    "malformed_http": ProblemKind(400, "Not an HTTP request", "Check what the client sends."),
    "not_json": ProblemKind(400, "The body is not JSON", "Send one JSON object; the detail names the place."),
    "too_deep": ProblemKind(400, "The body is nested too deeply", "Flatten the data."),
    "wrong_type": ProblemKind(400, "A value has the wrong type", "Correct the value that the problem names."),
    "unknown_field": ProblemKind(
        400, "Unknown field", "Correct the name or remove it; unknown fields are refused so that typos show."
    ),
    "missing_field": ProblemKind(400, "A field is missing", "Add the field that the problem names."),
    "invalid_value": ProblemKind(400, "A value is not allowed", "Correct the value that the problem names."),
    "invalid_query": ProblemKind(
        400, "The query string is wrong", "Correct the parameter that the problem names."
    ),
    "query_invalid": ProblemKind(
        422, "The SQL cannot be run", "Correct it; `thaiyyal-node analytics tables` shows tables and columns."
    ),
    "not_recorded": ProblemKind(
        409,
        "This moment is not recorded",
        "Ask for an event up to `last_event`, if that is not 0; `thaiyyal-node executions history` shows all events.",
    ),
    "not_an_approver": ProblemKind(
        403,
        "Not yours to decide",
        "Ask one of those that the detail names; `thaiyyal-node access whoami` (`GET /v1/whoami`) says who you are.",
    ),
    "reason_needed": ProblemKind(
        403, "This needs a reason", "Say why, with --why TEXT (header X-Thaiyyal-Reason); it is recorded."
    ),
    "unauthenticated": ProblemKind(401, "Nobody is logged in", WHAT_TO_DO),
    "login_too_old": ProblemKind(
        401,
        "This needs a fresh login",
        "Log in again, with `thaiyyal-node access login --fresh`, and repeat it.",
    ),
    "signature_invalid": ProblemKind(
        401, "The signature does not fit", "Compare the secret here with the sender's."
    ),
    "forbidden": ProblemKind(
        403,
        "Not permitted",
        "`thaiyyal-node access whoami` (`GET /v1/whoami`) says what you may do. Where a role is missing, "
        "`thaiyyal-node access request ROLE --why REASON` asks an admin for it; against a rule only its change helps.",
    ),
    "unsigned": ProblemKind(
        403,
        "A rule asks for a signature",
        "Have it signed by those whom the rule names; the editor's drawing can be exported as a file for that.",
    ),
    "signature_unusable": ProblemKind(
        422,
        "This is no signature that counts",
        "Sign it: `ssh-keygen -Y sign -n thaiyyal-workflow -f KEY FILE`.",
    ),
    "signature_namespace": ProblemKind(
        422,
        "The signature is for something else",
        "Sign it again: `ssh-keygen -Y sign -n thaiyyal-workflow -f KEY FILE`.",
    ),
    "signer_unknown": ProblemKind(
        422,
        "The key is nobody's here",
        "Check the tenant; an admin says whose key it is by `thaiyyal-node access keys create NAME KEY.pub`.",
    ),
    "signature_mismatch": ProblemKind(
        422, "The file is not what was signed", "Send the file as it was signed, or have it signed again."
    ),
    "rule_failed": ProblemKind(
        403,
        "A rule cannot be evaluated",
        "An admin mends the rule that the detail names: `thaiyyal-node access rules show`.",
    ),
    "cross_origin": ProblemKind(
        403, "Refused for another origin", "Call the API from the same origin, or from a program."
    ),
    "agreement_needed": ProblemKind(
        403,
        "Others have to agree",
        "This cannot wait for that: ask for a role (`thaiyyal-node access request`), or those who write the rules.",
    ),
    "nobody_could_agree": ProblemKind(
        403,
        "Others have to agree, and nobody could",
        "Let people log in by an issuer, or by client certificates.",
    ),
    "locked_out": ProblemKind(
        422, "These rules would lock you out", "Leave a way to `access:manage`, and put them again."
    ),
    "login_refused": ProblemKind(
        403, "The issuer lets nobody in by this", "Log in again, or ask for an API token."
    ),
    "not_found": ProblemKind(
        404,
        "Not found",
        f"{_CHECK_NAME}; `thaiyyal-node executions list`, `workflows list` and `kv list` show what "
        "there is (`GET /v1/executions`, `/v1/workflows`, `/v1/kv`).",
    ),
    "document_unknown": ProblemKind(
        404, "No such trusted document", "An admin trusts it by `thaiyyal-node access documents set FILE`."
    ),
    "no_such_route": ProblemKind(404, "No such route", "`GET /v1/openapi.json` lists the routes."),
    "method_not_allowed": ProblemKind(405, "Method not allowed", "Use a method that the Allow header names."),
    "request_timeout": ProblemKind(
        408, "The request came too slowly", "Send the body faster, or in a smaller request."
    ),
    "conflict": ProblemKind(409, "Does not fit the present state", ""),  # the detail describes the conflict
    "callers_break": ProblemKind(
        409,
        "Those who start this workflow would break",
        "Mend them first, or go on with `--force` (`force`; for a registration, without `check_callers`).",
    ),
    "data_shared": ProblemKind(
        409,
        "Other people's data would be erased too",
        '`thaiyyal-node privacy erase --dry-run` lists where; with `--shared` (`"shared": true`) it goes along.',
    ),
    "not_waiting": ProblemKind(
        409,
        "No step takes that now",
        "`thaiyyal-node why ID` (`GET /v1/executions/{id}/why`) says what waits.",
    ),
    "path_required": ProblemKind(
        409,
        "The decision must name its round",
        "Read the request with `thaiyyal-node approvals show ID/STEP@PATH`. Then send the decision with `--path` "
        "(`step` and `path` in the API).",
    ),
    "would_write": ProblemKind(
        409,
        "This would change something outside",
        "Nothing has run. Name the steps in `send` to let them write, or pin their results.",
    ),
    "gone": ProblemKind(410, "Nobody waits for this", "Nothing is to be done here any more."),
    "login_expired": ProblemKind(410, "The login is over", "Log in again."),
    "length_required": ProblemKind(411, "Length required", "Send Content-Length or chunks."),
    "too_large": ProblemKind(413, "Too large", "Make it smaller, or raise the limit that the detail names."),
    "address_too_long": ProblemKind(
        414, "The address is too long", "Send a shorter path or query; long values go into a body."
    ),
    "unsupported_media_type": ProblemKind(
        415, "Unsupported media type", "Send `Content-Type: application/json`, not compressed."
    ),
    "class_unknown": ProblemKind(
        422, "The tenant has no such class of data", "Make it by `thaiyyal-node privacy classes set`."
    ),
    "subject_invalid": ProblemKind(
        422, "A subject names nobody, or too many", "It is a text or a number, or a list of up to 16."
    ),
    "master_key_needed": ProblemKind(
        409, "What is sealed needs a master key", "Start every node with `--master-key-file`."
    ),
    "marks_needed": ProblemKind(
        409, "The marks of the workflow have just changed", "Send the request again."
    ),
    "payload_unknown": ProblemKind(
        422, "A payload is not stored", "Upload it by `PUT /v1/payloads`, then name it within its time."
    ),
    "signal_unknown": ProblemKind(
        422, "No step waits for this signal", "Correct the name; the detail has those that there are."
    ),
    "catalogue_refused": ProblemKind(
        422, "The catalogue is not taken", "Mend the catalogue, or the way to it, and ask again."
    ),
    "package_invalid": ProblemKind(
        422, "This package cannot be added", "Correct its wheels, and add it again."
    ),
    "decision_invalid": ProblemKind(
        422,
        "This decides nothing",
        "Correct the payload; the step waits on.",
    ),
    "document_invalid": ProblemKind(
        422, "This is no valid document of GraphQL", "Correct what the problems name."
    ),
    "request_invalid": ProblemKind(
        422, "The request cannot be carried out", "Correct what the problems name."
    ),
    "workflow_invalid": ProblemKind(
        422,
        "The workflow is not valid",
        "Correct what the problems name; `POST /v1/workflows:validate` lists all.",
    ),
    "workflow_graph_invalid": ProblemKind(
        422, "The graph is not valid", "Correct the nodes and edges that the problems name."
    ),
    "inputs_invalid": ProblemKind(
        422,
        "The inputs do not fit the workflow",
        "Send the inputs that the workflow declares; the problems name them.",
    ),
    "sample_invalid": ProblemKind(
        422, "The sample does not fit", "Correct it at the places that `problems` names."
    ),
    "values_missing": ProblemKind(
        422,
        "The step needs values that are not known",
        "Pin them, name an execution that has them, or try all up to the step.",
    ),
    "workflow_too_large": ProblemKind(
        413, "The workflow is too large", "Split it, or raise the limit that the detail names."
    ),
    "overloaded": ProblemKind(429, "Too much at once", "Come back after the seconds in Retry-After."),
    "headers_too_large": ProblemKind(
        431,
        "The headers are too large",
        "Send fewer or shorter ones; an issuer can leave groups out of its tokens.",
    ),
    "internal": ProblemKind(
        500, "A fault of the node", "Repeat it; if it stays, report the request id and the node's log."
    ),
    "not_implemented": ProblemKind(501, "Not offered by this node", "The detail says what takes its place."),
    "workflow_failed": ProblemKind(
        502, "The workflow failed", "Look at the execution that the detail names."
    ),
    "not_leader": ProblemKind(
        503, "This node does not lead", "Repeat it, or send it to the node in the detail."
    ),
    "unavailable": ProblemKind(
        503, "Not possible now", "Mend what the detail names, if it names something; then repeat it."
    ),
    "key_missing": ProblemKind(
        503,
        "This node lacks the master key",
        "Start it with the key that the others have (`--master-key-file`); until then ask one of them. `thaiyyal-node "
        "encryption status` names the keys.",
    ),
    "outcome_unknown": ProblemKind(503, "It may or may not have taken effect", _SAME_KEY),
    "too_slow": ProblemKind(
        504,
        "The query's time is over",
        "Ask for less at once; `thaiyyal-node status` says if nodes are down.",
    ),
    "storage_full": ProblemKind(
        507,
        "The disk is full",
        "Free space in the data directory; the node goes on by itself. Nothing is lost.",
    ),
}


class ApiError(ThaiyyalError):
    """An error of the HTTP layer, such as an unknown route, a wrong method or an unsupported media type."""

    definite = True

    def __init__(
        self,
        code: str,
        message: str,
        *,
        problems: Sequence[Problem] = (),
        headers: Mapping[str, str] | None = None,
        what_to_do: str = "",
    ) -> None:
        super().__init__(message)
        self.api_code = code
        self.problems = tuple(problems)
        self.headers = headers or {}
        self.what_to_do = what_to_do


def invalid_value(path: str, message: str) -> ApiError:
    """Build the error for an invalid value in the body or the URL path."""
    return ApiError("invalid_value", f"{path}: {message}", problems=[Problem(path=path, message=message)])


def invalid_query(name: str, message: str) -> ApiError:
    """Build the error for an invalid query parameter."""
    problem = Problem(path=f"?{name[:100]}", message=message, code="invalid_query")
    return ApiError("invalid_query", f"query parameter {name[:100]}: {message}", problems=[problem])


class ProblemReply(NamedTuple):
    """The status, body and extra headers of an error response."""

    status: int
    body: bytes
    headers: Mapping[str, str]


def problem_reply(error: ThaiyyalError, request_id: str) -> ProblemReply:
    """Build the response for a request that failed with `error`."""
    document, headers = _document(error)
    document["request_id"] = request_id
    return ProblemReply(document["status"], msgspec_json.encode(document) + b"\n", headers)


def problem_object(error: ThaiyyalError) -> dict[str, Any]:
    """Return the problem document for an error, such as for one entry of a batch response."""
    return _document(error)[0]


def _document(error: ThaiyyalError) -> tuple[dict[str, Any], Mapping[str, str]]:
    code, status, problems, headers = _facts(error)
    kind = CATALOGUE.get(code) or CATALOGUE["request_invalid" if status < 500 else "internal"]
    # the message already names the right list command
    if code == "not_found" and "`thaiyyal-node " in error.message:
        kind = kind._replace(what_to_do=f"{_CHECK_NAME}.")
    if isinstance(error, Overloaded) and error.limit == "budget":
        kind = kind._replace(what_to_do="Have the budget raised, or come back in its next day or month.")
    document: dict[str, Any] = {
        "type": f"urn:thaiyyal-node:problem:{code}",
        "title": kind.title,
        "status": status,
        "code": code,
        "detail": _utf8_safe(error.message),
        "what_to_do": getattr(error, "what_to_do", "") or kind.what_to_do,
    }
    if isinstance(error, Overloaded | Unavailable) and (limit := getattr(error, "limit", None)):
        document["limit"] = limit
    if isinstance(error, Overloaded):
        document["retry_after_s"] = error.retry_after_s
    if isinstance(error, NotLeader) and error.leader_id is not None:
        document["leader_id"] = error.leader_id
    if status == 503 and "elsewhere" in vars(error):
        document["elsewhere"] = vars(error)["elsewhere"]
    document |= error_location(error)
    if "last_event" in document and code == "not_found":
        document["what_to_do"] = "Ask for an event from 1 to `last_event`."
    if problems:
        document["problems"] = [
            {"path": _utf8_safe(p.path), "message": _utf8_safe(p.message), "code": p.code or code}
            for p in problems
        ]
    return document, headers


def _utf8_safe(text: str) -> str:
    """Replace characters that UTF-8 cannot encode. Errors quote headers, which may contain any bytes."""
    return text if text.isascii() else text.encode("utf-8", "replace").decode()


def _facts(error: ThaiyyalError) -> tuple[str, int, tuple[Problem, ...], Mapping[str, str]]:
    if isinstance(error, ApiError):
        return error.api_code, CATALOGUE[error.api_code].status, error.problems, error.headers
    if isinstance(error, RequestInvalid):
        code = error.detail_code if error.detail_code in CATALOGUE else error.code
        return code, error.status, error.problems, {}
    if isinstance(error, Overloaded):
        return error.code, error.http_status, (), {"Retry-After": str(max(1, round(error.retry_after_s)))}
    if isinstance(error, LoginTooOld):
        challenge = f'error="insufficient_user_authentication", max_age="{error.max_age_s}"'
        return error.code, 401, (), {"WWW-Authenticate": f'Bearer realm="thaiyyal-node", {challenge}'}
    if error.http_status == 401:
        return error.code, 401, (), {"WWW-Authenticate": 'Bearer realm="thaiyyal-node"'}
    if error.http_status == 503:
        wait_s = error.retry_after_s if isinstance(error, Unavailable) else 1.0
        return error.code, 503, (), {"Retry-After": str(max(1, math.ceil(wait_s)))}
    return error.code, error.http_status, (), {}
