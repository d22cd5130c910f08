"""Parses a template folder: `workflow.json`, `template.json`, `README.md`, `samples/NAME.json`, `NAME.py`."""

from __future__ import annotations

import dataclasses
import hashlib
import json
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, Final

import msgspec
from msgspec import Struct, field

from node.language.errors import WorkflowError
from node.language.loading.source import SourceInvalid, decode_text, read_source

Tree = dict[str, Any]

FILE_BYTES_MAX: Final = 1024 * 1024
NAME: Final = re.compile(r"[a-z0-9][a-z0-9_-]{0,63}")
"""The pattern for the names of templates, samples and catalogues."""
_SAMPLE: Final = re.compile(rf"samples/({NAME.pattern})\.json")
_PYTHON: Final = re.compile(r"[a-z_][a-z0-9_]{0,63}\.py")


class TemplateInvalid(WorkflowError):
    """A template is invalid. The message names the file and the problem."""


class TemplateMetadata(Struct, frozen=True, omit_defaults=True):
    """The content of `template.json`. Unknown keys are ignored for forward compatibility.

    A parameter is a JSON Schema with an extra key `at`, which names one or more targets for its value. A target is
    `STEP.FIELD`, where the field may be nested (`send.body.to`), or `inputs.NAME` for the default of an input. See
    parameters.py.

    `schedule` is the workflow's trigger in the format of `schedules set`, without `workflow`.
    """

    title: str
    description: str = ""
    version: str = "1.0.0"
    tags: tuple[str, ...] = ()
    licence: str = ""
    parameters: dict[str, Tree] = field(default_factory=dict)
    withdrawn: str = ""  # the reason for the withdrawal
    schedule: Tree | None = None


@dataclass(frozen=True, slots=True)
class Template:
    """A parsed template folder.

    `workflow_text` preserves the formatting of the file. `hash` is the hexadecimal SHA-256 over all files. `python`
    maps each `NAME.py` to the source of its Python steps, which this package never runs.
    """

    name: str
    about: TemplateMetadata
    workflow: Tree
    workflow_text: str
    readme: str
    samples: dict[str, Tree]
    hash: str
    python: dict[str, str] = dataclasses.field(default_factory=dict)


type _Decoder = Callable[[bytes], str]


def read_template(name: str, files: Mapping[str, bytes], decode: _Decoder = decode_text) -> Template:
    """Parse a template from its files, keyed by their paths in its folder. Raises `TemplateInvalid`."""
    if not NAME.fullmatch(name):
        raise TemplateInvalid(
            f"{name!r} is not a valid template name: use up to 64 lowercase letters, digits, `-` and `_`"
        )
    try:
        about = msgspec.convert(_read_object(name, files, "template.json", decode), TemplateMetadata)
    except msgspec.ValidationError as error:
        raise TemplateInvalid(f"{name}/template.json: {error}") from None
    samples = {
        found[1]: _read_object(name, files, path, decode)
        for path in sorted(files)
        if (found := _SAMPLE.fullmatch(path))
    }
    readme = _read_text(name, files, "README.md", decode) if "README.md" in files else ""
    workflow, text = (
        _read_object(name, files, "workflow.json", decode),
        _read_text(name, files, "workflow.json", decode),
    )
    digests = {path: hashlib.sha256(content).hexdigest() for path, content in files.items()}
    python = {
        path: _read_text(name, files, path, decode) for path in sorted(files) if _PYTHON.fullmatch(path)
    }
    return Template(name, about, workflow, text, readme, samples, template_hash(digests), python)


def read_stored_template(name: str, files: Mapping[str, bytes]) -> Template:
    """Parse a template of a stored catalogue, in which releases up to 0.23.0 also accepted UTF-16 and UTF-32."""
    return read_template(name, files, decode_any_unicode)


def decode_any_unicode(content: bytes) -> str:
    """Decode UTF-8, UTF-16 or UTF-32 text, and normalize its line endings to LF. Raises `SourceInvalid`."""
    try:
        return content.decode(json.detect_encoding(content)).replace("\r\n", "\n").replace("\r", "\n")
    except UnicodeDecodeError as error:
        raise SourceInvalid(f"it is not {error.encoding.upper()} text") from None


def template_hash(digests: Mapping[str, str]) -> str:
    """Compute a template's hash from the SHA-256 of each file, so the catalogue index is enough to derive it."""
    return hashlib.sha256(
        "".join(f"{digests[path]}  {path}\n" for path in sorted(digests)).encode()
    ).hexdigest()


def _read_text(name: str, files: Mapping[str, bytes], path: str, decode: _Decoder) -> str:
    if path not in files:
        raise TemplateInvalid(f"{name}/{path} is missing: every template must have one")
    if len(files[path]) > FILE_BYTES_MAX:
        raise TemplateInvalid(f"{name}/{path} has {len(files[path]):,} bytes; the maximum is 1 MiB")
    try:
        return decode(files[path])
    except SourceInvalid as error:
        raise TemplateInvalid(f"{name}/{path}: {error}") from None


def _read_object(name: str, files: Mapping[str, bytes], path: str, decode: _Decoder) -> Tree:
    try:
        value = read_source(_read_text(name, files, path, decode), "json").value
    except SourceInvalid as error:
        raise TemplateInvalid(f"{name}/{path}: {error}") from None
    if not isinstance(value, dict):
        raise TemplateInvalid(f"{name}/{path} is not an object: it must start with {{")
    return value
