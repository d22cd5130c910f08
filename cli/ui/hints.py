"""Adjusts suggested commands so that, when pasted, they use the same program and node as the current command."""

from __future__ import annotations

import os
import re
import shlex
import sys
from collections.abc import Sequence
from typing import Final
lazy import shutil

import click

from node.system.interpreter import single_file

ARGUMENTS_KEY: Final = "cli.ui.hints.typed"
"""The click context key for the arguments of the current command."""
NODE_OPTION_KEY: Final = "cli.ui.hints.asked"
"""The click context key for the value of `--node`. It outlives the command, so error handlers can read it."""
RESPONDER_KEY: Final = "cli.ui.hints.responder"
"""The click context key for a list with the one address of `--node` that has responded, which shortens hints."""

# Commands that already have --node do not match.
_COMMAND: Final = re.compile(r"(?<![\w/=-])thaiyyal-node((?: [a-z]+(?:-[a-z]+)*)+)(?!.* --node)")
_NAME: Final = re.compile(r"(?<![\w/='-])thaiyyal-node(?= [a-z]|\)\")")


def program_name() -> str:
    """Return the name by which the user can run this program, which is its path if it is not on the PATH."""
    called = sys.argv[0]
    name = os.path.basename(called)
    if not single_file() or name.endswith(".py"):
        by_path = name.startswith("thaiyyal-node") and shutil.which("thaiyyal-node") is None
        return called if by_path else "thaiyyal-node"
    for short in ("thaiyyal-node", name):
        if (found := shutil.which(short)) and os.path.realpath(found) == os.path.realpath(called):
            return short
    return called if "/" in called else f"./{called}"


def with_program_name(text: str) -> str:
    """Replace `thaiyyal-node` in suggested commands with the single-file executable's actual name."""
    if not single_file():
        return text
    called = shlex.quote(program_name())
    return _NAME.sub(lambda _: called, text)


def with_node(text: str, addresses: Sequence[str] | None = None) -> str:
    """Prefix each suggested command that calls a node with `THAIYYAL_NODE=…`, and fix the program name.

    `addresses` defaults to the value of `--node`. An address from the environment needs no prefix, because it is still
    set when the command is pasted. `leave` acts on the node that it calls, so its callers must name the node
    themselves.
    """
    return with_program_name(_with_node(text, addresses))


def _with_node(text: str, addresses: Sequence[str] | None) -> str:
    context = click.get_current_context(silent=True)
    if context is None:
        return text
    addresses = addresses or context.meta.get(RESPONDER_KEY) or context.meta.get(NODE_OPTION_KEY)
    if addresses is None:
        return text
    node = shlex.quote(",".join(address.removeprefix("http://") for address in addresses))
    root = context.find_root()

    def added(found: re.Match[str]) -> str:
        if found[1].split()[0] == "start":  # It calls no node, and is expensive to import.
            return found[0]
        command = root.command
        for word in found[1].split():
            inner = command.get_command(root, word) if isinstance(command, click.Group) else None
            command = inner or command
        calls_node = (
            any(parameter.name == "addresses" for parameter in command.params) and command.name != "leave"
        )
        return f"THAIYYAL_NODE={node} {found[0]}" if calls_node else found[0]

    return _COMMAND.sub(added, text)


def repeat_command_with(option: str, value: str) -> str:
    """Return the current command line with one option set to a new value."""
    words: list[str] = []
    is_value = False
    for word in click.get_current_context().meta[ARGUMENTS_KEY]:
        if is_value or word == option:
            is_value = not is_value
        elif word.partition("=")[0] != option:
            words.append(word)
    index = words.index("--") if "--" in words else len(words)  # Options must precede `--`.
    return with_program_name(f"thaiyyal-node {shlex.join([*words[:index], option, value, *words[index:]])}")
