"""The DAG files that are compared with Airflow, and Airflow's recorded results.

Run `python -m tests.importers.airflow_files` to install Airflow under build/tools and record the results again.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Mapping
from functools import cache
from pathlib import Path
from typing import Any

from node.features.importers.converters.pipeline import import_source
from node.features.importers.converters.report import ImportResult

ROOT = Path(__file__).parents[2]
DATA = ROOT / "tests/data/importing/airflow"
EXAMPLES = ROOT / "build/tools/airflow-core/airflow/example_dags"
"""The folder into which `make soak` unpacks Airflow's example DAGs."""
AIRFLOW = ROOT / "build/tools/airflow"
PINS = ("apache-airflow-core==3.3.2", "apache-airflow-providers-standard==1.22.1", "kubernetes==33.1.0")
"""The packages to install. Two examples define their DAG only if `kubernetes` is installed."""


def examples() -> dict[str, str]:
    """Return the source of each example by file name, or nothing if the examples are not unpacked."""
    paths = [path for path in sorted(EXAMPLES.glob("*.py")) if path.name != "__init__.py"]
    return {path.name: path.read_text(encoding="utf-8") for path in paths}


def own() -> dict[str, str]:
    return {path.stem: path.read_text(encoding="utf-8") for path in sorted(DATA.glob("*.py.txt"))}


@cache
def import_of(name: str) -> ImportResult:
    return import_source((own() if name in own() else examples())[name].encode(), name)


def recorded(question: str) -> dict[str, Any]:
    """Return the recorded results of `read` or `run`, by file name."""
    return dict(json.loads((DATA / f"{question}.json").read_text(encoding="utf-8")))


def run_in_airflow(question: str) -> dict[str, Any]:
    """Return the results of `read` or `run` from Airflow itself, installing it if needed."""
    if not list(AIRFLOW.glob("lib/*/site-packages/kubernetes")):
        subprocess.run([sys.executable, "-m", "venv", AIRFLOW], check=True)
        subprocess.run([AIRFLOW / "bin/pip", "install", "-q", *PINS], check=True)
    files: Mapping[str, str] = examples() | own() if question == "read" else {"rules.py": own()["rules.py"]}
    with tempfile.TemporaryDirectory() as folder:
        home = Path(folder)
        (home / "dags").mkdir()
        for name, text in files.items():
            (home / "dags" / name).write_text(text, encoding="utf-8")
        settings = {
            "AIRFLOW_HOME": folder,
            "AIRFLOW__CORE__LOAD_EXAMPLES": str(question == "read"),  # loads the examples' plugins
            "AIRFLOW__CORE__DAGBAG_IMPORT_TIMEOUT": "600",
            "AIRFLOW__LOGGING__LOGGING_LEVEL": "CRITICAL",
        }
        command = [
            AIRFLOW / "bin/python",
            "-I",
            Path(__file__).with_name("airflow_itself.py"),
            question,
            home / "out",
        ]
        command += [home / "dags" / name for name in files]
        subprocess.run(
            command, env={"PATH": os.defpath, "HOME": folder, **settings}, check=True, timeout=1500
        )
        return dict(json.loads((home / "out").read_text(encoding="utf-8")))


if __name__ == "__main__":
    for each in sys.argv[1:] or ("read", "run"):
        lines = [f"{json.dumps(name)}: {json.dumps(answer)}" for name, answer in run_in_airflow(each).items()]
        (DATA / f"{each}.json").write_text("{\n" + ",\n".join(lines) + "\n}\n", encoding="utf-8")
