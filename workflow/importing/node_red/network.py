"""Nodes with an effect: http request, http response, mqtt out."""

from __future__ import annotations

from typing import Final

from workflow.importing.node_red.functions import follow_tags
from workflow.importing.node_red.keys import mark_of, marked, without_keys
from workflow.importing.node_red.nodes import Unfit
from workflow.importing.node_red.values import typed
from workflow.importing.node_red.writing import (
    Letters,
    Site,
    filled,
    literal,
    until_due,
)
from workflow.importing.report import ToMake, Tree, as_written

SECRETS_MAX: Final = 20  # before one request: each is a call in its expressions


def http_request(site: Site, given: Letters) -> list[Letters]:
    node = site.node
    url, method = without_keys(site, node.text("url")), node.text("method", "GET")
    follow_tags(site, url)
    settings = {"url": url, "method": method, "headers": _headers(site), "has_tls": bool(node.text("tls"))}
    settings["payload_of_get"] = "query" if node.is_set("paytoqs") else node.text("paytoqs")
    (requests,) = site.script("mustache request", settings, given, role="request")
    secrets = sorted(requests.secrets)
    if len(secrets) > SECRETS_MAX:
        raise Unfit(f"More than {SECRETS_MAX} keys may reach it.")
    put_in = "".join(f".replace({literal(mark_of(name))}, secrets.{name})" for name in secrets)
    data: Tree = {
        name: filled(f"item.subject.{name}") for name in ("url", "method", "headers", "query", "body")
    }
    if "://" in url and "{{" not in url:
        data["url"] = url
        for name in secrets:
            data["url"] = data["url"].replace(mark_of(name), filled(f"secrets.{name}"))
    elif secrets:
        data["url"] = filled(f"item.subject.url{put_in}")
    if secrets:
        headers = f"entries(item.subject.headers).map(h => {{key: h.key, value: h.value{put_in}}})"
        data["headers"] = filled(f"fromEntries({headers})")
    data |= {} if method == "use" else {"method": as_written(method.upper())}
    data |= {"timeout": filled("item.subject.timeout"), "response": "full"}
    data["expected_statuses"] = ["2xx", "3xx", "4xx", "5xx"]
    answers = [site.each(requests, *until_due(requests), ("", "http", data))]
    site.differs(
        "its answers go on together, JSON is written anew where a text is asked for, and errors have our codes"
    )
    if node.text("tls") or node.text("proxy") or node.is_set("insecureHTTPParser"):
        site.differs("its settings of TLS and proxy are left out")
    settings = {"gives": node.text("ret", "txt"), "keeps_errors_back": node.is_set("senderr")}
    more = {"ended_at": filled("toEpochMillis(now())")}
    return site.script("response", settings, requests, role="answer", answers=answers, more=more)


def http_response(site: Site, given: Letters) -> list[Letters]:
    site.differs(
        "the payload is the workflow's result, which a hook answers with, without status, headers or cookies"
    )
    site.sheet.responses.append(site.computed("", f"{given.expression}.slice(0, 1)", given))
    return []


def mqtt_out(site: Site, given: Letters) -> list[Letters]:
    node = site.node
    qos, retain = node.text("qos"), node.text("retain", "true" if node.is_set("retain") else "")
    data = {
        "connection": broker_of(site),
        "topic": as_written(node.text("topic")) or filled("item.msg.topic"),
        "value": filled('item.msg.payload ?? ""'),
        "qos": min(1, node.number("qos"))
        if qos
        else filled('(item.msg.qos ?? 0) in [1, 2, "1", "2"] ? 1 : 0'),
        "retain": retain == "true" if retain else filled('(item.msg.retain ?? false) in [true, "true"]'),
    }
    site.differs(
        "QoS 2 is 1, properties of MQTT 5 are left out, and a message that is not sent fails the execution"
    )
    sent = site.computed("payloads", f'{given.expression}.filter(m => has(m.msg, "payload"))', given)
    site.each(sent, *until_due(sent), ("", "mqtt.publish", data), at_once=1, catches=False)
    return []


def broker_of(site: Site) -> str:
    """The name of the connection that stands for the node's broker."""
    broker = site.sheet.nodes.get(site.node.text("broker"))
    host = broker.text("broker").rpartition("@")[2] if broker else ""
    name = site.sheet.flow.building.connection_name(
        (broker and broker.name) or host or "broker", site.node.text("broker")
    )
    at = (
        f"{host[:200]}, port {broker.text('port', '1883')[:10]}" if broker else "which the file does not have"
    )
    tls = "" if broker is None or broker.is_set("usetls") else ", with tls off"
    site.to_make.append(ToMake("connection", name, f"The broker {at}{tls}.", "mqtt"))
    return name


def _headers(site: Site) -> list[list[Tree]]:
    """Pairs of typed values. Where the editor offers a name or a value, that stands in the place of its type."""
    pairs = []
    for each in site.node.objects("headers"):
        name, value = (
            _part(site, each.get(f"{part}Type"), each.get(f"{part}Value")) for part in ("key", "value")
        )
        if value["kind"] == "fixed":
            value["value"] = without_keys(site, value["value"], str(name["value"]))
        pairs.append([name, value])
    if (login := site.node.text("authType")) == "digest":
        raise Unfit("It logs in by Digest.")
    if login:
        what = "login in base64" if login == "basic" else "token"
        mark = marked(site, site.node.id, what)
        pairs.append([typed(site, "str", "authorization"), typed(site, "str", f"{login.title()} {mark}")])
    return pairs


def _part(site: Site, type: object, text: object) -> Tree:
    if type == "jsonata":
        raise Unfit("One of its headers is computed by JSONata.")
    if type in ("msg", "flow", "global", "env"):
        return typed(site, type, text)
    return typed(site, "str", text if type in ("other", "str", None) else type)
