"""Imports a project's Python steps in a process of their own, and writes their description as JSON.

Usage: `python -I -S describe_steps.py THAIYYAL_INIT FOLDER OUTPUT MODULE...`. As in a package host, the steps can
import only the standard library, `thaiyyal` and the modules in FOLDER.
"""

import importlib.util
import json
import os
import sys
import traceback
from typing import Any


def main(thaiyyal_init: str, folder: str, output: str, *modules: str) -> None:
    spec = importlib.util.spec_from_file_location("thaiyyal", thaiyyal_init)
    assert spec is not None
    assert spec.loader is not None
    sys.modules["thaiyyal"] = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(sys.modules["thaiyyal"])
    sys.path.append(folder)
    with open(output, "w", encoding="utf-8") as file:
        json.dump(_describe(folder, modules), file)
    os._exit(0)  # A module may have started threads.


def _describe(folder: str, modules: tuple[str, ...]) -> dict[str, Any]:
    """Return the description, or `errors`: the file, line and message of each."""
    from thaiyyal.contract.introspection import describe_all
    from thaiyyal.step_types import StepTypeError, registered

    errors = []
    for module in modules:
        try:
            importlib.import_module(module)
        except (Exception, SystemExit) as error:
            places = [(f"{folder}/{module.replace('.', '/')}.py", 1)]
            places += [
                (each.filename, each.lineno or 1) for each in traceback.extract_tb(error.__traceback__)
            ]
            text = str(error)
            if isinstance(error, SyntaxError):
                places.append((error.filename or "", error.lineno or 1))
                text = error.msg
            place = [each for each in places if each[0].startswith(folder)][-1]
            errors.append((*place, f"{type(error).__name__}: {text}{_import_hint(folder, error)}"))
    if errors:
        return {"errors": errors}
    try:
        return describe_all()
    except StepTypeError as error:
        words = str(error).replace(":", " ").split()
        codes = [
            getattr(step.function, "__code__", None) for name, step in registered().items() if name in words
        ]
        places = [(code.co_filename, code.co_firstlineno) for code in codes if code]
        return {"errors": [(*next(iter(places), (f"{folder}/steps", 0)), str(error))]}


def _import_hint(folder: str, error: BaseException) -> str:
    if not isinstance(error, ModuleNotFoundError) or (error.name or "").startswith("steps."):
        return ""
    if any(os.path.exists(f"{folder}/steps/{error.name}{ending}") for ending in ("", ".py")):
        return f"; import it as steps.{error.name}"
    return (
        "; the steps of a project can import only the standard library, thaiyyal and each other. "
        "To use a library, move the step into an integration: thaiyyal-node integrations create NAME"
    )


if __name__ == "__main__":
    main(*sys.argv[1:])
