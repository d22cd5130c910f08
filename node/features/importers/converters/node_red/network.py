"""Converts the nodes with side effects: http request, http response and mqtt out."""

from __future__ import annotations

from typing import Final

from node.features.importers.converters.node_red.credentials import (
    mask_credentials,
    register_secret,
    secret_placeholder,
)
from node.features.importers.converters.node_red.functions import record_mustache_reads
from node.features.importers.converters.node_red.node_builder import (
    NodeRedNodeBuilder,
    WireMessages,
    as_template,
    literal,
    until_due,
)
from node.features.importers.converters.node_red.nodes import UnsupportedNodeRedError
from node.features.importers.converters.node_red.values import typed_value
from node.features.importers.converters.report import ImportPrerequisite, Tree, escape_templates

SECRETS_MAX: Final = 20  # per request; each adds a call to its expressions


def http_request(builder: NodeRedNodeBuilder, messages: WireMessages) -> list[WireMessages]:
    node = builder.node
    url, method = mask_credentials(builder, node.text("url")), node.text("method", "GET")
    record_mustache_reads(builder, url)
    settings = {"url": url, "method": method, "headers": _headers(builder), "has_tls": bool(node.text("tls"))}
    settings["payload_of_get"] = "query" if node.is_set("paytoqs") else node.text("paytoqs")
    (requests,) = builder.script("mustache request", settings, messages, role="request")
    secrets = sorted(requests.secrets)
    if len(secrets) > SECRETS_MAX:
        raise UnsupportedNodeRedError(f"More than {SECRETS_MAX} keys may reach it.")
    substitutions = "".join(
        f".replace({literal(secret_placeholder(name))}, secrets.{name})" for name in secrets
    )
    data: Tree = {
        name: as_template(f"item.subject.{name}") for name in ("url", "method", "headers", "query", "body")
    }
    if "://" in url and "{{" not in url:
        data["url"] = url
        for name in secrets:
            data["url"] = data["url"].replace(secret_placeholder(name), as_template(f"secrets.{name}"))
    elif secrets:
        data["url"] = as_template(f"item.subject.url{substitutions}")
    if secrets:
        headers = f"entries(item.subject.headers).map(h => {{key: h.key, value: h.value{substitutions}}})"
        data["headers"] = as_template(f"fromEntries({headers})")
    data |= {} if method == "use" else {"method": escape_templates(method.upper())}
    data |= {"timeout": as_template("item.subject.timeout"), "response": "full"}
    data["expected_statuses"] = ["2xx", "3xx", "4xx", "5xx"]
    answers = [builder.for_each_message(requests, *until_due(requests), ("", "http", data))]
    builder.report_difference(
        "its responses are passed on together, JSON is re-serialized when a string is requested, and errors "
        "have Thaiyyal's codes"
    )
    if node.text("tls") or node.text("proxy") or node.is_set("insecureHTTPParser"):
        builder.report_difference("its TLS and proxy settings are omitted")
    settings = {"gives": node.text("ret", "txt"), "keeps_errors_back": node.is_set("senderr")}
    more = {"ended_at": as_template("toEpochMillis(now())")}
    return builder.script("response", settings, requests, role="answer", answers=answers, more=more)


def http_response(builder: NodeRedNodeBuilder, messages: WireMessages) -> list[WireMessages]:
    builder.report_difference(
        "the payload becomes the workflow's result, which the webhook returns without a custom status, "
        "headers or cookies"
    )
    builder.draft.responses.append(builder.add_expression("", f"{messages.expression}.slice(0, 1)", messages))
    return []


def mqtt_out(builder: NodeRedNodeBuilder, messages: WireMessages) -> list[WireMessages]:
    node = builder.node
    qos, retain = node.text("qos"), node.text("retain", "true" if node.is_set("retain") else "")
    data = {
        "connection": broker_connection(builder),
        "topic": escape_templates(node.text("topic")) or as_template("item.msg.topic"),
        "value": as_template('item.msg.payload ?? ""'),
        "qos": min(1, node.number("qos"))
        if qos
        else as_template('(item.msg.qos ?? 0) in [1, 2, "1", "2"] ? 1 : 0'),
        "retain": retain == "true" if retain else as_template('(item.msg.retain ?? false) in [true, "true"]'),
    }
    builder.report_difference(
        "QoS 2 becomes QoS 1, MQTT 5 properties are omitted, and a message that cannot be sent fails the "
        "execution"
    )
    sent = builder.add_expression(
        "payloads", f'{messages.expression}.filter(m => has(m.msg, "payload"))', messages
    )
    builder.for_each_message(sent, *until_due(sent), ("", "mqtt.publish", data), at_once=1, catches=False)
    return []


def broker_connection(builder: NodeRedNodeBuilder) -> str:
    """List the connection for the node's MQTT broker as a prerequisite, and return its name."""
    broker = builder.draft.nodes.get(builder.node.text("broker"))
    host = broker.text("broker").rpartition("@")[2] if broker else ""
    name = builder.draft.flow.builder.connection_name(
        (broker and broker.name) or host or "broker", builder.node.text("broker")
    )
    at = f"{host[:200]}, port {broker.text('port', '1883')[:10]}" if broker else "which is not in the file"
    tls = "" if broker is None or broker.is_set("usetls") else ", with tls off"
    builder.prerequisites.append(ImportPrerequisite("connection", name, f"The broker {at}{tls}.", "mqtt"))
    return name


def _headers(builder: NodeRedNodeBuilder) -> list[list[Tree]]:
    """Return the headers as pairs of typed values.

    Node-RED stores a name or value that was chosen from its presets in the type field.
    """
    pairs = []
    for each in builder.node.objects("headers"):
        name, value = (
            _part(builder, each.get(f"{part}Type"), each.get(f"{part}Value")) for part in ("key", "value")
        )
        if value["kind"] == "fixed":
            value["value"] = mask_credentials(builder, value["value"], str(name["value"]))
        pairs.append([name, value])
    if (login := builder.node.text("authType")) == "digest":
        raise UnsupportedNodeRedError("It uses Digest authentication.")
    if login:
        what = "login in base64" if login == "basic" else "token"
        placeholder = register_secret(builder, builder.node.id, what)
        pairs.append(
            [
                typed_value(builder, "str", "authorization"),
                typed_value(builder, "str", f"{login.title()} {placeholder}"),
            ]
        )
    return pairs


def _part(builder: NodeRedNodeBuilder, type: object, text: object) -> Tree:
    if type == "jsonata":
        raise UnsupportedNodeRedError("One of its headers is computed by JSONata.")
    if type in ("msg", "flow", "global", "env"):
        return typed_value(builder, type, text)
    return typed_value(builder, "str", text if type in ("other", "str", None) else type)
