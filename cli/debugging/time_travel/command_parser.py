"""Parses the lines typed in the debugger into commands. Pure.

A line that does not start with a command name is an expression.
"""

from __future__ import annotations

import difflib
import json
import re
import shlex
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final, Literal

HELP: Final = {
    "next": ("next [N]", "go forward one event, or N; Enter repeats it"),
    "back": ("back [N]", "go back one event, or N"),
    "goto": ("goto 12|last|STEP[2]", "go to an event, or to the end of a step"),
    "into": ("into [2|STEP[2]]", "enter a loop iteration or a child execution"),
    "out": ("out", "leave the iteration or child execution"),
    "first": ("first EXPR", "go to the first event after which this is true"),
    "origin": ("origin EXPR", "show where this value came from"),
    "show": ("show [STEP[2]]", "show the state, or one step's input and result"),
    "locals": ("locals", "show the lines and variables of a workflow function"),
    "print": ("print EXPR", "print the whole value; also for names like `next`"),
    "fork": ("fork [OPTIONS]", "fork from this event; see `executions fork --help`"),
    "continue": ("continue [STEP[2]]", "resume paused steps; --input VALUE sets the input"),
    "skip": ("skip [STEP[2]]", "skip a paused step; --value VALUE sets its result"),
    "help": ("help", "this list"),
    "quit": ("quit", "exit, like Ctrl-D; Ctrl-C only cancels a request"),
}
_ALIASES: Final = {"n": "next", "b": "back", "p": "print", "q": "quit", "exit": "quit", "?": "help"}
_NUMBER: Final = r"[0-9]{1,9}"
_NAMED: Final = re.compile(rf"""(?:"([^"]+)"|'([^']+)'|(.+?)) *((?:\[{_NUMBER}\])*)""")


class DebugCommandError(Exception):
    """Raised when a command is invalid or its target does not exist. The message suggests what to type."""


@dataclass(frozen=True, slots=True)
class StepTarget:
    """A step, with as much of its round path as the user gave: `discount[2]`."""

    step: str
    path: tuple[int, ...] = ()


@dataclass(frozen=True, slots=True)
class MoveCommand:
    """Moves forward by a number of events, or backward if it is negative."""

    by: int


@dataclass(frozen=True, slots=True)
class GotoCommand:
    """Goes to an event or a step. None means the last event."""

    target: int | StepTarget | None


@dataclass(frozen=True, slots=True)
class IntoCommand:
    """Enters a round or child execution. A number is a round of the current loop, and None is the current step."""

    target: int | StepTarget | None


@dataclass(frozen=True, slots=True)
class ShowCommand:
    """Shows one step, or the whole state if `target` is None."""

    target: StepTarget | None


@dataclass(frozen=True, slots=True)
class ExpressionCommand:
    """A command that takes an expression. `value` means that the line is only the expression."""

    what: Literal["value", "print", "first", "origin"]
    expression: str


@dataclass(frozen=True, slots=True)
class ForkCommand:
    """Forks the execution. `arguments` are split as by a shell."""

    arguments: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class ResumeCommand:
    """Continues or skips paused steps. A `target` of None means any. `value` is JSON or `@FILE`, as typed."""

    what: Literal["continue", "skip"]
    target: StepTarget | None
    value: str | None = None
    yes: bool = False  # `--yes` confirms an input that may repeat a write.

    @property
    def option(self) -> str:
        """The name of the option that supplies `value`."""
        return "--input" if self.what == "continue" else "--value"


DebugCommand = (
    MoveCommand
    | GotoCommand
    | IntoCommand
    | ShowCommand
    | ExpressionCommand
    | ForkCommand
    | ResumeCommand
    | Literal["out", "locals", "help", "quit"]
)


def parse_command(line: str) -> DebugCommand:
    """Parse a non-empty line. Raises `DebugCommandError`."""
    word, *others = line.split(None, 1)
    rest = others[0].strip() if others else ""
    match _ALIASES.get(word, word):
        case "next" | "back" as way:
            count = _number(rest or "1")
            if not count:
                raise _usage_error(way, line)
            return MoveCommand(count if way == "next" else -count)
        case "goto" if rest:
            return GotoCommand(None if rest == "last" else _target(rest))
        case "into":
            return IntoCommand(_target(rest) if rest else None)
        case "show":
            return ShowCommand(parse_step_target(rest) if rest else None)
        case "first" | "origin" | "print" as what if rest:
            return ExpressionCommand(what, rest)
        case "fork":
            try:
                return ForkCommand(tuple(shlex.split(rest)))
            except ValueError as error:
                raise DebugCommandError(
                    f"cannot parse the options of fork, which use shell quoting: {str(error).lower()}"
                ) from None
        case "continue" | "skip" as verb:
            return _parse_resume(ResumeCommand(verb, None), rest)
        case "help":
            return ForkCommand(("--help",)) if rest == "fork" else "help"
        case "out" | "locals" | "quit" as bare if not rest:
            return bare
        case known if known in HELP:
            raise _usage_error(known, line)
    return ExpressionCommand("value", line.strip())


def suggest_command(expression: str) -> str | None:
    """Return the command that a failed expression may be a misspelling of."""
    return next(iter(difflib.get_close_matches(expression.split()[0], HELP, n=1, cutoff=0.74)), None)


def step_result_hint(expression: str, steps: Iterable[str]) -> str | None:
    """Return a hint for an expression that starts with a bare step ID, such as `discount[2].total`."""
    found = re.match(rf"(\w+)((?:\[{_NUMBER}\])*)", expression)
    if found is None or found[1] not in steps:
        return None
    there = f", after `goto {found[0]}`" if found[2] else ""
    return f"the result of that step is `{field_of('node', found[1])}`{there}"


def parse_step_target(text: str) -> StepTarget:
    """Parse a step such as `charge`, `discount[2]` or `"12"[0]`. Raises `DebugCommandError`."""
    found = _NAMED.fullmatch(text)
    if found is None:
        raise DebugCommandError("name a step, such as charge or discount[2]")
    return StepTarget(found[1] or found[2] or found[3], parse_round_path(found[4]))


def parse_round_path(text: str) -> tuple[int, ...]:
    """Parse a round such as `2`, `2,0`, `2.0` or `[2][0]`. Raises `ValueError`."""
    if not re.fullmatch(rf"(?:{_NUMBER}(?:[.,]{_NUMBER})*)?|(?:\[{_NUMBER}\])+", text):
        raise ValueError(
            f"{text!r} is not an iteration: give numbers from 0, with the outermost loop first, such as 2 or 2,0"
        )
    return tuple(map(int, re.findall(_NUMBER, text)))


def completions(before: str, prefix: str, *, steps: Iterable[str], inputs: Iterable[str]) -> list[str]:
    """Return the completions of `prefix`. `before` is the part of the line that precedes it."""
    words = before.split()
    if len(words) == 1 and words[0] in ("goto", "into", "show", "continue", "skip"):
        known = [f'"{step}"' if step.isdigit() or step == "last" else step for step in steps]
    else:
        known = [field_of("node", step) for step in steps] + [field_of("inputs", name) for name in inputs]
        if not words:
            known += [f"{command} " for command in HELP]
    return sorted({word for word in known if word.startswith(prefix) and word.isprintable()})


def field_of(of: str, name: str) -> str:
    """Return the expression that reads a field, such as `node.total` or `node["my step"]`."""
    return (
        f"{of}.{name}"
        if name.isascii() and name.isidentifier()
        else f"{of}[{json.dumps(name, ensure_ascii=False)}]"
    )


def _parse_resume(bare: ResumeCommand, rest: str) -> ResumeCommand:
    """Parse the arguments of `continue` or `skip`. The value is the rest of the line, with optional shell quotes."""
    rest, yes = re.subn(r"(?:^|\s)--yes$|(?:^|\s)--yes(?=\s+--input)", "", rest.strip(), count=1)
    found = re.fullmatch(r"(.*?)(?:(?:^|\s)(--[a-z]+)(?:[=\s](.*))?)?", rest, re.DOTALL)
    assert found is not None, "any text is a name"
    name, option, value = found[1].strip(), found[2], (found[3] or "").strip()
    if option is not None and (option != bare.option or not value):
        raise DebugCommandError(
            f"use `{HELP[bare.what][0]} [{bare.option} VALUE]`, with JSON or @FILE as VALUE"
        )
    if len(value) > 1 and value[0] == value[-1] == "'":
        value = value[1:-1]
    return ResumeCommand(
        bare.what, parse_step_target(name) if name else None, None if option is None else value, bool(yes)
    )


def _number(text: str) -> int | None:
    return int(text) if re.fullmatch(_NUMBER, text) else None


def _target(text: str) -> int | StepTarget:
    number = _number(text)
    return parse_step_target(text) if number is None else number


def _usage_error(command: str, line: str) -> DebugCommandError:
    return DebugCommandError(f"use `{HELP[command][0]}`; if this is an expression: print {line.strip()}")
