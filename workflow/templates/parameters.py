"""The parameters of a template: where their places are, which answers they take, and the workflow with these in it.

| place | |
| --- | --- |
| `STEP.FIELD`, `STEP.FIELD.0.to` | in the data of a step |
| `STEP.policy.retry.max_attempts`, `policy.rate.limit` | in the policy of a step, or of the workflow |
| `inputs.NAME` | the default of an input |
| `schedule.when.cron` | in the `schedule` of template.json |

`checked` and `read_typed` run the schemas, and so the regular expressions, of strangers: not on a node's event loop.
"""

from __future__ import annotations

import copy
import json
import re
from collections.abc import Iterator, Mapping
from difflib import get_close_matches
from typing import Any, Final, NamedTuple

from msgspec import UNSET, Struct

from workflow.errors import WorkflowError
from workflow.importing.report import as_written
from workflow.templates.needs import connection_type_of, is_expression, steps_in, uses_in
from workflow.templates.template import Template, TemplateInvalid, Tree

PARAMETERS_MAX: Final = 100
PLACES_MAX: Final = 100  # of one parameter
ANSWERS_BYTES_MAX: Final = 256 * 1024
_NAME: Final = re.compile(r"[a-z][a-z0-9_-]{0,63}")
_AS_TYPED: Final = ("expression", "code")
"""The values of `format` by which a template says that an answer is meant to be run."""
_CODE: Final = frozenset(
    {(system, field) for system in ("mysql", "postgres", "sqlite") for field in ("sql", "where")}
    | {("graphql", "query"), ("graphql", "mutation"), ("redis", "command"), ("redis", "commands")}
    | {("ssh", "command"), ("jq", "program"), ("jsonata", "expression"), ("javascript", "code")}
)
"""Of the project's own packages."""
_WORDS: Final = {"true": True, "yes": True, "y": True, "false": False, "no": False, "n": False}

Path = tuple[str | int, ...]


class AnswersInvalid(WorkflowError):
    """`problems`: by the names of the parameters."""

    def __init__(self, problems: Mapping[str, str]) -> None:
        super().__init__("; ".join(f"{name}: {text}" for name, text in problems.items()))
        self.problems = dict(problems)


class Parameter(Struct, frozen=True, omit_defaults=True):
    """`default`: what the workflow has at its first place; of a `required` one that is only an `example`. `connection`:
    the type of the connection that it names, `*` where that is not known."""

    name: str
    title: str
    description: str
    at: tuple[str, ...]
    schema: Tree
    required: bool
    default: Any = UNSET
    example: Any = UNSET
    connection: str = ""


class Filled(NamedTuple):
    """A template with the answers in their places."""

    workflow: Tree
    schedule: Tree | None


class _Place(NamedTuple):
    path: Path  # from {"workflow": …, "schedule": …}
    has_templates: bool = False
    is_run: bool = False  # an expression, or code
    connection: str = ""


def parameters_of(template: Template) -> list[Parameter]:
    """In the order of template.json. Raises TemplateInvalid. Runs no schema."""
    declared, found = template.about.parameters, []
    if len(declared) > PARAMETERS_MAX:
        raise TemplateInvalid(f"{template.name}/template.json: more than {PARAMETERS_MAX} parameters")
    whole, taken = _whole(template), dict[Path, str]()
    for name, written in declared.items():
        try:
            found.append(_parameter(name, written, whole, taken))
        except ValueError as error:
            raise TemplateInvalid(f"{template.name}/template.json: parameter {name[:64]}: {error}") from None
    return found


def check_schemas(template: Template) -> None:
    """Raises TemplateInvalid unless each parameter has a JSON Schema that takes its default."""
    for each in parameters_of(template):
        problem = _problem_with(each, each.default)
        if problem:
            raise TemplateInvalid(f"{template.name}/template.json: parameter {each.name}: {problem}")


def read_typed(parameter: Parameter, text: str) -> Any:
    """What somebody has typed, as the value that its schema takes: `007` stays a text where that is asked for. An array
    is JSON, or its elements between commas. What fits no reading stays as typed, for `checked` to refuse."""
    readings = list(_readings(parameter.schema, text, parameter.default, parameter.example))
    return next((each for each in readings if not _problem_with(parameter, each)), readings[0])


def checked(parameters: list[Parameter], answers: Mapping[str, Any]) -> Tree:
    """The answers in the order of the parameters. Raises AnswersInvalid; for none that is only missing."""
    by_name, problems = {each.name: each for each in parameters}, {}
    if len(json.dumps(answers)) > ANSWERS_BYTES_MAX:
        raise AnswersInvalid({"answers": "they have more than 256 KiB; give big values as inputs of a run"})
    for name, value in answers.items():
        if name not in by_name:
            close = get_close_matches(name[:64], by_name, 1)
            there = f"did you mean {close[0]}?" if close else f"it has {', '.join(by_name) or 'none'}"
            problems[name[:64]] = f"the template has no such parameter; {there}"
        elif problem := _problem_with(by_name[name], value):
            problems[name] = problem
    if problems:
        raise AnswersInvalid(problems)
    return {name: answers[name] for name in by_name if name in answers}


def unanswered(parameters: list[Parameter], answers: Mapping[str, Any]) -> list[Parameter]:
    """The required ones without an answer."""
    return [each for each in parameters if each.required and each.name not in answers]


def filled(template: Template, answers: Mapping[str, Any]) -> Filled:
    """Of answers that are `checked`. Places without one stay as they are. Raises TemplateInvalid."""
    original = _whole(template)
    whole = copy.deepcopy(original)
    for parameter in parameters_of(template):
        for at in parameter.at if parameter.name in answers else ():
            place, value = _place(at, original), copy.deepcopy(answers[parameter.name])
            is_text = place.has_templates and parameter.schema.get("format") not in _AS_TYPED
            _at(whole, place.path[:-1])[place.path[-1]] = as_written(value) if is_text else value
    return Filled(whole["workflow"], whole["schedule"])


def _whole(template: Template) -> Tree:
    return {"workflow": template.workflow, "schedule": template.about.schedule}


def _parameter(name: str, written: Tree, whole: Tree, taken: dict[Path, str]) -> Parameter:
    if not _NAME.fullmatch(name):
        raise ValueError("a name begins with a small letter, and has up to 64 of these, digits, `-` and `_`")
    at = [written.get("at")] if isinstance(written.get("at"), str) else written.get("at")
    if not isinstance(at, list) or not 0 < len(at) <= PLACES_MAX or not all(type(each) is str for each in at):
        raise ValueError(f'`at` must be a place such as "write.path", or an array of up to {PLACES_MAX}')
    if "default" in written:
        raise ValueError("its default is what the workflow has at its place; take `default` out")
    required = written.get("required")
    schema = {key: each for key, each in written.items() if key != "at"}
    if type(required) is bool:  # an array is JSON Schema's own word
        del schema["required"]
    _refuse_remote(schema)
    places = [_place(each, whole) for each in at]
    for text, place in zip(at, places, strict=True):
        if place.is_run and schema.get("format") not in _AS_TYPED:
            raise ValueError(
                f"what stands at {text} is run. Let it read an input, and name `inputs.NAME`; or say that the answer "
                'is meant to be run: "format": "expression", or "code"'
            )
        for path, other in taken.items():
            if path[: len(place.path)] == place.path[: len(path)]:
                raise ValueError(f"{text} is, or overlaps, a place of the parameter {other}")
        taken[place.path] = name
    holder, key = _at(whole, places[0].path[:-1]), places[0].path[-1]
    value = holder.get(key, UNSET) if isinstance(holder, dict) else holder[key]
    return Parameter(
        name,
        str(written.get("title", name)),
        str(written.get("description", "")),
        tuple(at),
        schema,
        required is True,
        default=UNSET if required is True else value,
        example=value if required is True else UNSET,
        connection=next((each.connection for each in places if each.connection), ""),
    )


def _place(at: str, whole: Tree) -> _Place:
    """Raises ValueError."""
    workflow, (word, _, rest) = whole["workflow"], at.partition(".")
    inputs = workflow.get("inputs")
    if word == "inputs" and isinstance(inputs, dict) and isinstance(inputs.get(rest), dict):
        return _Place(("workflow", "inputs", rest, "default"))
    if word == "policy" and (path := _path_in(workflow.get("policy"), rest)):
        return _Place(("workflow", "policy", *path), is_run="key" in path)
    if word == "schedule" and (path := _path_in(whole["schedule"], rest)):
        trigger = path[0] == "when" and len(path) > 2
        inner = (
            _of_package(str(path[1]), path[2:])
            if trigger
            else _Place((), is_run=path[0] != "inputs" and "key" in path)
        )
        return inner._replace(path=("schedule", *path), has_templates=path[0] == "inputs")
    for step in steps_in(workflow):
        if not at.startswith(f"{step.get('id')}."):
            continue
        head, rest = ("workflow", "nodes", workflow["nodes"].index(step)), at[len(str(step.get("id"))) + 1 :]
        if path := _path_in(step.get("data"), rest):
            place = _in_data(step, path, is_level_2=str(workflow.get("language")) == "2")
            return place._replace(path=(*head, "data", *path))
        if rest.startswith("policy.") and (path := _path_in(step, rest)):
            return _Place((*head, *path), is_run="key" in path)
    raise ValueError(
        f"nothing stands at {at[:200]}: a place is STEP.FIELD, inputs.NAME or schedule.FIELD, and has a value"
    )


def _in_data(step: Tree, path: Path, *, is_level_2: bool) -> _Place:
    if use := next(uses_in({"nodes": [step]}), None):
        place = _of_package(use.type, path[1:] if step.get("type") == "task" else path)
        return place._replace(has_templates=is_level_2)
    is_client = step.get("type") == "http" and path == ("client",)
    is_run = is_expression(step, path) or (step.get("type"), path[0]) == ("analytics", "sql")
    is_run = is_run or (not is_level_2 and str(path[0]).lower() in ("expression", "condition", "cases"))
    return _Place((), is_level_2, is_run, "http" if is_client else "")


def _of_package(step_type: str, path: Path) -> _Place:
    connection = (connection_type_of(step_type) or "*") if path == ("connection",) else ""
    return _Place(
        (), is_run=not path or (step_type.partition(".")[0], path[0]) in _CODE, connection=connection
    )


def _path_in(value: Any, dotted: str) -> Path:
    """Empty where it leads nowhere. Keys may have points in them, as `kafka.messages` has."""
    keys: list[Any] = list(value) if isinstance(value, dict) else []
    if isinstance(value, list) and (word := dotted.partition(".")[0]).isdecimal() and len(word) < 8:
        keys = [int(word)] if int(word) < len(value) else []
    for key in keys:
        if dotted == str(key):
            return (key,)
        if dotted.startswith(f"{key}.") and (rest := _path_in(value[key], dotted[len(str(key)) + 1 :])):
            return (key, *rest)
    return ()


def _at(value: Any, path: Path) -> Any:
    for key in path:
        value = value[key]
    return value


def _refuse_remote(schema: Any) -> None:
    for key, each in schema.items() if isinstance(schema, dict) else enumerate(schema):
        if key in ("$ref", "$dynamicRef") and isinstance(each, str) and not each.startswith("#"):
            raise ValueError(f"{key} leads to {each[:200]}, and nothing is fetched: write that schema out")
        if isinstance(each, dict | list):
            _refuse_remote(each)


def _problem_with(parameter: Parameter, value: Any) -> str:
    """Empty where there is none."""
    from jsonschema import Draft202012Validator, FormatChecker, SchemaError
    from jsonschema.exceptions import best_match
    from referencing import Registry
    from referencing.exceptions import Unresolvable

    try:
        Draft202012Validator.check_schema(parameter.schema)
        if value is UNSET:
            return ""
        validator = Draft202012Validator(
            parameter.schema, registry=Registry(), format_checker=FormatChecker()
        )
        error = best_match(validator.iter_errors(value))
    except SchemaError as wrong:
        return f"its schema is no JSON Schema: {wrong.message[:300]}"
    except (Unresolvable, RecursionError, re.error):
        return "its schema is no JSON Schema: a $ref leads nowhere or in a circle, or a pattern is wrong"
    if error is not None:
        return "".join(f"at {key}: " for key in list(error.absolute_path)[-1:]) + str(error.message[:300])
    if parameter.connection and (type(value) is not str or not value or "{{" in value):
        return "it has to be the name of a connection"
    return ""


def _readings(schema: Tree, text: str, *usual: Any) -> Iterator[Any]:
    """The likeliest first; never none. Without a `type` the value in the workflow tells."""
    written = schema.get("type")
    kinds = [written] if isinstance(written, str) else written if isinstance(written, list) else []
    is_text = "string" in kinds if kinds else any(isinstance(each, str) for each in usual)
    if is_text:
        yield text
    if text.strip().lower() in _WORDS and ("boolean" in kinds or any(type(each) is bool for each in usual)):
        yield _WORDS[text.strip().lower()]
    try:
        value = json.loads(text)
        json.dumps(value, allow_nan=False)
    except (ValueError, RecursionError):
        value = UNSET
    is_array = "array" in kinds or any(isinstance(each, list) for each in usual)
    if value is not UNSET and (isinstance(value, list) or not is_array):
        yield value
    if is_array and not text.lstrip().startswith("["):
        items = schema.get("items")
        inner = items if isinstance(items, dict) else {}
        yield [next(_readings(inner, each.strip(), "")) for each in text.split(",") if each.strip()]
    if value is None and is_array:
        yield None
    yield text
