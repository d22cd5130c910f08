"""Converts the PostgreSQL, MySQL, email and Slack nodes to package steps that run once for each item."""

from __future__ import annotations

import re
from typing import Any, Final

from node.features.importers.converters.n8n.exports import (
    UnsupportedN8nNodeError,
    choice_parameter,
    literal_parameter,
    options_of,
)
from node.features.importers.converters.n8n.expressions import (
    RawJavaScript,
    is_computed,
    literal_value,
    split_template,
)
from node.features.importers.converters.n8n.node_builder import ItemList, N8nNodeBuilder, template
from node.features.importers.converters.report import Tree, escape_templates

_SQL_PARAMETER: Final = re.compile(r"""'[^']*'|"[^"]*"|--[^\n]*|\$(\d+)(:\w+|[~^#])?""")
_READS: Final = re.compile(
    r"\s*select\b(?!.*\b(?:into|update|nextval|setval)\b)[^;]*+;?\s*", re.I | re.DOTALL
)


def sql(builder: N8nNodeBuilder) -> list[ItemList]:
    given, package = builder.parameters, builder.node.kind.lower()
    if builder.node.type_version < 2 or given.get("operation") != "executeQuery":
        raise UnsupportedN8nNodeError(
            "Only Execute Query, in version 2 or later, is supported: write the operation as SQL."
        )
    options = options_of(given, "queryReplacement", "connectionTimeout", "connectionTimeoutMillis")
    text = given.get("query")
    if not isinstance(text, str) or "{{" in text or "%(" in text or not text.strip():
        raise UnsupportedN8nNodeError("Its SQL is built from values: pass them as query parameters.")
    values, used = _query_parameters(options.get("queryReplacement", "")), set()

    def convert_parameter(found: re.Match[str]) -> str:
        if found[1] is None and not re.fullmatch(r"'.*\$\d.*'", found[0], re.DOTALL):
            return found[0]
        if found[1] is None or found[2]:
            raise UnsupportedN8nNodeError(
                "A parameter in its SQL is used as an identifier or is inside quotes."
            )
        used.add(int(found[1][:6]))
        return f"%(p{int(found[1][:6])})s"

    statement = _SQL_PARAMETER.sub(convert_parameter, literal_value(text))
    data: Tree = {"connection": builder.connection(package), "sql": statement}
    if used:
        data["parameters"] = {
            f"p{number}": template(f"item.sent.values[{number - 1}]") for number in sorted(used)
        }
    builder.report_difference(
        "each item runs in its own transaction, and numbers and dates keep their types instead of becoming "
        "strings"
    )
    builder.report_difference(
        "a decimal with too many digits, such as the result of avg() or a division, fails the step, "
        "so round it or cast it to a string in the SQL"
    )
    reads = _READS.fullmatch(statement) is not None
    builder.may_drop = reads
    result_code = "input.rows" if reads else "length(input.rows) > 0 ? input.rows : [{success: true}]"
    sent = {"values": RawJavaScript(f"{builder.script(values)}.flat()")} if used else {}
    return [
        builder.act_for_each(f"{package}.{'query' if reads else 'execute'}", data, result_code, sent=sent)
    ]


def _query_parameters(given: Any) -> list[Any]:
    """Split the query parameters, which are either comma-separated literals or expressions."""
    if not is_computed(given):
        return [each.strip() for each in str(literal_value(given)).split(",")]
    pieces = split_template(given) if isinstance(given, str) else ["?"]
    if any(between.strip(", \n") for between in pieces[::2]):
        raise UnsupportedN8nNodeError("Its query parameters mix literal text and expressions.")
    return ["={{ " + code + " }}" for code in pieces[1::2]]


def _string_fields(builder: N8nNodeBuilder, fields: Tree) -> tuple[Tree, Tree]:
    """Return the fields for a step's data, and the scripts of those that are computed for each item."""
    sent = {
        name: RawJavaScript(f"n8nText({builder.script(value)})")
        for name, value in fields.items()
        if is_computed(value)
    }
    data = {
        name: template(f"item.sent.{name}") if name in sent else escape_templates(str(literal_value(value)))
        for name, value in fields.items()
    }
    return data, sent


def _markup_field(builder: N8nNodeBuilder, name: str, given: Any, sent: Tree) -> Any:
    """Return a field with a template for each expression, so that its value is escaped. Add their scripts to `sent`."""
    if not is_computed(given):
        return escape_templates(str(literal_value(given)))
    pieces = split_template(given)
    if len(pieces) == 3 and not (pieces[0] + pieces[2]).strip():  # The expression builds the whole message.
        sent[name] = RawJavaScript(f"n8nText({builder.script(given)})")
        return template(f"raw(item.sent.{name})")
    builder.report_difference(
        "the values in its markup are escaped, so put raw() around those that are markup"
    )
    for at in range(1, len(pieces), 2):
        sent[f"{name}{at}"] = RawJavaScript(f"n8nText({builder.script('={{ ' + pieces[at] + ' }}')})")
    return "".join(
        template(f"item.sent.{name}{at}") if at % 2 else escape_templates(piece)
        for at, piece in enumerate(pieces)
    )


def mail(builder: N8nNodeBuilder) -> list[ItemList]:
    given, version = builder.parameters, builder.node.type_version
    if version < 2:
        raise UnsupportedN8nNodeError("Only version 2 of Send Email is supported.")
    choice_parameter(given, "operation", "send")
    options = options_of(given, "appendAttribution", "ccEmail", "bccEmail", "replyTo")
    form = choice_parameter(
        given, "emailFormat", "html" if version >= 2.1 else "text", "text", "html", "both"
    )
    optional = {"sender": given.get("fromEmail"), "reply_to": options.get("replyTo")}
    fields = {
        "subject": given.get("subject", ""),
        **{name: value for name, value in optional.items() if value},
    }
    fields |= {"text": given.get("text", "")} if form != "html" else {}
    data, sent = _string_fields(builder, fields)
    if form != "text":
        data["html"] = _markup_field(builder, "html", given.get("html", ""), sent)
    for name, value in (
        ("to", given.get("toEmail", "")),
        ("cc", options.get("ccEmail")),
        ("bcc", options.get("bccEmail")),
    ):
        if is_computed(value):
            sent[name], data[name] = (
                RawJavaScript(f"n8nNames({builder.script(value)})"),
                template(f"item.sent.{name}"),
            )
        elif value or name == "to":
            data[name] = [
                escape_templates(each.strip())
                for each in str(literal_value(value)).split(",")
                if each.strip()
            ]
    builder.report_difference(
        "the email has no n8n attribution line, and the item has only accepted, rejected and messageId"
    )
    result_code = "[{accepted: input.accepted, rejected: input.refused, messageId: input.message_id}]"
    return [
        builder.act_for_each(
            "mail.send", {"connection": builder.connection("smtp"), **data}, result_code, sent=sent
        )
    ]


def slack(builder: N8nNodeBuilder) -> list[ItemList]:
    given = builder.parameters
    choice_parameter(given, "resource", "message")
    choice_parameter(given, "operation", "post")
    choice_parameter(given, "messageType", "text")
    options_of({"options": given.get("otherOptions")}, "includeLinkToWorkflow")
    if (
        builder.node.type_version < 2
        or literal_parameter(given, "select", "") != "channel"
        or is_computed(given.get("channelId"))
    ):
        raise UnsupportedN8nNodeError("Only a text message to a single, literal channel is supported.")
    channel = given.get("channelId")
    channel = (
        channel.get("cachedResultName") or channel.get("value") if isinstance(channel, dict) else channel
    )
    data, sent = _string_fields(builder, {"text": given.get("text", "")})
    markup = _markup_field(builder, "mrkdwn", given.get("text", ""), sent)
    data["blocks"] = [{"type": "section", "text": {"type": "mrkdwn", "text": markup}}]
    data["connection"] = builder.connection("slack", f"slack {channel}")
    builder.report_difference("it posts through the channel's incoming webhook, and the item has only ok")
    return [builder.act_for_each("slack.post_blocks", data, "[{ok: true}]", sent=sent)]
