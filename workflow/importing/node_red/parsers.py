"""Nodes that turn a text into a value, or back: json, csv, xml, yaml."""

from __future__ import annotations

from workflow.importing.node_red.functions import read_as_yaml
from workflow.importing.node_red.values import typed
from workflow.importing.node_red.writing import Letters, Site, filled


def json(site: Site, given: Letters) -> list[Letters]:
    node, checks = site.node, "schema" in site.sheet.mentions
    settings = {"property": node.text("property", "payload"), "to": node.text("action"), "checks": checks}
    (turned,) = site.script("json", settings | {"indent": 4 if node.is_set("pretty") else 0}, given)
    if not checks:
        return [turned]
    site.differs("msg.schema is checked by `schema_validator`, whose errors have other words")
    value = ("value", "expression", {"expression": "item.subject"})
    verdicts = site.each(turned, value, ("check", "schema_validator", {"schema": filled("item.schema")}))
    return site.script("checked", {}, turned, role="checked", answers=[verdicts])


def csv(site: Site, given: Letters) -> list[Letters]:
    node, is_rfc = site.node, site.node.text("spec") == "rfc"
    settings = {
        "is_rfc": is_rfc,
        "between": node.with_escapes("sep", ","),
        "line_end": node.with_escapes("ret", "\r\n" if is_rfc else "\n"),
        "columns": node.text("temp"),
        "skip": node.number("skip"),
        "header_in": node.is_set("hdrin"),
        "header_out": node.text("hdrout", "all" if node.is_set("hdrout") else "none"),
        "as_array": node.text("multi", "one") != "one",
        "reads_numbers": node.is_set("strings", otherwise=True),
        "keeps_empty": node.is_set("include_empty_strings"),
        "keeps_null": node.is_set("include_null_values"),
    }
    if settings["header_out"] == "once":
        site.keeps()
    return site.script("csv", settings, given)


def xml(site: Site, given: Letters) -> list[Letters]:
    node = site.node
    keys = {
        name: node.text(field)
        for name, field in (("attrkey", "attr"), ("charkey", "chr"))
        if node.text(field)
    }
    if "options" in site.sheet.mentions:
        site.differs("of msg.options it takes the common ones, and fails at others")
    return site.script("xml", {"property": node.text("property", "payload"), "keys": keys}, given)


def yaml(site: Site, given: Letters) -> list[Letters]:
    place = typed(site, "msg", site.node.text("property", "payload"))
    texts, values, others = site.script("yaml", {"property": place["value"]}, given, outputs=3)
    read = read_as_yaml(site, texts, place)
    value = ("value", "expression", {"expression": "item.subject"})
    answers = [site.each(values, value, ("format", "format", {"output_type": "YAML"}))]
    (written,) = site.script("answered", {"at": place}, values, role="written", answers=answers)
    return [site.merged([read, written, others], "sends")]
