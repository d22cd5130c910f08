"""Generates a step package with a stub for each Python callable, in the layout of `integrations create`."""

from __future__ import annotations

import ast
import keyword
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final

from node.features.importers.converters.airflow.model import Code, PythonDefinition
from node.features.importers.converters.airflow.settings import json_constants
from node.features.importers.converters.airflow.source import DagSource
from node.features.importers.converters.builder import UniqueNameGenerator
from node.features.importers.converters.report import NOT_CARRIED_OVER, NotImportable

MODULE_CHARS_MAX: Final = 8 * 1024 * 1024
_RESERVED_NAMES: Final = ("ctx", "connection", "label", "sql", "command", "step_type")
"""Names that have a special meaning in a step."""

_MODULE: Final = '''"""The Python of the DAGs: stubs, which fail until they are filled in."""

from typing import Any

from thaiyyal import StepFailed, step_type
'''
_STUB: Final = '''

@step_type("{package}.{name}", effect="write")
def {name}({parameters}) -> Any:
    """{about}"""
{original}
    raise StepFailed("{package}.{name} is a stub: fill it in", code="{code}", retryable=False)
'''
_PROJECT: Final = """[build-system]
requires = ["hatchling"]
build-backend = "hatchling.build"

[project]
name = "{project}"
version = "0.1.0"
description = "Steps for workflows imported from Airflow DAGs"
requires-python = ">=3.15"
dependencies = [] # any libraries with wheels, but not thaiyyal-node: the host provides the module `thaiyyal`

[project.entry-points."thaiyyal.steps"]
{package} = "{package}_steps"
"""
_README: Final = """# {project}

A step package for Thaiyyal Node. Its steps, in `{package}_steps.py`, are stubs: each fails until you fill it in.

- A comment in each stub shows the original code and its constants. Its imports and the functions that
  it calls are in the DAG file.
- A step gets the fields of its `data`, and returns plain data. There is no Airflow context: pass each
  XCom value as a field, `{{{{ node.ID }}}}`, and a parameter as `{{{{ inputs.NAME }}}}`.
- Set `effect="pure"` or `"read"` on a step that changes nothing, so that it is retried if its worker is lost.

```
thaiyyal-node integrations add .         # builds the wheel and installs it on every node
```

A version cannot be changed once it is added: raise `version` in pyproject.toml before you add it again.
"""


@dataclass
class _Stub:
    name: str
    about: str
    constants: list[str]
    fields: dict[str, str] = field(default_factory=dict)
    names: UniqueNameGenerator = field(default_factory=lambda: UniqueNameGenerator(fallback_prefix="value"))


class StubPackage:
    """Collects the stubs of one file. `package` is both the prefix of their step types and the folder name."""

    def __init__(self, source: DagSource, name: str) -> None:
        self.package = UniqueNameGenerator(fallback_prefix="dag").new(name)[:40].rstrip("_") + "_tasks"
        self.module_path = f"{self.package}/{self.package}_steps.py"
        self._source = source
        self._names = UniqueNameGenerator(fallback_prefix="task")
        self._stubs: dict[Code, _Stub] = {}

    def step_of(
        self, code: PythonDefinition, about: str, arguments: Iterable[str]
    ) -> tuple[str, dict[str, str]]:
        """Return the step type of the stub for `code`, and a map from argument names to its field names."""
        if code.node not in self._stubs:
            self._stubs[code.node] = _Stub(
                _unique_identifier(self._names, code.name, "step"), about, _constants(code)
            )
        stub = self._stubs[code.node]
        for name in arguments:
            if name not in stub.fields:
                stub.fields[name] = _unique_identifier(stub.names, name, "value")
        return f"{self.package}.{stub.name}", stub.fields

    def files(self) -> dict[str, str]:
        """Return the package's files, if there are any stubs. Raises `NotImportable` if they are too large."""
        if not self._stubs:
            return {}
        module = _MODULE
        for node, stub in self._stubs.items():
            parameters = "".join(f", {name}: Any = None" for name in stub.fields.values())
            lines = [part for line in self._source.lines_of(node) for part in line.splitlines() or [""]]
            lines = [*stub.constants, *lines]
            module += _STUB.format(
                package=self.package,
                name=stub.name,
                parameters=parameters and f"*{parameters}",
                about=stub.about,
                original="\n".join(f"    # {line}".rstrip() for line in lines),
                code=NOT_CARRIED_OVER,
            )
            if len(module) > MODULE_CHARS_MAX:
                raise NotImportable(
                    f"its stubs would take more than {MODULE_CHARS_MAX >> 20} MiB: import it in parts"
                )
        words = {"package": self.package, "project": f"{self.package}_steps".replace("_", "-")}
        return {
            self.module_path: module,
            f"{self.package}/pyproject.toml": _PROJECT.format(**words),
            f"{self.package}/README.md": _README.format(**words),
        }


def _constants(code: PythonDefinition) -> list[str]:
    """Return an assignment for each constant that the code reads from outside its body."""
    nodes = list(ast.walk(code.node))
    names = [each for each in nodes if isinstance(each, ast.Name)]
    own = {each.id for each in names if isinstance(each.ctx, ast.Store)}
    own |= {each.arg for each in nodes if isinstance(each, ast.arg)}
    used = {each.id: code.scope[each.id] for each in names if each.id not in own and each.id in code.scope}
    return [f"{name} = {value!r}" for name, value in json_constants(used).items()]


def _unique_identifier(names: UniqueNameGenerator, name_hint: str, suffix: str) -> str:
    name = names.new(name_hint)
    return names.new(f"{name}_{suffix}") if keyword.iskeyword(name) or name in _RESERVED_NAMES else name
