"""Queries and mutations of a GraphQL service."""

from __future__ import annotations

import math
from typing import Any, Final, TypedDict

from graphql import GraphQLSyntaxError, NonNullTypeNode, get_operation_ast, parse

from thaiyyal import Code, Connection, ConnectionFailed, Secret, StepContext, StepFailed, step_type
from thaiyyal_kit.bounds import invalid
from thaiyyal_kit.files import as_json
from thaiyyal_kit.retry_after import requested_delay_s, with_retry_after
from thaiyyal_kit.sockets import Unanswered, excerpt, writing
from thaiyyal_kit.tls import Tls
from thaiyyal_kit.values import read_json
from thaiyyal_kit.web import Answer, Web, checked_headers, header_key, rate_limited

Json = dict[str, Any]

_RATE_LIMIT_CODES: Final = frozenset({"THROTTLED", "RATE_LIMIT", "RATE_LIMITED", "RATELIMITED"})


class Result(TypedDict):
    """An answer.

    Attributes:
        data: The `data` of the response.
        errors: The errors in the response, if `partial` is set.
        extensions: The `extensions` of the response, such as the query cost.
    """

    data: dict[str, Any]
    errors: list[dict[str, Any]]
    extensions: dict[str, Any]


class GraphQL(Connection):
    """A GraphQL service over HTTP.

    Attributes:
        url: The endpoint URL, such as https://api.example.com/graphql.
        token: Sent as `Authorization: Bearer …`.
        header: Send the plain token in this header instead, such as X-Api-Key.
        headers: Additional request headers. They are not treated as secrets.
        tls: Whether to verify the server's certificate for an https URL.
        ca: The certificate of a private CA, as PEM text.
        timeout_s: The timeout for each request, in seconds.
    """

    url: str
    token: Secret | None = None
    header: str | None = None
    headers: dict[str, str] | None = None
    tls: Tls = "verify"
    ca: str | None = None
    timeout_s: float = 30

    async def open(self) -> None:
        self._headers = {"content-type": "application/json", "accept": "application/json"}
        self._headers |= checked_headers(self.headers or {}, field="headers")
        if self.token:
            given = {self.header: self.token} if self.header else {"authorization": f"Bearer {self.token}"}
            self._headers |= checked_headers(given, field="token")
        self._web = Web(self, self.url, tls=self.tls, ca=self.ca, timeout_s=self.timeout_s)

    async def close(self) -> None:
        await self._web.close()

    async def test(self) -> str:
        try:
            await self.ask({"query": "{ __typename }"}, {}, partial=False)
        except Unanswered as error:
            raise ConnectionFailed(error.message, field="url") from error
        return f"GraphQL at {self._web.host}, {self._web.security}"

    async def ask(
        self, request: Json, headers: dict[str, str], *, partial: bool, is_mutation: bool = False
    ) -> Result:
        answer = await self._web.request(
            "POST", self.url, self._headers | headers, as_json(request, "variables").encode()
        )
        result = _result_of(answer.body)
        if answer.status >= 300 and not (answer.status in (400, 422) and result and result["errors"]):
            raise self._web.failure(answer, credential="token")
        # Retry-After alone does not prove a refusal here: a service also sends it after accepting work.
        if result is None and answer.has_rate_limit_message:
            raise rate_limited(f"{self._web.host} reports a rate limit ({excerpt(answer.body)})", answer)
        if result is None:
            error = Unanswered(
                f"{self._web.host} did not return a GraphQL response ({excerpt(answer.body)}): check url"
            )
            raise with_retry_after(error, requested_delay_s(answer.headers))
        if result["errors"] and not (partial and result["data"]):
            raise _failure(result, answer, is_mutation=is_mutation)
        return result


@step_type("graphql.query", effect="read")
async def query(
    *, query: Code, variables: dict[str, Any] | None = None, partial: bool = False, connection: GraphQL
) -> Result:
    """Runs a GraphQL query.

    Args:
        query: A single operation with its fragments. Pass values in `variables`.
        variables: The variables by name, without the `$`.
        partial: Accept a response that has errors as well as data.
    """
    return await connection.ask(_request("query", query, variables or {}), {}, partial=partial)


@step_type("graphql.mutate")
async def mutate(
    *,
    mutation: Code,
    variables: dict[str, Any] | None = None,
    key_variable: str | None = None,
    partial: bool = False,
    connection: GraphQL,
    ctx: StepContext,
) -> Result:
    """Runs a GraphQL mutation. The step's idempotency key is sent in the Idempotency-Key header.

    Args:
        mutation: A single operation with its fragments. Pass values in `variables`.
        variables: The variables by name, without the `$`.
        key_variable: The variable that receives the idempotency key, for services that take it as an argument.
        partial: Accept a response that has errors as well as data.
    """
    key = header_key(ctx)
    request = _request(
        "mutation", mutation, (variables or {}) | ({key_variable: key} if key_variable else {})
    )
    with writing("the mutation"):
        return await connection.ask(request, {"idempotency-key": key}, partial=partial, is_mutation=True)


def _request(kind: str, document: str, variables: Json) -> Json:
    """Validate the operation and its variables, and return the request body.

    A query step is retried automatically, so it must not contain a mutation. Variable names are checked here, because
    services ignore a misspelt variable.
    """
    try:
        operation = get_operation_ast(parse(document, max_tokens=100_000))
    except (GraphQLSyntaxError, RecursionError) as error:
        raise invalid(f"{kind} is not valid GraphQL: {excerpt(str(error))}") from None
    if operation is None or operation.operation.value != kind:
        raise invalid(f"give exactly one {kind}: graphql.query takes a query, graphql.mutate a mutation")
    declared = {each.variable.name.value: each for each in operation.variable_definitions or ()}
    if unknown := sorted(variables.keys() - declared.keys()):
        raise invalid(
            f"the {kind} declares no ${unknown[0]}; it has: {', '.join(declared) or 'no variables'}"
        )
    for name, each in declared.items():
        if (
            isinstance(each.type, NonNullTypeNode)
            and each.default_value is None
            and variables.get(name) is None
        ):
            raise invalid(f"the {kind} needs ${name}: give it in variables")
    named = {"operationName": operation.name.value} if operation.name else {}
    return {"query": document, "variables": variables, **named}


def _result_of(body: bytes) -> Result | None:
    try:
        given = read_json(body)
    except ValueError, ArithmeticError, RecursionError:
        return None
    if not isinstance(given, dict) or not (isinstance(given.get("data"), dict) or given.get("errors")):
        return None
    errors = given.get("errors") or []
    return {
        "data": given.get("data") or {},
        "errors": [
            each if isinstance(each, dict) else {"message": each}
            for each in (errors if isinstance(errors, list) else [errors])
        ],
        "extensions": given.get("extensions") or {},
    }


def _failure(result: Result, answer: Answer, *, is_mutation: bool) -> StepFailed:
    said, codes = [], set()
    for error in result["errors"]:
        path, more = error.get("path"), error.get("extensions")
        said.append(
            f"{error.get('message')}"
            + (f" (at {'.'.join(map(str, path))})" if isinstance(path, list) else "")
        )
        codes |= {str(error.get("type")), str(more.get("code") if isinstance(more, dict) else None)}
    text = f"the service says: {excerpt('; '.join(said))}"
    has_run = result["data"] or any(error.get("path") for error in result["errors"])
    # Data can quote a rate limit message, as a GitHub issue might, so only a response without data is searched.
    is_limited = codes & _RATE_LIMIT_CODES or (not result["data"] and answer.reports_rate_limit)
    if is_limited and not (is_mutation and has_run):
        return rate_limited(text, answer, _refill_s(result["extensions"]))
    if result["data"]:
        text += "; other fields may have succeeded, and `partial` accepts such a response"
    elif has_run:
        text += "; fields before it may have run"
    elif codes & {"UNAUTHENTICATED", "invalid-jwt"}:
        return ConnectionFailed(f"{text}; check token", field="token", retryable=False)
    return StepFailed(text, code="refused", retryable=False)


def _refill_s(extensions: Json) -> int:
    """Return the seconds until Shopify's rate limit has enough points for the request, or 0 for other services."""
    try:
        cost = extensions["cost"]
        bucket = cost["throttleStatus"]
        missing = float(cost["requestedQueryCost"]) - float(bucket["currentlyAvailable"])
        return max(math.ceil(missing / float(bucket["restoreRate"])), 0)
    except LookupError, TypeError, ValueError, ArithmeticError:
        return 0
