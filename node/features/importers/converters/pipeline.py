"""The import pipeline: detects a file's engine, runs its importer, and applies the checks common to all engines."""

from __future__ import annotations

import json
import re
from importlib import import_module
from pathlib import PurePosixPath
from typing import Any, Final

from node.features.importers.converters.credentials import remove_credentials
from node.features.importers.converters.engines import ENGINES
from node.features.importers.converters.near_misses import missing_parts
from node.features.importers.converters.report import SOURCE_BYTES_MAX, ImportResult, NotImportable
from node.features.importers.converters.validation import add_required_packages, ensure_loadable
from node.language.loading.source import SourceInvalid, decode_text, read_source

_AIRFLOW: Final = "airflow"
_SUFFIXES: Final = re.compile(r"(\.(asl|sw|json|ya?ml|py|txt))+$", re.IGNORECASE)


def import_source(content: bytes, file_name: str = "", engine: str | None = None) -> ImportResult:
    """Convert a file of another engine. Raises `NotImportable` for any problem with the file.

    `engine` is a key of `ENGINES`, or None to detect it. Every workflow in the result loads, and has its hard-coded
    credentials removed. Steps have a position if the file gives one, and the editor lays out the rest.
    """
    if len(content) > SOURCE_BYTES_MAX:
        raise NotImportable(f"it is larger than {SOURCE_BYTES_MAX >> 20} MiB: export fewer workflows at once")
    if engine is not None and engine not in ENGINES:
        raise NotImportable(f"unknown engine {engine[:40]!r}; the supported engines are {', '.join(ENGINES)}")
    name = PurePosixPath(file_name.replace("\\", "/")).name
    try:
        engine, parsed = _detect_and_parse(decode_text(content), name.lower(), engine)
    except SourceInvalid as error:
        raise NotImportable(str(error)) from None
    try:
        imported: ImportResult = _importer(engine).imported(
            parsed, _SUFFIXES.sub("", name[-200:]) or "imported"
        )
        if not imported.workflows:
            raise NotImportable("it contains no workflow")
        imported.workflows = _json_copy(imported.workflows)
        remove_credentials(imported, parsed)
        ensure_loadable(imported)
    except RecursionError:
        raise NotImportable("it is nested too deeply") from None
    except (ArithmeticError, AssertionError, AttributeError, LookupError, TypeError, ValueError) as error:
        # Files are untrusted, and can have shapes that no importer checks for. The original message is left out because
        # it may quote a credential.
        text = (
            f"part of it is not in the format that {ENGINES[engine]} exports ({type(error).__name__}): "
            "export it again"
        )
        raise NotImportable(text) from error
    add_required_packages(imported)
    return imported


def _importer(engine: str) -> Any:
    return import_module(f"{__package__}.{engine}")


def _json_copy(value: Any) -> Any:
    """Return a deep copy in which lone surrogates are replaced."""
    return json.loads(json.dumps(value, ensure_ascii=False, allow_nan=False).encode(errors="replace"))


def _detect_and_parse(text: str, name: str, engine: str | None) -> tuple[str, Any]:
    """Return the engine and the input for its importer. Raises `SourceInvalid` or `NotImportable`."""
    if not text.strip():
        raise NotImportable("it is empty")
    if engine == _AIRFLOW or (engine is None and name.endswith(".py")):
        return _AIRFLOW, text
    try:
        parsed = read_source(text, "yaml" if name.endswith((".yaml", ".yml")) else None).value
    except SourceInvalid:
        if (
            engine is None
            and not name.endswith((".json", ".yaml", ".yml"))
            and _importer(_AIRFLOW).recognises(text)
        ):
            return _AIRFLOW, text
        raise
    try:
        parsed = _json_copy(parsed)
    except ValueError, RecursionError:
        raise NotImportable("it has a number that is too large, or is nested too deeply") from None
    if engine is None and _is_native_workflow(parsed):
        raise NotImportable(
            "it is already a Thaiyyal workflow and needs no import: open, register or run it as it is"
        )
    found = engine or next(
        (each for each in ENGINES if _importer(each).recognises(text if each == _AIRFLOW else parsed)), None
    )
    # Node-RED's importer also recognizes a bare array of n8n nodes.
    if problem := missing_parts(parsed, None if engine is None and found == "node_red" else found):
        raise NotImportable(problem)
    if found is not None:
        return found, text if found == _AIRFLOW else parsed
    raise NotImportable(
        f"it is not a workflow of a supported engine ({', '.join(ENGINES.values())}); if it is, name its engine"
    )


def _is_native_workflow(parsed: Any) -> bool:
    if not isinstance(parsed, dict) or not isinstance(parsed.get("nodes"), list) or "connections" in parsed:
        return False
    has_data = any(isinstance(step, dict) and "data" in step for step in parsed["nodes"])
    return has_data or "edges" in parsed or "language" in parsed
