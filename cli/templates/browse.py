"""The `templates list` and `templates show` commands."""

from __future__ import annotations

import sys
from collections.abc import Iterator

import click

from cli.common import exits
from cli.common.node_calls import call_node
from cli.common.options import cursor_option, json_option, node_option
from cli.ui.output import note, print_json, print_table
from cli.ui.paging import note_next_page
from cli.ui.text import json_text, one_line, strip_control_chars, value_text
from thaiyyal.api.templates.calls import JsonObject

template_argument = click.argument("name", metavar="[CATALOGUE/]TEMPLATE")


@click.command("list")
@click.argument("words", nargs=-1)
@click.option(
    "--ready", is_flag=True, help="Only templates for which you have the connections and integrations."
)
@click.option("--system", help="Only templates that use this system, such as postgres, mail or http.")
@click.option("--tag", help="Only templates with this tag.")
@click.option("--catalogue", help="Only templates in this catalogue.")
@click.option(
    "--limit",
    type=click.IntRange(1, 100),
    default=50,
    show_default=True,
    help="Show at most this many templates.",
)
@cursor_option
@node_option
@json_option
def search_command(
    words: tuple[str, ...],
    ready: bool,
    system: str | None,
    tag: str | None,
    catalogue: str | None,
    limit: int,
    cursor: str | None,
    addresses: list[str],
    as_json: bool,
) -> None:
    """Search for templates by keyword, or list them all.

    The best matches come first.

    \b
    Examples:
      thaiyyal-node templates list
      thaiyyal-node templates list invoice --system mail
    """
    page = call_node(
        addresses,
        lambda client: client.templates.search(
            " ".join(words),
            ready=ready,
            system=system,
            tag=tag,
            catalogue=catalogue,
            limit=limit,
            cursor=cursor,
        ),
    )
    note_next_page(page["next_cursor"])
    if as_json:
        print_json(page)
        return
    cards = page["templates"]
    if not cards:
        fewer = (
            "omit --ready, since `templates use` sets up missing requirements"
            if ready
            else "try different or fewer words"
        )
        note(f"no template matches; {fewer}")
        return
    rows = [
        (
            short_name(each),
            f"withdrawn: {each['withdrawn']}" if each["withdrawn"] else each["title"],
            ", ".join(each["needs"]["systems"]),
        )
        for each in cards
    ]
    print_table(("TEMPLATE", "TITLE", "SYSTEMS"), rows, drops=("SYSTEMS",), whole=("TEMPLATE",))
    if page["partial"]:
        note("no template matches all of these words; showing partial matches")
    note(f"try one: thaiyyal-node templates test {rows[0][0]}")


@click.command("show")
@template_argument
@click.option(
    "--file",
    metavar="NAME",
    help="Print only this file: workflow.json, README.md, samples/NAME.json or NAME.py.",
)
@node_option
@json_option
def show_command(name: str, file: str | None, addresses: list[str], as_json: bool) -> None:
    """Show a template's description, parameters and requirements.

    \b
    Examples:
      thaiyyal-node templates show order
      thaiyyal-node templates show order --file workflow.json
    """
    template = fetch_template(addresses, name)
    if file is not None:
        _print_file(template, file)
    elif as_json:
        print_json(template)
    else:
        for line in _summary_lines(template):
            click.echo(one_line(line))
        if readme := template["readme"].strip():
            click.echo(f"\n{strip_control_chars(readme)}")
        if not template["withdrawn"]:
            note(f"\nuse it: thaiyyal-node templates use {short_name(template)}")


def fetch_template(addresses: list[str], name: str) -> JsonObject:
    """Fetch a template with its workflow, parameters and samples."""
    if not name or name.endswith("/") or name.count("/") > 1:
        raise click.UsageError(
            "name a template as NAME or CATALOGUE/NAME; `thaiyyal-node templates list` lists them"
        )
    return call_node(addresses, lambda client: client.templates.get(name))


def full_name(template: JsonObject) -> str:
    """Return `CATALOGUE/NAME`, which is unique across catalogues."""
    return f"{template['catalogue']}/{template['name']}"


def short_name(template: JsonObject) -> str:
    """Return the name that users type, which omits the catalogue for built-in templates."""
    return str(template["name"]) if template["catalogue"] == "built-in" else full_name(template)


def _summary_lines(template: JsonObject) -> Iterator[str]:
    yield f"{full_name(template)} {template['version']}: {template['title']}"
    if template["withdrawn"]:
        yield f"withdrawn: {template['withdrawn']}"
    needs, signer = template["needs"], template["signer"]
    facts = {
        "description": [template["description"]],
        "signed by": [f"{signer['fingerprint']} {signer['comment']}"] if signer else [],
        "license": [template["licence"]],
        "tags": template["tags"],
        "connections": [
            f"{each['name']} ({each['type'] or 'type defined by its integration'})"
            for each in needs["connections"]
        ]
        + [f"{each} (http)" for each in needs["clients"]],
        "packages": needs["packages"],
        "secrets": needs["secrets"],
        "Python steps": needs["python"],
        "workflows": needs["workflows"],
        "started by": [json_text(template["schedule"])] if template["schedule"] else [],
        "samples": list(template["samples"]),
    }
    yield from (f"  {what + ':':14}{', '.join(values)}" for what, values in facts.items() if any(values))
    for each in template["parameters"]:
        value = (
            "required" if each["required"] else value_text(each["default"]) if "default" in each else "none"
        )
        yield f"  -p {each['name']}=…  {each['title']} [{value}] {each['description']}".rstrip()


def _print_file(template: JsonObject, file: str) -> None:
    files = {
        "workflow.json": template["workflow"],
        "README.md": template["readme"],
        **{f"samples/{name}.json": sample for name, sample in template["samples"].items()},
        **template["python"],
    }
    if file not in files:
        raise exits.Stop(
            one_line(f"the template has no file {file}; its files are {', '.join(files)}"), exits.USAGE
        )
    if isinstance(content := files[file], str):
        click.echo(strip_control_chars(content) if sys.stdout.isatty() else content, nl=False)
    else:
        print_json(content)
