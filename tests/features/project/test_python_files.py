"""Tests what `deploy` reads from Python files before it imports them: local modules, dependencies and names."""

from __future__ import annotations

from pathlib import Path

import pytest

from cli.project.python_files import StepsInvalid, declares_workflows
from cli.project.scripts import script_packages
from cli.project.steps_package import CodePackage, describe
from tests.features.project.test_apply import write

FLOW = 'from thaiyyal import workflow\n@workflow("a")\nasync def a(ctx): ...\n'
INLINE = '# /// script\n# dependencies = [\n#   "inline>=1",\n# ]\n# ///\n'
PYPROJECT = '[project]\nname = "x"\ndependencies = [\n  "listed",\n  "thaiyyal-node",\n]\n'


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def package(path: str = "shop.py") -> CodePackage:
    return script_packages([Path(path)])[0]


def test_a_package_has_exactly_the_local_modules_that_its_file_imports() -> None:
    write(
        {
            "src/app/flows/shop.py": "import json\nfrom .. import rates\ndef f():\n    import tools.text\n",
            "src/app/rates.py": "from app.flows import shop\nfrom .tax import RATE",
            **dict.fromkeys(["src/app/__init__.py", "src/app/flows/__init__.py", "src/app/tax.py"], ""),
            **dict.fromkeys(["src/tools/text.py", "src/tools/unused.py", "src/json.py", "src/app/.env"], ""),
        }
    )
    found = package("src/app/flows/shop.py")
    assert (found.package, found.modules) == ("code-app-flows-shop", ("app.flows.shop",))
    assert sorted(found.files) == [
        *("app/__init__.py", "app/flows/__init__.py", "app/flows/shop.py", "app/rates.py", "app/tax.py"),
        "tools/text.py",
    ]


@pytest.mark.parametrize("statement", ["lazy from tax import add", "__lazy_modules__ = ['tax']\nimport tax"])
def test_a_local_module_that_is_imported_lazily_is_loaded_with_the_package(statement: str) -> None:
    write({"shop.py": f"{statement}\nlazy import json\n{FLOW}", "tax.py": "import rates", "rates.py": ""})
    assert (package().modules, sorted(package().files)) == (
        ("shop", "tax"),
        ["rates.py", "shop.py", "tax.py"],
    )


def test_a_lazy_import_of_a_missing_library_is_refused() -> None:
    write({"shop.py": f"lazy import absent_library\n{FLOW}"})
    with pytest.raises(StepsInvalid, match=r"shop\.py:1.*absent_library"):
        describe(package(), "1")


def test_a_folder_gives_its_workflow_files_and_those_that_they_import() -> None:
    write({"f/a.py": FLOW + "import sub.b, helper", "f/sub/b.py": FLOW, "f/sub/c.py": FLOW})
    write({"f/helper.py": "", "f/test_a.py": FLOW})
    assert [each.package for each in script_packages([Path("f"), Path("f/a.py")])] == ["code-a", "code-sub-b"]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_line_endings_and_byte_order_marks_are_not_changes(encoding: str) -> None:
    write({"shop.py": INLINE + FLOW})
    before = package()
    Path("shop.py").write_text(INLINE + FLOW, encoding, newline="\r\n")
    assert (package().digest, package().dependencies.requirements) == (before.digest, ("inline>=1",))


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le"])
def test_a_file_in_utf_16_is_refused_instead_of_skipped(encoding: str) -> None:
    Path("shop.py").write_text(FLOW, encoding)
    with pytest.raises(StepsInvalid, match=r"shop\.py.*UTF-16"):
        declares_workflows(Path("shop.py"))


def test_dependencies_come_from_the_first_place_that_declares_them_and_change_the_version() -> None:
    def found(files: dict[str, object]) -> tuple[str, ...]:
        write(files)
        digests.append(package().digest)
        return package().dependencies.requirements

    digests: list[str] = []
    text = "\ufeffb==2 \\\r\n    --hash=sha256:00  # pinned\r\n\r\n-r more.txt\r\n"
    assert found({"shop.py": "import json", "requirements.txt": text, "more.txt": "a\n-r more.txt"}) == ()
    assert found({"shop.py": "import library", "pyproject.toml": "[tool.ruff]"}) == ("a", "b==2")
    assert found({"pyproject.toml": PYPROJECT}) == ("listed",)
    assert found({"shop.py": INLINE + "import library"}) == ("inline>=1",)
    assert len(set(digests)) == 4


@pytest.mark.parametrize(
    ("files", "path", "place"),
    [
        ({"requirements.txt": "a\n-e .\n"}, "shop.py", "requirements.txt:2: "),
        ({"requirements.txt": "a b @ https://me:hush@example.com/a.whl"}, "shop.py", "requirements.txt:1: "),
        ({"requirements.txt": "-r absent.txt"}, "shop.py", "absent.txt: "),
        ({"pyproject.toml": PYPROJECT.replace("listed", "a b")}, "shop.py", "pyproject.toml:4: "),
        ({"pyproject.toml": '[project]\ndependencies = "a"'}, "shop.py", "pyproject.toml:2: "),
        ({"shop.py": "\n" + INLINE.replace('1"', "1")}, "shop.py", "shop.py:4: "),
        ({"my-shop.py": ""}, "my-shop.py", "my-shop.py:1: "),
        ({"email.py": ""}, "email.py", "email.py:1: "),
        ({"order.json": ""}, "order.json", "order.json: "),
        ({"flows/a.py": ""}, "flows", "flows: "),
        ({"thaiyyal.toml": "", "workflows/a.py": FLOW}, "workflows/a.py", "workflows/a.py: "),
        ({"shop.py": "import shop_", "shop_.py": FLOW}, "shop.py", "shop_.py: "),
    ],
)
def test_a_problem_names_its_file_and_line(files: dict[str, object], path: str, place: str) -> None:
    write({"shop.py": "import library"} | files)
    with pytest.raises(StepsInvalid) as raised:
        package(path)
    assert raised.value.args[0].startswith(place)
    assert "hush" not in raised.value.args[0]
