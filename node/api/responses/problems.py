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


_CHECK_NAME = "Check the id or name, and the tenant"
_SAME_KEY = "Retry with the same idempotency key. If the first request took effect, you get its execution."

CATALOGUE: Final[Mapping[str, ProblemKind]] = {
    "malformed_http": ProblemKind(400, "Malformed HTTP request", "Check that the client sends valid HTTP."),
    "not_json": ProblemKind(
        400, "The body is not JSON", "Send one JSON object. The error shows where parsing failed."
    ),
    "too_deep": ProblemKind(400, "The body is nested too deeply", "Flatten the data."),
    "wrong_type": ProblemKind(400, "A value has the wrong type", "Correct the value named in the error."),
    "unknown_field": ProblemKind(
        400, "Unknown field", "Correct or remove the field. Unknown fields are rejected to catch typos."
    ),
    "missing_field": ProblemKind(400, "A field is missing", "Add the field named in the error."),
    "invalid_value": ProblemKind(400, "Invalid value", "Correct the value named in the error."),
    "invalid_query": ProblemKind(400, "Invalid query string", "Correct the parameter named in the error."),
    "query_invalid": ProblemKind(
        422,
        "Invalid SQL query",
        "Correct the query. `thaiyyal-node analytics tables` lists the tables and columns.",
    ),
    "compensated": ProblemKind(
        409,
        "The execution was compensated",
        "Start it again from its first step, with the command in the error or with `POST /v1/executions/{id}/fork`.",
    ),
    "consent_required": ProblemKind(
        409,
        "The request needs explicit consent",
        "Nothing was changed. If you accept the effect that the error describes, send the request again with the field "
        "in `problems` set to true, such as `resend_unknown` or `repeat_writes`.",
    ),
    "not_recorded": ProblemKind(
        409,
        "The event is not recorded",
        "Request an event up to `last_event`, unless that is 0. `thaiyyal-node executions history` shows all "
        "events.",
    ),
    "not_an_approver": ProblemKind(
        403,
        "You are not an approver",
        "Ask one of the approvers named in the error. `thaiyyal-node access whoami` (`GET /v1/whoami`) shows "
        "your identity.",
    ),
    "reason_needed": ProblemKind(
        403,
        "A reason is required",
        "Give a reason with --why TEXT (header X-Thaiyyal-Reason). The reason is recorded.",
    ),
    "unauthenticated": ProblemKind(401, "Authentication required", WHAT_TO_DO),
    "login_too_old": ProblemKind(
        401,
        "A fresh login is required",
        "Log in again with `thaiyyal-node access login --fresh`, then retry.",
    ),
    "signature_invalid": ProblemKind(
        401, "Invalid signature", "Check that the webhook and the sender use the same secret."
    ),
    "forbidden": ProblemKind(
        403,
        "Not permitted",
        "`thaiyyal-node access whoami` (`GET /v1/whoami`) shows your permissions. If you lack a role, "
        "request it with `thaiyyal-node access request ROLE --why REASON`. If an access rule denies the "
        "request, an admin must change the rule.",
    ),
    "unsigned": ProblemKind(
        403,
        "An access rule requires a signature",
        "Have the workflow signed by the signers that the rule names. You can export it from the editor as a "
        "file to sign.",
    ),
    "signature_unusable": ProblemKind(
        422,
        "Invalid workflow signature",
        "Sign it: `ssh-keygen -Y sign -n thaiyyal-workflow -f KEY FILE`.",
    ),
    "signature_namespace": ProblemKind(
        422,
        "The signature is for another purpose",
        "Sign it again: `ssh-keygen -Y sign -n thaiyyal-workflow -f KEY FILE`.",
    ),
    "signer_unknown": ProblemKind(
        422,
        "Unknown signing key",
        "Check the tenant. An admin can register the key with `thaiyyal-node access keys create NAME KEY.pub`.",
    ),
    "signature_mismatch": ProblemKind(
        422,
        "The file does not match its signature",
        "Send the file exactly as it was signed, or have it signed again.",
    ),
    "rule_failed": ProblemKind(
        403,
        "An access rule cannot be evaluated",
        "Ask an admin to fix the rule named in the error. `thaiyyal-node access rules show` prints the rules.",
    ),
    "cross_origin": ProblemKind(
        403,
        "Cross-origin request rejected",
        "Call the API from the same origin, or from a program instead of a browser.",
    ),
    "agreement_needed": ProblemKind(
        403,
        "Approval required",
        "This request cannot wait for approval. Request a role (`thaiyyal-node access request`), or contact "
        "the owners of the access rules.",
    ),
    "nobody_could_agree": ProblemKind(
        403,
        "Approval required, but nobody can approve",
        "Set up login with an OIDC issuer or with client certificates.",
    ),
    "locked_out": ProblemKind(
        422,
        "These rules would lock you out",
        "Make sure that the rules still allow `access:manage`, then save them again.",
    ),
    "login_refused": ProblemKind(
        403, "The OIDC issuer rejected the login", "Log in again, or ask for an API token."
    ),
    "not_found": ProblemKind(
        404,
        "Not found",
        f"{_CHECK_NAME}. To see what exists, run `thaiyyal-node executions list`, `workflows list` or `kv "
        "list` (`GET /v1/executions`, `/v1/workflows`, `/v1/kv`).",
    ),
    "document_unknown": ProblemKind(
        404, "No such trusted document", "An admin can add it with `thaiyyal-node access documents set FILE`."
    ),
    "no_such_route": ProblemKind(404, "No such route", "`GET /v1/openapi.json` lists the routes."),
    "method_not_allowed": ProblemKind(405, "Method not allowed", "Use a method listed in the Allow header."),
    "request_timeout": ProblemKind(
        408, "The request timed out", "Send the body faster, or send a smaller request."
    ),
    "conflict": ProblemKind(409, "Conflict with the current state", ""),  # the detail describes the conflict
    "key_in_use": ProblemKind(
        409,
        "The business key is in use",
        "Try again after the execution that holds the key has ended. A start can also choose a conflict rule with "
        "`--on-conflict` (`on_conflict`).",
    ),
    "callers_break": ProblemKind(
        409,
        "The change would break callers of this workflow",
        "Fix the callers first, or continue with `--force` (`force`; for a registration, `check_callers: false`).",
    ),
    "data_shared": ProblemKind(
        409,
        "Other people's data would be erased too",
        "`thaiyyal-node privacy erase --dry-run` lists the shared data. To erase it too, add `--shared` "
        '(`"shared": true`).',
    ),
    "not_waiting": ProblemKind(
        409,
        "No step is waiting for this",
        "`thaiyyal-node why ID` (`GET /v1/executions/{id}/why`) shows what the execution is waiting for.",
    ),
    "path_required": ProblemKind(
        409,
        "The decision must specify its loop iteration",
        "Read the request with `thaiyyal-node approvals show ID/STEP@PATH`. Then decide with that `ID/STEP@PATH`, "
        "or with `--path` in `executions signal` (`step` and `path` in the API).",
    ),
    "would_write": ProblemKind(
        409,
        "The run would write to an external system",
        "Nothing has run. List the steps in `send` to allow their writes, or pin their results.",
    ),
    "gone": ProblemKind(410, "No longer waiting", "No further action is needed."),
    "login_expired": ProblemKind(410, "The login has expired", "Log in again."),
    "length_required": ProblemKind(
        411, "Length required", "Send a Content-Length header, or use chunked transfer encoding."
    ),
    "too_large": ProblemKind(413, "Too large", "Reduce the size, or raise the limit named in the error."),
    "address_too_long": ProblemKind(
        414, "The URL is too long", "Shorten the path or query string, and send long values in the body."
    ),
    "unsupported_media_type": ProblemKind(
        415, "Unsupported media type", "Send an uncompressed body with `Content-Type: application/json`."
    ),
    "class_unknown": ProblemKind(
        422, "Unknown data class", "Create it with `thaiyyal-node privacy classes set`."
    ),
    "subject_invalid": ProblemKind(
        422, "Invalid data subject", "A subject must be a string, a number, or a list of up to 16 of them."
    ),
    "master_key_needed": ProblemKind(
        409, "Encrypted data needs a master key", "Start every node with `--master-key-file`."
    ),
    "marks_needed": ProblemKind(
        409, "The workflow's data classification has just changed", "Send the request again."
    ),
    "payload_unknown": ProblemKind(
        422, "Payload not found", "Upload it with `PUT /v1/payloads`, and use it before it expires."
    ),
    "signal_unknown": ProblemKind(
        422, "Unknown signal", "Correct the name. The error lists the valid signal names."
    ),
    "signal_invalid": ProblemKind(
        422,
        "Invalid signal payload",
        "Send the type that the workflow declares. The execution is still waiting.",
    ),
    "handler_unknown": ProblemKind(
        422, "Unknown query or update", "Correct the name. The error lists the valid names."
    ),
    "payload_invalid": ProblemKind(422, "Invalid payload", "Send the type that the handler declares."),
    "query_failed": ProblemKind(
        422, "The query has failed", "The execution is not affected. See `detail` for the cause."
    ),
    "query_not_ready": ProblemKind(
        409, "The query is not available yet", "Try again when the function has declared it."
    ),
    "update_rejected": ProblemKind(
        422,
        "The update was rejected",
        "It has changed nothing. Send a corrected one with a new idempotency key.",
    ),
    "update_failed": ProblemKind(
        422,
        "The update failed",
        "Its handler may have done part of its work. Query the state before you send a new one.",
    ),
    "update_interrupted": ProblemKind(
        409,
        "The update was interrupted",
        "Its handler may have done part of its work. Query the state before you send a new one.",
    ),
    "catalogue_refused": ProblemKind(
        422, "The catalogue was rejected", "Fix the catalogue or the access to it, then try again."
    ),
    "package_invalid": ProblemKind(422, "This package cannot be added", "Fix its wheels, and add it again."),
    "decision_invalid": ProblemKind(
        422,
        "Invalid decision",
        "Correct the payload. The step is still waiting.",
    ),
    "document_invalid": ProblemKind(422, "Invalid GraphQL document", "Fix the listed problems."),
    "request_invalid": ProblemKind(422, "Invalid request", "Fix the listed problems."),
    "workflow_invalid": ProblemKind(
        422,
        "The workflow is not valid",
        "Fix the listed problems. `POST /v1/workflows:validate` returns all of them.",
    ),
    "workflow_graph_invalid": ProblemKind(
        422, "The graph is not valid", "Fix the steps and edges in the listed problems."
    ),
    "inputs_invalid": ProblemKind(
        422,
        "Invalid workflow inputs",
        "Send the inputs that the workflow declares. The listed problems name them.",
    ),
    "sample_invalid": ProblemKind(422, "Invalid sample data", "Fix the listed problems."),
    "values_missing": ProblemKind(
        422,
        "The step needs values that are not available",
        "Pin the values, choose an execution that has them, or run all steps up to this one.",
    ),
    "workflow_too_large": ProblemKind(
        413, "The workflow is too large", "Split the workflow, or raise the limit named in the error."
    ),
    "outside_region": ProblemKind(
        421,
        "This node is in the wrong region",
        "Send the request to a node in a region that the error names.",
    ),
    "overloaded": ProblemKind(
        429, "Too many requests", "Retry after the number of seconds in the Retry-After header."
    ),
    "headers_too_large": ProblemKind(
        431,
        "The headers are too large",
        "Send fewer or shorter headers. An OIDC issuer can be configured to omit groups from its tokens.",
    ),
    "internal": ProblemKind(
        500,
        "Internal error",
        "Try again. If the error persists, report it with the request id and the node's log.",
    ),
    "not_implemented": ProblemKind(501, "Not supported by this node", "The error describes the alternative."),
    "workflow_failed": ProblemKind(502, "The workflow failed", "Inspect the execution named in the error."),
    "not_leader": ProblemKind(
        503, "This node is not the leader", "Retry the request, or send it to the node named in the error."
    ),
    "unavailable": ProblemKind(
        503, "Service unavailable", "Fix the cause if the error names one, then try again."
    ),
    "key_missing": ProblemKind(
        503,
        "This node lacks the master key",
        "Start it with the key that the others have (`--master-key-file`); until then ask one of them. `thaiyyal-node "
        "cluster encryption status` names the keys.",
    ),
    "wrong_partition": ProblemKind(503, "The tenant is moving to another partition", "Retry the request."),
    "outcome_unknown": ProblemKind(503, "The request may or may not have taken effect", _SAME_KEY),
    "too_slow": ProblemKind(
        504,
        "The query timed out",
        "Request less data at a time. `thaiyyal-node status` shows whether any nodes are down.",
    ),
    "storage_full": ProblemKind(
        507,
        "The disk is full",
        "Free up space in the data directory. The node resumes automatically, and no data is lost.",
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
        kind = kind._replace(what_to_do="Raise the budget, or wait until its next day or month starts.")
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
    if status in (421, 503) and "elsewhere" in vars(error):
        document["elsewhere"] = vars(error)["elsewhere"]
    document |= error_location(error)
    if "last_event" in document and code == "not_found":
        document["what_to_do"] = "Request an event from 1 to `last_event`."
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
