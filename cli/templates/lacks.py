"""What a workflow needs and the cluster lacks: made with the person at a terminal, or told."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial

import click

from cli.output import note, one_line
from cli.questions import ask
from cli.templates.connections import make_connection
from cli.templates.packages import add_packages, admin_line, may_add, with_source
from cli.templates.showing import short_name
from thaiyyal import Client
from thaiyyal.client import ApiError
from thaiyyal.templates import Answer


def mend_packages(
    addresses: list[str], template: Answer, lacks: Sequence[Answer], *, asks: bool, add: bool
) -> bool:
    """Whether none lacks afterwards. `add`: without being asked."""
    names = [each["name"] for each in lacks if each["kind"] == "package"]
    if not names:
        return True
    if not (add or asks) or not may_add(addresses):
        return False
    if not add:
        sources = ", ".join(with_source(template, each) for each in names)
        note(one_line(f"It needs {sources}: code that runs on every node, and sees connections."))
        if not click.confirm(
            f"Add {'it' if len(names) == 1 else 'them'}?", template["catalogue"] == "built-in", err=True
        ):
            return False
    add_packages(addresses, template, names)
    return True


def mend_by_asking(addresses: list[str], lacks: Sequence[Answer]) -> None:
    """Connections and secrets. One that is refused goes on lacking, and the answers so far are not lost."""
    wanted = [each for each in lacks if each["kind"] == "connection"]
    had = {each.name for each in ask(addresses, lambda client: client.connections.list())} if wanted else ()
    for each in wanted:
        if each["name"] not in had:
            with _going_on():
                make_connection(addresses, each["name"], each["type"])
    for name in [each["name"] for each in lacks if each["kind"] == "secret"]:
        label = one_line(f"The secret {name} (not shown; Enter: later)")
        if value := click.prompt(label, "", hide_input=True, show_default=False, err=True):
            with _going_on():
                ask(addresses, partial(_keep_secret, name, value))


@contextmanager
def _going_on() -> Iterator[None]:
    try:
        yield
    except ApiError as refusal:
        note(one_line(f"  it is not kept: {refusal.detail}"))


def reading_line(plan: Answer) -> str:
    """A secret that is there already is asked for nowhere. "": it reads none."""
    names = plan["needs"]["secrets"]
    return (
        one_line(f"{plan['id']} reads the secret{'s' * (len(names) > 1)} {', '.join(names)}") if names else ""
    )


async def _keep_secret(name: str, value: str, client: Client) -> None:
    await client.set_secret(name, value)


def lack_lines(addresses: list[str], template: Answer, lacks: Sequence[Answer]) -> list[str]:
    """Each with what mends it."""
    lines = [f"- {each['why']}; {_advice(template, each)}" for each in lacks if each["kind"] != "package"]
    if packages := ", ".join(each["name"] for each in lacks if each["kind"] == "package"):
        advice = f"an admin of the cluster gives --add-packages, or runs: {admin_line(addresses, template)}"
        lines.insert(0, f"- packages: {packages}; {advice}")
    return [*map(one_line, lines)]


def _advice(template: Answer, lack: Answer) -> str:
    name = shlex.quote(lack["name"])
    match lack["kind"]:
        case "secret":
            return f"keep it with: thaiyyal-node secret set {name}"
        case "workflow":
            return f"make it with: thaiyyal-node templates use {template['catalogue']}/{name}"
        case "python":
            for file in template["python"]:
                take = f"thaiyyal-node templates show {short_name(template)} --file {file} > {file}"
                return f"read its code, and start the nodes with --load {file.removesuffix('.py')}: {take}"
            return "start the nodes with --load and the module that has it"
    naming = (
        each["name"]
        for each in template["parameters"]
        if each.get("connection") in (lack["type"], "*") and each.get("default", lack["name"]) == lack["name"]
    )
    other = next((f"name another by -p {each}=NAME, or " for each in naming), "")
    return f"{other}make it with: thaiyyal-node connections set {name} --type {lack['type'] or 'TYPE'}"
