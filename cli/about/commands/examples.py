"""List the example workflows, or copy them to ./examples."""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import click

from cli.command_registry import CommandGroup
from cli.common import exits
from cli.common.options import json_option
from cli.ui.output import note, print_json, print_table
from node.system.interpreter import single_file

PARENT = "workflows"

# The examples are inside `cli/` in a wheel (see pyproject.toml), and next to it in a checkout.
_EXAMPLE_FOLDERS: Final = (Path(__file__).parents[2] / "examples", Path(__file__).parents[3] / "examples")
_SERVICES: Final = ("services.py", "clients.json")
_NO_WORKFLOWS: Final = frozenset(("clients",))


@dataclass(frozen=True, slots=True)
class ExampleWorkflow:
    """One workflow, and the other files that it needs."""

    name: str
    about: str
    files: tuple[str, ...]
    sub_workflows: tuple[str, ...]  # The ids of other examples that it starts.
    modules: tuple[str, ...]  # The modules that define its Python steps.

    @property
    def calls_services(self) -> bool:
        return _SERVICES[0] in self.files


command = CommandGroup()


@command.command("list")
@json_option
def list_command(as_json: bool) -> None:
    """List the example workflows.

    \b
    Example:
      thaiyyal-node workflows examples list
    """
    found = list(_examples())
    if as_json:
        print_json([{"name": example.name, "about": example.about} for example in found])
        return
    print_table(("EXAMPLE", "ABOUT"), [(example.name, example.about) for example in found])
    note("\nTo copy one: thaiyyal-node workflows examples write order")


@command.command("write")
@click.argument("names", metavar="NAME...", nargs=-1, required=True)
@click.option("--force", is_flag=True, help="Replace files that you have changed.")
@json_option
def write_command(names: tuple[str, ...], force: bool, as_json: bool) -> None:
    """Copy examples to ./examples, with their inputs and other files.

    Use the name `all` to copy every example.

    \b
    Example:
      thaiyyal-node workflows examples write order
    """
    known = {example.name: example for example in _examples()}
    unknown = [name for name in names if name not in known and name != "all"]
    if unknown:
        raise click.UsageError(f"there is no example {unknown[0]!r}; the examples are {', '.join(known)}")
    chosen = [example for name, example in known.items() if name in names or "all" in names]
    files = {file for example in chosen for file in example.files} | {"README.md"}
    contents = {Path("examples", file): (_folder() / file).read_bytes() for file in sorted(files)}
    changed = [path for path, content in contents.items() if path.is_file() and path.read_bytes() != content]
    if changed and not force:
        raise exits.Stop(
            f"{changed[0]} already exists with different content; add --force to replace it", exits.USAGE
        )
    try:
        for path, content in contents.items():
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(content)
            if not as_json:
                click.echo(path)
    except OSError as error:
        raise exits.Stop(f"{error.filename}: {error.strerror}", exits.NOT_OK) from None
    if as_json:
        print_json({"files": list(map(str, contents))})
        return
    for line in _next_steps(chosen):
        note(line)


def _next_steps(chosen: list[ExampleWorkflow]) -> Iterator[str]:
    """Yield the commands that run the chosen examples, in order."""
    modules = sorted({module for example in chosen for module in example.modules})
    options = [f"--load examples.{module}" for module in modules]
    if any(example.calls_services for example in chosen):
        yield "\nStart the mock services and a node, in two terminals:"
        yield f"  {'thaiyyal-node self python' if single_file() else 'python3'} examples/services.py"
        options += ["--http-clients examples/clients.json", "--allow-http", "--allow-localhost"]
    if options:
        yield f"  thaiyyal-node start {' '.join(options)}"
    yield "\nRun:" if not options else "\nThen run:"
    for other in dict.fromkeys(name for example in chosen for name in example.sub_workflows):
        yield f"  thaiyyal-node workflows register examples/{other}.json"
    for example in chosen:
        yield f"  thaiyyal-node run examples/{example.name}.json -i @examples/inputs/{example.name}.json"
    if not options:
        yield "To run without a node, add --local."


def _folder() -> Path:
    for candidate in _EXAMPLE_FOLDERS:
        if (candidate / "README.md").is_file():
            return candidate
    raise exits.Stop("this installation has no examples", exits.NOT_OK)


def _examples() -> Iterator[ExampleWorkflow]:
    folder = _folder()
    steps_in = {path.stem: path.read_text() for path in folder.glob("*.py")}
    for path in sorted(folder.glob("*.json")):
        if path.stem in _NO_WORKFLOWS:
            continue
        workflow: dict[str, Any] = json.loads(path.read_text())
        data = [node.get("data", {}) for node in workflow["nodes"]]
        types = {node.get("type") for node in workflow["nodes"]}
        runs = tuple(str(each["workflow_id"]) for each in data if "workflow_id" in each)
        steps = [str(each["step"]) for each in data if "step" in each]
        modules = tuple(
            module
            for module, text in steps_in.items()
            if any(f'@step_type("{step}"' in text for step in steps)
        )
        files = [f"{name}.json" for name in (path.stem, f"inputs/{path.stem}", *runs)]
        files += [f"{module}.py" for module in modules]
        files += _SERVICES if "http" in types else ()
        yield ExampleWorkflow(path.stem, workflow.get("name", ""), tuple(files), runs, modules)
