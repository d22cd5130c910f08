"""Queries and mutations of a GraphQL service."""

from __future__ import annotations

from typing import Any, TypedDict

from graphql import GraphQLSyntaxError, NonNullTypeNode, get_operation_ast, parse

from thaiyyal import Code, Connection, ConnectionFailed, Secret, StepContext, StepFailed, step_type
from thaiyyal_kit.bounds import invalid
from thaiyyal_kit.files import as_json
from thaiyyal_kit.sockets import Unanswered, excerpt, writing
from thaiyyal_kit.tls import Tls
from thaiyyal_kit.values import read_json
from thaiyyal_kit.web import Web, checked_headers, header_key

Json = dict[str, Any]


class Result(TypedDict):
    """An answer.

    Attributes:
        data: What was asked for.
        errors: With `partial`, the service's errors.
        extensions: What the service says besides, such as the cost.
    """

    data: dict[str, Any]
    errors: list[dict[str, Any]]
    extensions: dict[str, Any]


class GraphQL(Connection):
    """A GraphQL service over HTTP.

    Attributes:
        url: Such as https://api.example.com/graphql.
        token: Sent as `Authorization: Bearer …`.
        header: A header that takes the token as it is instead, such as X-Api-Key.
        headers: Further headers. They are not secret.
        tls: Whether the certificate of an https address is checked.
        ca: The certificate of an authority of your own, as PEM.
        timeout_s: For one request.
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

    async def ask(self, request: Json, headers: dict[str, str], *, partial: bool) -> Result:
        answer = await self._web.request(
            "POST", self.url, self._headers | headers, as_json(request, "variables").encode()
        )
        result = _result_of(answer.body)
        if answer.status >= 300 and not (answer.status in (400, 422) and result and result["errors"]):
            raise self._web.failure(answer, credential="token")
        if result is None:
            raise Unanswered(f"{self._web.host} answers no GraphQL ({excerpt(answer.body)}): check url")
        if result["errors"] and not (partial and result["data"]):
            raise _failure(result)
        return result


@step_type("graphql.query", effect="read")
async def query(
    *, query: Code, variables: dict[str, Any] | None = None, partial: bool = False, connection: GraphQL
) -> Result:
    """Asks a query.

    Args:
        query: One operation, with its fragments. Values go into `variables`.
        variables: By their names, without the `$`.
        partial: Take an answer that has errors beside its data.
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
    """Runs a mutation. The step's idempotency key is sent as the header Idempotency-Key.

    Args:
        mutation: One operation, with its fragments. Values go into `variables`.
        variables: By their names, without the `$`.
        key_variable: A variable that gets the idempotency key, for services that take it as an argument.
        partial: Take an answer that has errors beside its data.
    """
    key = header_key(ctx)
    request = _request(
        "mutation", mutation, (variables or {}) | ({key_variable: key} if key_variable else {})
    )
    with writing("the mutation"):
        return await connection.ask(request, {"idempotency-key": key}, partial=partial)


def _request(kind: str, document: str, variables: Json) -> Json:
    """A read is repeated without asking, so it must be none that writes. Services ignore a misspelt variable."""
    try:
        operation = get_operation_ast(parse(document, max_tokens=100_000))
    except (GraphQLSyntaxError, RecursionError) as error:
        raise invalid(f"{kind} is no GraphQL: {excerpt(str(error))}") from None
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
    except (ValueError, ArithmeticError, RecursionError):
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


def _failure(result: Result) -> StepFailed:
    said, codes = [], set()
    for error in result["errors"]:
        path, more = error.get("path"), error.get("extensions")
        said.append(
            f"{error.get('message')}"
            + (f" (at {'.'.join(map(str, path))})" if isinstance(path, list) else "")
        )
        codes.add(str(more.get("code") if isinstance(more, dict) else error.get("type")))
    text = f"the service says: {excerpt('; '.join(said))}"
    if result["data"]:
        text += "; other fields may have succeeded, and partial takes such an answer"
    elif any(error.get("path") for error in result["errors"]):
        text += "; fields before it may have run"
    elif codes & {"THROTTLED", "RATE_LIMITED"}:
        return StepFailed(f"{text}; try again later, by a retry policy", code="rate_limited")
    elif codes & {"UNAUTHENTICATED", "invalid-jwt"}:
        return ConnectionFailed(f"{text}; check token", field="token", retryable=False)
    return StepFailed(text, code="refused", retryable=False)
