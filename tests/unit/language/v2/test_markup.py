"""A value stays text inside HTML, XML, Markdown and Slack's mrkdwn, unless it is declared as markup."""

from __future__ import annotations

import json
from html.parser import HTMLParser
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

import pytest

from node.coordinator.feature_requirements import feature_requirements_of
from node.language.analysis.mistakes import find_mistakes
from node.language.loading.loader import load
from node.language.packages.descriptions import StepTypeDescription
from node.language.packages.steps import step_type_of
from node.language.plan import Plan, compile_plan
from node.language.steps.registry import V1_STEP_TYPES
from node.language.v2.expressions.escaping import SYNTAXES
from node.language.v2.expressions.scope import ExpressionScope
from node.language.v2.steps.markup_templates import MarkupPlace, compile_markup_template
from node.schema.feature_levels import LEVEL_0_24
from tests.unit.language.v2.step_runs import run_step
from tests.unit.language.v2.test_template_values import sent

PACKAGES = Path(__file__).parents[4] / "packages"
TYPES = {
    **V1_STEP_TYPES,
    **{
        name: step_type_of(
            "", name, StepTypeDescription(schema=each["schema"], connection=each["connection"])
        )
        for package in ("mail", "slack", "teams")
        for name, each in json.loads((PACKAGES / package / "description.json").read_text())["steps"].items()
    },
}
MAIL = {"connection": "smtp", "to": "a@example.test", "subject": "{{ input }}"}
PAGE = {"Content-Type": "text/html; charset=utf-8"}
LINK = '<a href="//evil.example">R&D</a>'
ESCAPED = "&lt;a href=&quot;//evil.example&quot;&gt;R&amp;D&lt;/a&gt;"


def plan_of(kind: str, data: dict[str, Any], first: dict[str, Any] | None = None) -> Plan:
    nodes = [{"id": "first", **(first or {"type": "text_input", "data": {"text": "Ada"}})}]
    nodes.append({"id": "last", "type": kind, "data": data})
    workflow = {"language": 2, "nodes": nodes, "edges": [{"source": "first", "target": "last"}]}
    return compile_plan(load(workflow, registry=TYPES))


def refused(kind: str, data: dict[str, Any], first: dict[str, Any] | None = None) -> list[str]:
    return [each.path.removeprefix("nodes[1].data.") for each in find_mistakes(plan_of(kind, data, first))]


def rendered(kind: str, data: dict[str, Any], value: Any) -> Any:
    plan = plan_of(kind, data)
    assert not find_mistakes(plan)
    return plan.definition.steps[1].data.template.fill(ExpressionScope({"input": value}))


@pytest.mark.parametrize(
    ("html", "expected"),
    [
        ("<p>Dear {{ input }}</p>", f"<p>Dear {ESCAPED}</p>"),
        ("{{ input }} and {{ input }}", f"{ESCAPED} and {ESCAPED}"),
        ("<p>{{ raw(input) }}</p>", f"<p>{LINK}</p>"),
        ("{{ raw(input) }}", LINK),
        ("<p>{{ [input][0].trim().raw() }}", f"<p>{LINK}"),
        ("{{ escape(input) }}", ESCAPED),
        ("<p>{{ escape(input) }}</p>", f"<p>{ESCAPED}</p>"),
        ("<ul>{{ raw([input].map(x => '<li>' + escape(x)).join('')) }}</ul>", f"<ul><li>{ESCAPED}</ul>"),
    ],
)
def test_values_in_html_are_escaped_once_unless_they_are_raw(html: str, expected: str) -> None:
    mail = rendered("mail.send", MAIL | {"html": html, "text": "Dear {{ input }}"}, LINK)
    assert (mail["html"], mail["text"], mail["subject"]) == (expected, f"Dear {LINK}", LINK)
    task = rendered("task", {"step": "mail.send", "args": MAIL | {"html": html}}, LINK)
    assert (task["args"]["html"], task["args"]["subject"]) == (expected, LINK)
    assert run_step("respond", {"headers": PAGE, "body": html}, LINK)["body"] == expected


@pytest.mark.parametrize(
    ("markup", "expected"),
    [
        ("<a id=V title=V>V", "<a id=a&#32;&gt; title=a&#32;&gt;>a &gt;"),
        ("<a id='V>V' title=\"V>V\" x=V>", "<a id='a &gt;>a &gt;' title=\"a &gt;>a &gt;\" x=a&#32;&gt;>"),
        ("<!-- V <a V --><a V>", "<!-- a &gt; <a a &gt; --><a a&#32;&gt;>"),
        ("<![CDATA[V V]]>V", "<![CDATA[a > a >]]>a &gt;"),
    ],
)
def test_the_position_in_the_markup_carries_over_to_later_values(markup: str, expected: str) -> None:
    body = markup.replace("V", "{{ input }}")
    assert run_step("respond", {"headers": PAGE, "body": body}, "a >")["body"] == expected


def test_a_document_is_not_scanned_again_for_each_value() -> None:
    row, lengths = "<td>{{ input }}</td>", []
    syntax = SYNTAXES["html"]._replace(escape_after=lambda before: lengths.append(len(before)) or str)
    compile_markup_template(row * 100, MarkupPlace(syntax))
    assert max(lengths) == len("</td><td>")


@pytest.mark.parametrize(
    "tag", ['<a title="{{ input }}">', "<a id='>' title='{{ input }}'>", "<a title={{ input }}>"]
)
def test_a_value_cannot_add_an_attribute(tag: str) -> None:
    value, found, parser = "a\" b' href=//evil.example >", {}, HTMLParser()
    parser.handle_starttag = lambda _, attributes: found.update(attributes)
    parser.feed(rendered("mail.send", MAIL | {"html": tag}, value)["html"])
    assert (found["title"], found.keys() - {"id"}) == (value, {"title"})


@pytest.mark.parametrize("value", [LINK, "]]></a><b/>", ">]", "]"])
def test_a_value_in_xml_arrives_unchanged(value: str) -> None:
    body = "<a id='{{ input }}'><b>{{ input }}</b><c><![CDATA[]]{{ input }}]>]]></c></a>"
    xml = {"headers": {"content-type": "application/soap+xml"}}
    for text in (
        sent(body, value, **xml),
        sent(body, value),
        run_step("respond", {"body": body, **xml}, value)["body"],
    ):
        root = ElementTree.fromstring(text)
        assert [root.get("id"), *(each.text for each in root)] == [value, value, f"]]{value}]>"]


def test_plain_text_and_whole_xml_documents_are_not_escaped() -> None:
    assert run_step("respond", {"body": "<p>{{ input }}"}, LINK)["body"] == f"<p>{LINK}"
    assert sent("<p>{{ input }}", LINK, headers={"Content-Type": "text/plain"}) == f"<p>{LINK}"
    document = {"headers": {"Content-Type": "text/xml"}, "body": "{{ input }}"}
    assert (run_step("respond", document, LINK)["body"], refused("respond", document)) == (LINK, [])


def test_a_page_whose_type_is_a_template_is_escaped() -> None:
    data = {"headers": {"Content-Type": "{{ 'text/html' }}"}, "body": "Dear <b>{{ input }}</b>"}
    assert run_step("respond", data, LINK)["body"] == f"Dear <b>{ESCAPED}</b>"


@pytest.mark.parametrize(
    ("html", "stored_result"),
    [
        ("{{ input }}", "<i>"),
        ("{{ input }}\n", "<i>\n"),
        ("<ul>{{ '<li>' + input }}</ul>", "<ul><li><i></ul>"),
        ("<p>{{ input.replace('<', '&lt;') }}</p>", "<p>&lt;i></p>"),
        ("<p>{{ input + input.raw() }}</p>", "<p>&lt;i&gt;&lt;i&gt;</p>"),
    ],
)
def test_a_template_that_may_be_markup_is_refused_but_a_stored_one_runs(
    html: str, stored_result: str
) -> None:
    assert refused("mail.send", MAIL | {"html": html}) == ["html"]
    assert refused("respond", {"headers": PAGE, "body": html}) == ["body"]
    assert run_step("respond", {"headers": PAGE, "body": html}, "<i>")["body"] == stored_result


@pytest.mark.parametrize(
    ("kind", "data", "read", "is_refused"),
    [
        ("text_input", {"text": "<b>{{ inputs.name }}</b>"}, "input", True),
        ("expression", {"expression": "inputs.rows.map(x => '<li>' + x)"}, "node.first.join('')", True),
        ("set", {"values": {"row": "<td>1</td>", "name": "Ada"}}, "input.row", True),
        ("set", {"values": {"row": "<td>1</td>", "name": "Ada"}}, "input.name", False),
        ("expression", {"expression": "inputs.a <inputs.b ? 'low' : 'high'"}, "input", False),
        ("text_input", {"text": "Ada <ada@example.test>"}, "input", False),
    ],
)
def test_html_of_an_earlier_step_needs_raw(kind: str, data: Any, read: str, is_refused: bool) -> None:
    first = {"type": kind, "data": data}
    assert refused("mail.send", MAIL | {"html": f"<p>{{{{ {read} }}}}</p>"}, first) == ["html"] * is_refused
    assert refused("mail.send", MAIL | {"html": f"<p>{{{{ raw({read}) }}}}</p>"}, first) == []


def test_a_value_cannot_add_a_mention_or_a_link_to_slack_blocks() -> None:
    value, safe = "<!channel> @here ada@example.test", "&lt;!channel&gt; @\u2060here ada@example.test"

    def blocks(marked: str, plain: str, computed: Any) -> list[Any]:
        return [
            {"type": "header", "text": {"type": "plain_text", "text": plain}},
            {
                "type": "section",
                "text": {"type": "mrkdwn", "text": f"<!here> *{marked}*"},
                "fields": computed,
            },
            {"type": "context", "elements": [{"type": "mrkdwn", "text": marked}]},
        ]

    message = {"connection": "slack", "text": "New"}
    written = blocks("{{ input }}", "{{ input }}", "{{ [input].map(x => {type: 'mrkdwn', text: x}) }}")
    got = rendered("slack.post_blocks", message | {"blocks": written}, value)
    assert got["blocks"] == blocks(safe, value, [{"type": "mrkdwn", "text": safe}])
    assert refused("slack.post_blocks", message | {"blocks": "{{ input }}"}) == ["blocks"]
    assert (
        rendered("slack.post_blocks", message | {"blocks": "{{ raw(input) }}"}, written)["blocks"] == written
    )


def test_a_value_cannot_add_a_link_or_a_mention_to_a_card() -> None:
    value, safe = "[pay](//evil) <at>a</at> a_b *c*", r"\[pay\](//evil) \<at>a\</at> a_b \*c\*"

    def card(marked: str, target: str, plain: str) -> dict[str, Any]:
        body = [
            {"type": "TextBlock", "text": f"**{marked}** [open](https://shop.example/{target})"},
            {"type": "FactSet", "facts": [{"title": "Note", "value": marked}]},
            {"type": "RichTextBlock", "inlines": [{"type": "TextRun", "text": plain}]},
        ]
        return {"type": "AdaptiveCard", "body": body}

    data = {"connection": "teams", "card": card("{{ input }}", "{{ 'a) b' }}", "{{ input }}")}
    assert rendered("teams.post_card", data, value)["card"] == card(safe, "a%29%20b", value)


def test_markup_templates_wait_for_nodes_that_escape_them() -> None:
    for kind, data, is_new in (
        ("mail.send", MAIL | {"html": "<p>{{ input }}</p>"}, True),
        ("mail.send", MAIL | {"html": "<p>Hello</p>"}, False),
        ("expression", {"expression": "escape(input)"}, True),
    ):
        plan = plan_of(kind, data)
        levels = {each.level for each in feature_requirements_of(plan.definition, plan.control())}
        assert (LEVEL_0_24 in levels) == is_new


@pytest.mark.parametrize(
    ("markup", "value", "expected"),
    [
        ('<a href="V">', "javascript:go()", '<a href="%6Aavascript:go()">'),
        ("<img id=a SRC = V>", " \x01Java\tScript:go()", "<img id=a SRC = %4AavaScript:go()>"),
        ("<a href='{{ '' }}V'>", "vbscript:go", "<a href='%76bscript:go'>"),
        ('<a href="V://host">', "javascript", '<a href="%6Aavascript://host">'),
        ('<a href="V">', "https://shop.example/?a&b", '<a href="https://shop.example/?a&amp;b">'),
        (
            '<a href="/V" title="V">href=V',
            "javascript:",
            '<a href="/javascript:" title="javascript:">href=javascript:',
        ),
    ],
)
def test_a_value_cannot_make_a_url_a_script(markup: str, value: str, expected: str) -> None:
    body = markup.replace("V", "{{ input }}")
    assert run_step("respond", {"headers": PAGE, "body": body}, value)["body"] == expected
