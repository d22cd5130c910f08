"""Converts `call` tasks: HTTP, OpenAPI, and the functions in `use`. Each credential is replaced with a secret."""

from __future__ import annotations

import json
import re
from dataclasses import replace
from typing import Any, Final

from node.features.importers.converters.builder import UniqueNameGenerator
from node.features.importers.converters.report import ImportPrerequisite, Tree, escape_templates
from node.features.importers.converters.serverless.expressions import (
    parenthesize,
    program_of,
    to_step_data,
    unwrap_expression,
)
from node.features.importers.converters.serverless.paths import ERROR, Outcomes
from node.features.importers.converters.serverless.syntax import (
    UnsupportedTaskError,
    escape_pointer,
    fields_of,
    text_of,
)
from node.features.importers.converters.serverless.task_builder import ServerlessTaskBuilder

_METHODS: Final = ("GET", "POST", "PUT", "PATCH", "DELETE", "HEAD", "OPTIONS")
_ARGUMENTS: Final = {
    "http": ("method", "endpoint", "headers", "query", "body", "output", "redirect"),
    "openapi": ("document", "operationId", "parameters", "authentication", "output", "redirect"),
}
_PLACEHOLDER: Final = re.compile(r"\{([^{}]+)\}")
_REFERENCE_PATTERN: Final = r"\$secrets((?:\.[A-Za-z_]\w*){1,2})"
_WITH_SECRET: Final = re.compile(
    rf'(?:"([^"\\]*)"\s*\+\s*)?{_REFERENCE_PATTERN}|"([^"\\]*)\\\(\s*{_REFERENCE_PATTERN}\s*\)"', re.ASCII
)
_OPERATION: Final = """\
(if type == "string" then fromjson end) as $api
| def resolved: if .["$ref"] then .["$ref"] as $to | $api | getpath($to | split("/")[1:]) end;
(first($api.paths | to_entries[] | .key as $path | .value as $item | $item | to_entries[]
    | select(.value | objects | .operationId == $operation)
    | {$path, method: .key, body: .value.requestBody,
       takes: [($item.parameters, .value.parameters) | arrays[] | resolved]})
  // error("the document has no operation \\($operation)")) as $found
| def given($place):
    [$found.takes[] | select(.in == $place) | .name | select(in($parameters)) | {(.): $parameters[.]}] | add // {};
($address | capture("^(?<scheme>[^:]+)://(?<host>[^/?#]+)")) as $origin
| (if $api.swagger then "\\($api.schemes[0] // $origin.scheme)://\\($api.host // $origin.host)\\($api.basePath // "")"
   else ($api.servers[0] // {url: "/"}) as $server
     | $server.url | gsub("[{](?<name>[^}]+)[}]"; $server.variables[.name].default)
     | if test("://") then . elif startswith("/") then "\\($origin.scheme)://\\($origin.host)\\(.)"
       else ($address | sub("[^/]*$"; "")) + . end
   end) as $base
| {method: ($found.method | ascii_upcase),
   url: (($base | rtrimstr("/")) + ($found.path | gsub("[{](?<name>[^}]+)[}]";
     .name as $name | $parameters[$name]
     | if . == null then error("the parameter \\($name) is missing") end | tostring | @uri))),
   query: given("query"),
   headers: (given("header") | map_values(tostring)),
   body: (if $found.body then $parameters | if has("body") then .body else delpaths([$found.takes[] | [.name]]) end
          else [given("body")[]][0] end)}"""
"""A jq program that builds an operation's request from a Swagger 2 or OpenAPI 3 document."""


def call(task: ServerlessTaskBuilder) -> Outcomes | None:
    name, given = text_of(task.definition["call"], "call"), task.definition.get("with")
    if name in ("http", "openapi"):
        (_http if name == "http" else _openapi)(task, fields_of(given, "with", _ARGUMENTS[name]))
        return None
    if name in ("asyncapi", "grpc", "mcp", "a2a"):
        raise UnsupportedTaskError(
            f"No built-in step supports {name}: use a step from a package, or a Python step."
        )
    if re.search("[:@/]", name):
        raise UnsupportedTaskError(
            "Its function is in a catalog, and the importer does not fetch external files."
        )
    if name in task.scope.functions:
        raise UnsupportedTaskError("Its function calls itself.")
    function = fields_of(task.file.resolve("functions", name), name)
    if given is not None:
        task.set_data(task.jq("with", program_of(given)))
    scope = replace(task.scope, functions=(*task.scope.functions, name))
    return task.file.task(name, f"/use/functions/{escape_pointer(name)}", function, task.cursor, scope)


class _RequestFields:
    """Collects the jq expressions in a request's fields, so that one preceding step can evaluate them all."""

    def __init__(self, task: ServerlessTaskBuilder) -> None:
        self._task = task
        self._step = task.paths.flow.new_id(task.name_hint("values"))
        self._expressions: list[str] = []

    def convert(self, value: Any) -> Any:
        return to_step_data(value, self._template)

    def _template(self, expression: str) -> str:
        found = _WITH_SECRET.fullmatch(expression)
        if found is None:
            return f"{{{{ {self.expression(expression)} }}}}"
        secret = self.expression(f"$secrets{found[2] or found[4]}")
        return f"{escape_templates(found[1] or found[3] or '')}{{{{ {secret} }}}}"

    def expression(self, expression: str) -> str:
        """Register a jq expression, and return the native expression for its result."""
        if found := re.fullmatch(_REFERENCE_PATTERN, expression):
            return self.secret(found[1], f"`$secrets{found[1]}` in the file.")
        self._expressions.append(expression)
        return f"node.{self._step}[{len(self._expressions) - 1}]"

    def secret(self, name_hint: str, about: str) -> str:
        name = UniqueNameGenerator(fallback_prefix="secret").new(name_hint).upper()
        self._task.paths.flow.builder.require(ImportPrerequisite("secret", name, about))
        return f"secrets.{name}"

    def credential(self, value: Any, what: str) -> str:
        """Return an expression for a credential. A hard-coded one is replaced with a secret."""
        if (expression := unwrap_expression(value)) is not None:
            return self.expression(expression)
        task = self._task
        task.notes.append(f"Its {what} becomes a secret that you must set.")
        known = task.file.credentials
        if text_of(value, what) not in known:
            name_hint = f"{task.paths.flow.id[:20]} {task.name[:20]} {what}"
            known[value] = task.file.secret_names.new(name_hint)
        return self.secret(known[value], f"The {what} that {task.name} has in the file.")

    def text(self, value: Any, what: str) -> str:
        expression = unwrap_expression(value)
        return json.dumps(text_of(value, what)) if expression is None else self.expression(expression)

    def url(self, uri: Any) -> str:
        """Convert a URI template, in which `{name}` refers to a field of the task's input."""
        if unwrap_expression(uri) is not None:
            return str(self.convert(uri))
        parts = _PLACEHOLDER.split(text_of(uri, "endpoint"))
        parts[::2] = escape_templates(parts[::2])
        parts[1::2] = [f'{{{{ {self._task.input}[{json.dumps(name)}] ?? "" }}}}' for name in parts[1::2]]
        return "".join(parts)

    def compute(self) -> None:
        """Add the step that evaluates the collected expressions. Call this after converting all fields."""
        if self._expressions:
            each = ", ".join(f"[{parenthesize(expression)}][0]" for expression in self._expressions)
            self._task.jq("values", f"[{each}]", step_id=self._step)


def _endpoint(endpoint: Any) -> tuple[Any, Any]:
    """Return the endpoint's URI and authentication."""
    if isinstance(endpoint, str):
        return endpoint, None
    fields = fields_of(endpoint, "endpoint", ("uri", "authentication"))
    return fields.get("uri"), fields.get("authentication")


def _http(task: ServerlessTaskBuilder, given: Tree) -> None:
    uri, authentication = _endpoint(given.get("endpoint"))
    fields = _RequestFields(task)
    authorization = _authorization(task, fields, authentication)
    method = text_of(given.get("method"), "method")
    if (computed := unwrap_expression(method)) is not None:
        method = f"{{{{ upper({fields.expression(computed)}) }}}}"
    elif (method := method.upper()) not in _METHODS:
        raise UnsupportedTaskError(f"The HTTP method {method[:20]} is not supported.")
    data = {"method": method, "url": fields.url(uri)}
    data |= {
        key: fields.convert(given[key]) for key in ("headers", "query", "body") if given.get(key) is not None
    }
    fields.compute()
    _add_request_with_output(task, given, data, authorization)


def _openapi(task: ServerlessTaskBuilder, given: Tree) -> None:
    uri, authentication = _endpoint(
        fields_of(given.get("document"), "document", ("name", "endpoint")).get("endpoint")
    )
    fields = _RequestFields(task)
    for_document, authorization = (
        _authorization(task, fields, authentication),
        _authorization(task, fields, given.get("authentication")),
    )
    url = fields.url(uri)
    parameters = fields.convert(given.get("parameters") or {})
    if "secrets." in json.dumps([parameters, url]):
        raise UnsupportedTaskError(
            "One of its parameters is a secret, which a step other than the request would expose."
        )
    fields.compute()
    document = _add_request(task, "document", _with_authorization({"url": url}, for_document))
    if re.search(r"\.ya?ml(\?|$)", url):
        task.cursor = replace(
            task.paths.add_value(task.cursor, task.name_hint("text"), f"text({document})"),
            data=task.cursor.data,
        )
        document = task.step("api", "parse", {"input_type": "YAML"}, error_kind="communication")
    variables = {
        "operation": escape_templates(text_of(given.get("operationId"), "operationId")),
        "parameters": parameters,
        "address": re.sub(r"(?<=//)[^/@]*@|\?[^{}]*$", "", url),
    }
    program = {"program": _OPERATION, "input": f"{{{{ {document} }}}}", "variables": variables}
    request = task.step("request", "jq.run", program, error_kind="communication")
    task.notes.append(
        "Each run reads the document, and sends path, query and header parameters and a JSON body."
    )
    _add_request_with_output(
        task,
        given,
        {key: f"{{{{ {request}.{key} }}}}" for key in ("method", "url", "query", "headers", "body")},
        authorization,
    )


def _with_authorization(data: Tree, authorization: str) -> Tree:
    if not authorization:
        return data
    headers = data.get("headers", {})
    if isinstance(headers, str):
        return {
            **data,
            "headers": f"{{{{ merge({headers.strip('{ }')} ?? {{}}, {{Authorization: {authorization}}}) }}}}",
        }
    return {
        **data,
        "headers": {**fields_of(headers, "headers"), "Authorization": f"{{{{ {authorization} }}}}"},
    }


def _add_request_with_output(
    task: ServerlessTaskBuilder, given: Tree, data: Tree, authorization: str
) -> None:
    output = given.get("output", "content")
    if output not in ("content", "response", "raw"):
        raise UnsupportedTaskError("Its `output` is not content, response or raw.")
    timeout_s = task.timeout_s()
    sent = _with_authorization(data, authorization) | ({} if timeout_s is None else {"timeout": timeout_s})
    task.notes.append("Redirects are followed.")
    if output == "response":
        response = _add_request(task, "", sent | {"response": "full"})
        shown = {"method": data["method"], "uri": data["url"], "headers": data.get("headers", {})}
        values = {"request": _without_secrets(shown), "statusCode": f"{{{{ {response}.status }}}}"}
        values |= {"headers": f"{{{{ {response}.headers }}}}", "content": f"{{{{ {response}.body }}}}"}
        task.set_data(task.step("response", "set", {"values": values}))
    elif output == "raw":
        task.notes.append("A JSON response is re-serialized before it is encoded as base64.")
        body = _add_request(task, "", sent)
        task.set_data(f'base64(type({body}) == "bytes" ? {body} : text({body}))')
    else:
        task.set_data(_add_request(task, "", sent))


def _without_secrets(value: Any) -> Any:
    if isinstance(value, dict):
        return {key: _without_secrets(each) for key, each in value.items()}
    return re.sub(r"\{\{ secrets\.(\w+) \}\}", r"[secret \1]", value) if isinstance(value, str) else value


def _add_request(task: ServerlessTaskBuilder, part: str, data: Tree) -> str:
    """Add an `http` step, and return the expression for its response.

    Inside a `try`, the error of a failed request includes the response status.
    """
    if not task.scope.is_caught:
        return task.step(part, "http", data)
    all_statuses = {"response": "full", "expected_statuses": ["2xx", "3xx", "4xx", "5xx"]}
    response = task.step(part, "http", data | all_statuses, error_kind="communication")
    task.cursor, refused = task.paths.branch(
        task.cursor, task.name_hint(f"{part} is ok"), f"{response}.status < 300"
    )
    error = task.error(
        "communication", f'"the response has the status " + {response}.status', f"{response}.status"
    )
    task.add_early_exits({ERROR: [task.paths.add_value(refused, task.name_hint(f"{part} refused"), error)]})
    return response if "response" in data else f"{response}.body"


def _authorization(task: ServerlessTaskBuilder, fields: _RequestFields, authentication: Any) -> str:
    """Return the expression for the `Authorization` header, or an empty string if there is none."""
    policy = fields_of(task.file.resolve("authentications", authentication), "authentication")
    if "use" in policy:
        policy = fields_of(task.file.resolve("authentications", policy["use"]), "authentication")
    if not policy:
        return ""
    ((scheme, given), *others) = policy.items()
    if others or scheme not in ("basic", "bearer", "oauth2", "oidc"):
        raise UnsupportedTaskError(f"Authentication with {', '.join(policy)[:40]} is not supported.")
    given = fields_of(given, scheme)
    if scheme in ("oauth2", "oidc"):
        return f'"Bearer " + {_token(task, scheme, given)}.access_token'
    if "use" in given:
        name = text_of(given["use"], "use")
        given = {
            key: f"${{ $secrets.{UniqueNameGenerator().new(name)}.{key} }}"
            for key in ("username", "password", "token")
        }
    if scheme == "bearer":
        return f'"Bearer " + {fields.credential(given.get("token"), "token")}'
    user, password = (
        fields.text(given.get("username"), "username"),
        fields.credential(given.get("password"), "password"),
    )
    return f'"Basic " + base64({user} + ":" + {password})'


def _token(task: ServerlessTaskBuilder, scheme: str, given: Tree) -> str:
    if "use" in given:
        raise UnsupportedTaskError(
            f"Its {scheme} settings are stored in a secret, which the importer cannot read."
        )
    fields_of(
        given,
        scheme,
        ("authority", "endpoints", "grant", "client", "scopes", "audiences", "username", "password"),
    )
    if given.get("grant") not in ("client_credentials", "password"):
        raise UnsupportedTaskError("Only the grants client_credentials and password are carried over.")
    client, fields = fields_of(given.get("client"), "client", ("id", "secret")), _RequestFields(task)
    form = {"grant_type": given["grant"], "client_id": fields.convert(client.get("id"))}
    for name, value in (("client_secret", client.get("secret")), ("password", given.get("password"))):
        if value is not None:
            form[name] = f"{{{{ {fields.credential(value, name.replace('_', ' '))} }}}}"
    form |= {"username": fields.convert(given["username"])} if "username" in given else {}
    for name, key in (("scope", "scopes"), ("audience", "audiences")):
        if isinstance(given.get(key), list):
            form[name] = " ".join(str(fields.convert(each)) for each in given[key])
    authority = fields.url(given.get("authority")).rstrip("/")
    fields.compute()
    if scheme == "oidc":
        settings = _add_request(task, "provider", {"url": f"{authority}/.well-known/openid-configuration"})
        url = f"{{{{ {settings}.token_endpoint }}}}"
    else:
        path = text_of(fields_of(given.get("endpoints"), "endpoints").get("token", "/oauth2/token"), "token")
        url = f"{authority}/{escape_templates(path.lstrip('/'))}"
    task.notes.append("A step requests the token each time, and its result exposes the token in the history.")
    return _add_request(task, "token", {"method": "POST", "url": url, "form": form})
