"""Sets up the requirements of a workflow that the cluster is missing, or explains how to do so."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial

import click

from cli.common.node_calls import call_node
from cli.templates.browse import short_name
from cli.templates.connections import prompt_new_connection
from cli.templates.packages import add_packages, add_packages_hint, describe_package_source, is_cluster_admin
from cli.ui.output import note
from cli.ui.text import one_line
from thaiyyal import Client
from thaiyyal.api.templates.calls import JsonObject
from thaiyyal.client import ApiError


def install_missing_packages(
    addresses: list[str], template: JsonObject, missing: Sequence[JsonObject], *, interactive: bool, add: bool
) -> bool:
    """Offer to add the missing packages, and return whether none is missing afterwards. `add` skips the prompt."""
    names = [each["name"] for each in missing if each["kind"] == "package"]
    if not names:
        return True
    if not (add or interactive) or not is_cluster_admin(addresses):
        return False
    if not add:
        sources = ", ".join(describe_package_source(template, each) for each in names)
        note(
            one_line(f"The template needs {sources}. This code runs on every node and can read connections.")
        )
        if not click.confirm(
            f"Add {'it' if len(names) == 1 else 'them'}?", template["catalogue"] == "built-in", err=True
        ):
            return False
    add_packages(addresses, template, names)
    return True


def prompt_for_missing(addresses: list[str], missing: Sequence[JsonObject]) -> None:
    """Prompt for the missing connections and secrets.

    If the node rejects one, it stays missing and the command continues, so earlier answers are not lost.
    """
    connections = [each for each in missing if each["kind"] == "connection"]
    existing = (
        {each.name for each in call_node(addresses, lambda client: client.connections.list())}
        if connections
        else ()
    )
    for each in connections:
        if each["name"] not in existing:
            with _continue_on_api_error():
                prompt_new_connection(addresses, each["name"], each["type"])
    for name in [each["name"] for each in missing if each["kind"] == "secret"]:
        label = one_line(f"Value of secret {name} (hidden; press Enter to skip)")
        if value := click.prompt(label, "", hide_input=True, show_default=False, err=True):
            with _continue_on_api_error():
                call_node(addresses, partial(_save_secret, name, value))


@contextmanager
def _continue_on_api_error() -> Iterator[None]:
    try:
        yield
    except ApiError as refusal:
        note(one_line(f"  not saved: {refusal.detail}"))


def secrets_notice(plan: JsonObject) -> str:
    """Return a line that lists the secrets which the workflow reads, or "" if there are none.

    Existing secrets cause no prompt, so the user would not otherwise learn that they are used.
    """
    names = plan["needs"]["secrets"]
    return (
        one_line(f"{plan['id']} reads the secret{'s' * (len(names) > 1)} {', '.join(names)}") if names else ""
    )


async def _save_secret(name: str, value: str, client: Client) -> None:
    await client.set_secret(name, value)


def missing_requirement_lines(
    addresses: list[str], template: JsonObject, missing: Sequence[JsonObject]
) -> list[str]:
    """Return lines that describe the missing requirements and how to fix each."""
    lines = [f"- {each['why']}; {_advice(template, each)}" for each in missing if each["kind"] != "package"]
    if packages := ", ".join(each["name"] for each in missing if each["kind"] == "package"):
        advice = (
            f"a cluster admin can pass --add-integrations, or run: {add_packages_hint(addresses, template)}"
        )
        lines.insert(0, f"- integrations: {packages}; {advice}")
    return [*map(one_line, lines)]


def _advice(template: JsonObject, requirement: JsonObject) -> str:
    name = shlex.quote(requirement["name"])
    match requirement["kind"]:
        case "secret":
            return f"set it with: thaiyyal-node secrets set {name}"
        case "workflow":
            return f"create it with: thaiyyal-node templates use {template['catalogue']}/{name}"
        case "python":
            for file in template["python"]:
                take = f"thaiyyal-node templates show {short_name(template)} --file {file} > {file}"
                return f"review its code, then start the nodes with --load {file.removesuffix('.py')}: {take}"
            return "start the nodes with --load and the module that defines it"
    naming = (
        each["name"]
        for each in template["parameters"]
        if each.get("connection") in (requirement["type"], "*")
        and each.get("default", requirement["name"]) == requirement["name"]
    )
    other = next((f"choose another with -p {each}=NAME, or " for each in naming), "")
    return (
        f"{other}create it with: thaiyyal-node connections set {name} --type {requirement['type'] or 'TYPE'}"
    )
