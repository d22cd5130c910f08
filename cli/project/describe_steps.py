"""Imports Python steps and workflows in a process of their own, and writes their description as JSON.

Usage: `python -I -S describe_steps.py THAIYYAL_INIT MSGSPEC_INIT FOLDER LIBRARIES ADVICE OUTPUT MODULE...`. As on a
node, the code can import only the standard library, `thaiyyal`, msgspec, and the modules in FOLDER and
LIBRARIES, which may be empty. ADVICE says how to declare a library that is missing.
"""

import ast
import glob
import importlib.util
import json
import os
import site
import sys
import traceback
from collections.abc import Iterator
from contextlib import suppress
from typing import Any


def main(
    thaiyyal_init: str,
    msgspec_init: str,
    folder: str,
    libraries: str,
    advice: str,
    output: str,
    *modules: str,
) -> None:
    for name, path in (("msgspec", msgspec_init), ("thaiyyal", thaiyyal_init)):
        spec = importlib.util.spec_from_file_location(name, path)
        assert spec is not None
        assert spec.loader is not None
        sys.modules[name] = importlib.util.module_from_spec(spec)
        spec.loader.exec_module(sys.modules[name])
    importlib.import_module("thaiyyal.contract.invocation")  # It keeps this msgspec if the code has its own.
    if libraries and os.path.isdir(f"{libraries}/msgspec"):
        for name in [name for name in sys.modules if name.partition(".")[0] == "msgspec"]:
            del sys.modules[name]
    for each in filter(None, (folder, libraries)):
        site.addsitedir(each)
    with open(output, "w", encoding="utf-8") as file:
        json.dump(_describe(folder, advice, modules), file)
    os._exit(0)  # A module may have started threads.


def _describe(folder: str, advice: str, modules: tuple[str, ...]) -> dict[str, Any]:
    """Return the description, or `errors`: the file, line and message of each."""
    from thaiyyal.contract.introspection import describe_all
    from thaiyyal.host.missing_files import missing_file_hint, remember_deployed_files
    from thaiyyal.step_types import StepTypeError, registered
    from thaiyyal.workflows.errors import WorkflowInvalid

    names = glob.glob("**", root_dir=folder, recursive=True, include_hidden=True)
    remember_deployed_files(folder, [name for name in names if os.path.isfile(f"{folder}/{name}")])
    errors = []
    for module in modules:
        try:
            importlib.import_module(module)
        except (Exception, SystemExit) as error:
            places = [(f"{folder}/{module.replace('.', '/')}.py", 1)]
            places += [
                (each.filename, each.lineno or 1) for each in traceback.extract_tb(error.__traceback__)
            ]
            text = str(error).replace(f"{folder}/", "") + missing_file_hint(error)
            if isinstance(error, SyntaxError):
                places.append((error.filename or "", error.lineno or 1))
                text = error.msg
            place = [each for each in places if each[0].startswith(folder)][-1]
            errors.append(
                (*place, f"{type(error).__name__}: {text}{_import_hint(place[0], folder, advice, error)}")
            )
    if errors := errors or list(_missing_deferred_imports(folder, advice)):
        return {"errors": errors}
    try:
        return describe_all()
    except WorkflowInvalid as error:
        return {"errors": [(error.file, error.line, error.text)]}
    except StepTypeError as error:
        words = str(error).replace(":", " ").split()
        codes = [
            getattr(step.function, "__code__", None) for name, step in registered().items() if name in words
        ]
        places = [(code.co_filename, code.co_firstlineno) for code in codes if code]
        return {"errors": [(*next(iter(places), ("", 0)), str(error))]}


def _missing_deferred_imports(folder: str, advice: str) -> Iterator[tuple[str, int, str]]:
    """Yield an error for each lazy import, and each unconditional one in a function, that would fail later."""
    imported = {getattr(getattr(each, "__spec__", None), "origin", "") for each in list(sys.modules.values())}
    for file in sorted(glob.glob(f"{glob.escape(folder)}/**/*.py", recursive=True)):
        tree = ast.Module([], [])
        with suppress(SyntaxError, ValueError), open(file, "rb") as source:
            tree = ast.parse(source.read())
        deferred = [*tree.body] if file in imported else []
        if not file.startswith(
            f"{folder}/steps/"
        ):  # All its files are uploaded, whether or not they are used.
            functions = (
                each for each in ast.walk(tree) if isinstance(each, ast.FunctionDef | ast.AsyncFunctionDef)
            )
            deferred += [statement for each in functions for statement in each.body]
        for node in deferred:
            names = [each.name for each in node.names] if isinstance(node, ast.Import) else []
            names += [node.module or ""] if isinstance(node, ast.ImportFrom) and not node.level else []
            for name in (each.partition(".")[0] for each in names):
                if (
                    name not in sys.stdlib_module_names | sys.modules.keys()
                    and importlib.util.find_spec(name) is None
                ):
                    yield file, node.lineno, f"No module named {name!r}; {advice}"


def _import_hint(file: str, folder: str, advice: str, error: BaseException) -> str:
    if not isinstance(error, ModuleNotFoundError) or "." in (error.name or "."):
        return ""
    for parent in (f"{folder}/steps", os.path.dirname(file)):
        if any(os.path.exists(f"{parent}/{error.name}{ending}") for ending in ("", ".py")):
            return f"; import it as {os.path.relpath(parent, folder).replace('/', '.')}.{error.name}"
    return f"; {advice}"


if __name__ == "__main__":
    main(*sys.argv[1:])
