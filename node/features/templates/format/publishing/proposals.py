"""Proposes parameters for environment-specific values: connections, addresses, file and queue names."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any, Final

from node.features.templates.format.parameters import TARGETS_MAX, Path, is_executable_at, target_path
from node.features.templates.format.publishing.addresses import HOST_FIELDS, MAIL
from node.features.templates.format.requirements import connection_type_of, custom_type_uses, steps_in
from node.features.templates.format.template import Tree

ORIGIN: Final = re.compile(
    r"(https?://)(?:[^/?#\s{]*@)?((?:\[[^\]]+\]|[\w.-]+)(?::\d+)?)(?=[/?#]|$)", re.IGNORECASE
)
_FILE: Final = re.compile(r"(?:\w+_)?(?:path|file|filename|folder|directory)")
_QUEUE: Final = re.compile(r"(?:\w+_)?(?:queue|topic|exchange|channel)")
_OWN_FIELDS: Final = {("s3", "key"): "file", ("s3", "prefix"): "file", ("s3", "bucket"): "file"} | {
    ("tables", "name"): "file",
    ("rabbitmq", "key"): "queue",
}
_FILE_EXTENSION: Final = re.compile(r"(?:\.tar)?\.[A-Za-z][A-Za-z0-9]{0,4}$")
_ADDRESSES: Final = ("url", "origin", "host", "mail")


@dataclass(slots=True)
class ParameterProposal:
    """A value that could become a parameter, with all targets where it occurs.

    `kind` is connection, url, host, mail, file, queue or origin. An origin is the scheme and host of a URL that
    contains expressions. It becomes a workflow input, because a parameter can only replace a whole field.
    """

    kind: str
    suggested_name: str
    value: Any
    at: list[str] = field(default_factory=list)

    @property
    def is_address(self) -> bool:
        """Whether the value is an address. Addresses have no useful default, so they require an answer."""
        return self.kind in _ADDRESSES

    @property
    def display_value(self) -> str:
        """The value to display. URLs omit their credentials, path and query, which may contain API keys."""
        found = ORIGIN.match(self.value) if self.kind in ("url", "origin") else None
        if found is None:
            return ", ".join(self.value) if isinstance(self.value, list) else str(self.value)
        return found[1] + found[2] + ("/…" if self.value[found.end() :].strip("/") else "")

    def default(self, name: str) -> Any:
        """Return a placeholder that reveals nothing about the value except a file extension."""
        word = name.replace("_", "-").strip("-")
        if self.kind == "mail":
            return [f"{word}@example.com"] if isinstance(self.value, list) else f"{word}@example.com"
        if self.is_address:
            return f"{'' if self.kind == 'host' else 'https://'}{word}.example.com"
        if self.kind == "file":
            extension = _FILE_EXTENSION.search(self.value)
            return word + (extension[0] if extension else "/" * self.value.endswith("/"))
        return "default" if self.at[0].endswith("policy.queue") else word

    def declaration(self, name: str) -> Tree:
        """Return the parameter's declaration for template.json."""
        at = [f"inputs.{input_name(name)}"] if self.kind == "origin" else self.at
        schema: Tree = {"type": "string"}
        if self.kind in ("url", "origin"):
            schema["pattern"] = "^https?://[^?#]*[^/?#]$" if self.kind == "origin" else "^https?://"
        if isinstance(self.value, list):
            schema = {"type": "array", "items": schema}
        title = re.sub("[_-]+", " ", name).strip().capitalize()
        return {"at": at[0] if len(at) == 1 else at, **schema, "title": title} | (
            {"required": True} if self.is_address else {}
        )


def input_name(parameter: str) -> str:
    """Return the name of the workflow input that an origin parameter sets."""
    return parameter.replace("-", "_")


def propose_parameters(document: Tree) -> list[ParameterProposal]:
    """Return the proposals for `{"workflow": …, "schedule": …}`, in step order."""
    found: dict[tuple[str, str, str], ParameterProposal] = {}
    for at, kind, suggested_name, value in _candidates(document):
        if target_path(at, document) and not is_executable_at(at, document):
            group = suggested_name if kind == "connection" else str(at.endswith("policy.queue"))
            proposal = found.setdefault(
                (kind, group, repr(value)), ParameterProposal(kind, suggested_name, value)
            )
            if len(proposal.at) < TARGETS_MAX:
                proposal.at.append(at)
    return list(found.values())


def _candidates(document: Tree) -> Iterator[tuple[str, str, str, Any]]:
    """Yield (target, kind, suggested name, value) for each environment-specific value."""
    workflow = document["workflow"]
    has_templates = str(workflow.get("language")) == "2"
    inputs = workflow.get("inputs")
    for name, declared in inputs.items() if isinstance(inputs, dict) else ():
        value = declared.get("default") if isinstance(declared, dict) else None
        if kind := _kind_of(value, name, "", has_templates=False):
            yield f"inputs.{name}", kind, name, value
    for step in steps_in(workflow):
        id, use = str(step.get("id")), next(custom_type_uses({"nodes": [step]}), None)
        step_type = use.type if use else str(step.get("type"))
        for path, value in _fields(step.get("data"), ()):
            at, name = (
                ".".join(map(str, (id, *path))),
                next(key for key in reversed(path) if isinstance(key, str)),
            )
            own = path[1:] if step.get("type") == "task" else path
            is_literal = isinstance(value, str) and value and "{{" not in value
            if is_literal and ((own == ("connection",) and use) or (step_type, own) == ("http", ("client",))):
                yield (
                    at,
                    "connection",
                    "service" if not use else connection_type_of(step_type) or "connection",
                    value,
                )
                continue
            kind = _kind_of(
                value, name, step_type if use and len(own) == 1 else None, has_templates=has_templates
            )
            if kind in _ADDRESSES:
                yield at, kind, f"{id}_{name}", value if kind != "origin" else _origin_of(value)
            elif kind:
                yield (
                    at,
                    kind,
                    name if name not in ("key", "name") else kind,
                    value,
                )
        if isinstance(queue := _get_nested(step, "policy", "queue"), str) and queue != "default":
            yield f"{id}.policy.queue", "queue", "workers", queue
    if isinstance(queue := _get_nested(workflow, "policy", "queue"), str) and queue != "default":
        yield "policy.queue", "queue", "workers", queue
    yield from _schedule_candidates(document["schedule"] or {})


def _schedule_candidates(schedule: Tree) -> Iterator[tuple[str, str, str, Any]]:
    for use in custom_type_uses({}, schedule):
        for name, value in use.fields.items():
            at = f"schedule.when.{use.type}.{name}"
            if name == "connection" and isinstance(value, str):
                yield at, "connection", connection_type_of(use.type) or "connection", value
            elif kind := _kind_of(value, name, use.type, has_templates=False):
                yield at, kind, name, value
    for name, value in inputs.items() if isinstance(inputs := schedule.get("inputs"), dict) else ():
        if "{{" not in str(value) and (kind := _kind_of(value, name, "", has_templates=False)):
            yield f"schedule.inputs.{name}", kind, name, value


def _fields(value: Any, path: Path) -> Iterator[tuple[Path, Any]]:
    """Yield (path, value) for each leaf field. A list of email addresses counts as one field."""
    if path and (not isinstance(value, dict | list) or _is_mail(value)):
        yield path, value
    elif isinstance(value, dict) or (path and isinstance(value, list)):
        for key, each in value.items() if isinstance(value, dict) else enumerate(value):
            if path or (key != "label" and not str(key).startswith("_")):
                yield from _fields(each, (*path, key))


def _kind_of(value: Any, name: str, step_type: str | None, *, has_templates: bool) -> str:
    """Return the proposal kind of a value, or "" if it should not become a parameter.

    If `step_type` is None, the field name is not used to recognize files and queues.
    """
    if _is_mail(value):
        return "mail"
    if not isinstance(value, str) or not value:
        return ""
    if has_templates and "{{" in value:
        return "origin" if ORIGIN.match(value) else ""
    if ORIGIN.match(value) and " " not in value:
        return "url"
    if HOST_FIELDS.fullmatch(name):
        return "host"
    if step_type is None:
        return ""
    by_name = "file" if _FILE.fullmatch(name) else "queue" if _QUEUE.fullmatch(name) else ""
    return by_name or _OWN_FIELDS.get((step_type.partition(".")[0], name), "")


def _is_mail(value: Any) -> bool:
    if isinstance(value, list):
        return bool(value) and all(isinstance(each, str) and _is_mail(each) for each in value)
    if not isinstance(value, str) or "@" not in value or "{{" in value:
        return False
    return all(MAIL.fullmatch(re.sub(r"^[^<>]*<(.*)>$", r"\1", each.strip())) for each in value.split(","))


def _origin_of(url: str) -> str:
    found = ORIGIN.match(url)
    assert found is not None
    return found[0]


def _get_nested(tree: Tree, outer: str, inner: str) -> Any:
    holder = tree.get(outer)
    return holder.get(inner) if isinstance(holder, dict) else None
