"""Tests which data files are deployed with Python code, and which never are."""

from __future__ import annotations

import json
import os
from pathlib import Path

import pytest

from cli.common.files import InvalidDocumentFile
from cli.project import data_files
from cli.project.files import read_project
from cli.project.layout import Project
from cli.project.python_files import StepsInvalid
from cli.project.scripts import script_packages
from cli.project.steps_package import CodePackage, describe, read_steps
from cli.workflows.folder_files import read_folder
from node.identity.master_keys import new_key_text
from tests.features.project.test_apply import ORDER, write

HEAD = "import os\nfrom pathlib import Path\nHERE = Path(__file__).parent\n"
FLOW = 'from thaiyyal import workflow\n@workflow("a")\nasync def a(ctx): ...\n'
PLANS, TEMPLATES = ["shared/plans.json"], ["shared/templates/a.txt", "shared/templates/de/b.txt"]
PRIVATE_KEY = json.dumps({"private_key": "-----BEGIN PRIVATE KEY-----\nhush"})


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "code").mkdir()
    monkeypatch.chdir(tmp_path / "code")


def script(code: str | None = None) -> CodePackage:
    write({} if code is None else {"shop.py": HEAD + code})
    return script_packages([Path("shop.py")])[0]


def project() -> CodePackage:
    write({"thaiyyal.toml": 'name = "shop"'})
    found = read_steps(Project(Path()), "shop")
    assert found is not None
    return found


def touch(*names: str) -> None:
    write(dict.fromkeys(names, "1"))


@pytest.mark.parametrize(
    ("code", "expected"),
    [
        ("", []),
        ('PLANS = (Path(__file__).resolve().parent / "plans.json").read_text()', PLANS),
        ('def step():\n    return open(Path(__file__).with_name("plans.json"))', PLANS),
        ('open(Path(__file__).with_suffix(".json"))', PLANS),
        ('open(os.path.join(os.path.dirname(os.path.abspath(__file__)), "plans.json"))', PLANS),
        ('NAME = "plans"\nopen(f"{HERE}/{NAME}.json")', PLANS),
        ('def step(name):\n    open(HERE / f"{name}.json")', PLANS),
        ('def step(name):\n    open(HERE / "templates" / name)', TEMPLATES),
        ("def step(name):\n    open(HERE / name)", ["shared/README.md", *PLANS, *TEMPLATES]),
        ('name = "plans.json"\ndef step(name):\n    open(HERE / "templates" / name)', TEMPLATES),
        ('FOLDER = HERE / "templates"\nopen(FOLDER / "a.txt")', TEMPLATES[:1]),
        ('Loader(searchpath=str(HERE / "templates"))', TEMPLATES),
        ('list(HERE.rglob("*.txt"))', TEMPLATES),
        ('list(HERE.glob("templates/?.txt"))', TEMPLATES[:1]),
        ('open(Path(__file__).parents[1] / "data" / "rates.csv")', ["data/rates.csv"]),
        ('from .paths import DATA as D\nopen(D / "rates.csv")', ["data/rates.csv"]),
        ('from shared import paths\nopen(paths.folder() / "rates.csv")', ["data/rates.csv"]),
        ('class A:\n    def f(self):\n        self.at = HERE\n        open(self.at / "plans.json")', PLANS),
        ('from importlib.resources import files\nfiles(__package__).joinpath("plans.json").open()', PLANS),
        (
            'from importlib import resources\n(resources.files("shared.templates") / "a.txt").open()',
            TEMPLATES[:1],
        ),
        (
            'import importlib.resources, shared\nX = importlib.resources.read_text(shared, "plans.json")',
            PLANS,
        ),
        ('import pkgutil\npkgutil.get_data(__name__, "plans.json")', PLANS),
        ('from jinja2 import PackageLoader\nPackageLoader("shared")', TEMPLATES),
        ('open(os.path.join(HERE, os.pardir, "data", "rates.csv"))', ["data/rates.csv"]),
        ('open(os.path.splitext(__file__)[0] + ".json")', PLANS),
        ('open(__file__.replace(".py", ".json"))', PLANS),
        ('open(os.path.split(__file__)[0] + os.sep + "plans.json")', PLANS),
        ('import pkg_resources\npkg_resources.resource_filename(__name__, "plans.json")', PLANS),
        (
            'class A:\n    @property\n    def at(self):\n        return HERE / "templates"\nload(A().at)',
            TEMPLATES,
        ),
        ('def default():\n    return HERE / "plans.json"\nfield(default_factory=default)', PLANS),
        ('app.template_folder = HERE / "templates"', TEMPLATES),
        ("import sys\nsys.path.insert(0, str(HERE))", []),
        ('(HERE / "plans.json").write_text("")', []),
        ('if __name__ == "__main__":\n    open(HERE / "plans.json")', []),
        ('print({"templates": 1}, open("plans.json"), Path.home() / "data")', []),
    ],
)
def test_a_package_has_exactly_the_data_files_that_its_code_reads(code: str, expected: list[str]) -> None:
    touch(*PLANS, *TEMPLATES, "shared/README.md", "data/rates.csv", "data/other.csv", "plans.json")
    paths = HEAD + 'DATA = HERE.parent / "data"\ndef folder():\n    return DATA'
    write({"shared/plans.py": HEAD + code, "shared/paths.py": paths, "shared/__init__.py": ""})
    write({"workflows/price.py": FLOW + "import shared.plans"})
    assert project().data_files == expected
    assert script("import shared.plans").data_files == expected


@pytest.mark.parametrize(
    "code",
    [
        'def at(*parts):\n    return os.path.join(HERE, *parts)\nopen(at("data", "de.csv"))',
        'def at(name):\n    return HERE / name\nLoader(at("data"))',
        'def at(name):\n    return HERE / name\nopen(at("data") / "de.csv")',
        'def load(name):\n    open(HERE / name)\ndef step(country):\n    load(f"data/{country}.csv")',
        'def load(base):\n    open(base / "data" / "de.csv")\nload(HERE)',
        'def load(*parts):\n    open(HERE.joinpath(*parts))\nload("data", "de.csv")',
        'def step(country):\n    open("%s/data/%s.csv" % (HERE, country))',
        'def step(country):\n    open("{}/data/{}.csv".format(HERE, country))',
        'import glob\nglob.glob("data/*.csv", root_dir=HERE)',
    ],
)
def test_a_path_below_the_root_is_found_through_helpers_and_formats(code: str) -> None:
    touch("data/de.csv", "other/de.csv", "notes.txt")
    assert script(code).data_files == ["data/de.csv"]


def test_a_file_that_is_read_from_the_current_directory_is_reported() -> None:
    touch("data/de.csv", "templates/a.txt", "out.csv", "main.csv", "b.csv")
    code = (
        'open("data/de.csv"), FileSystemLoader("templates"), Path("b.csv").read_text(), open("out.csv", "w")'
    )
    found = script(f'{code}, open("absent")\nif __name__ == "__main__":\n    open("main.csv")')
    assert (found.data_files, sorted(found.left_out)) == ([], ["b.csv", "data/de.csv", "templates"])


@pytest.mark.parametrize("name", [".gitignore", ".thaiyyalignore"])
def test_an_ignore_file_from_windows_applies(name: str) -> None:
    touch("data/a.db", "data/b.csv", "data/ok.txt")
    Path(name).write_text("*.db\r\nb.csv\r\n", "utf-8-sig")
    assert script('load(HERE / "data")').data_files == ["data/ok.txt"]


@pytest.mark.parametrize("name", [".gitignore", ".thaiyyalignore"])
@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le"])
def test_an_ignore_file_in_utf_16_is_refused_instead_of_matching_nothing(name: str, encoding: str) -> None:
    touch("data/a.db")
    Path(name).write_text("*.db\r\n", encoding)
    with pytest.raises(InvalidDocumentFile, match=f"{name}.*UTF-16"):
        script('load(HERE / "data")')


def test_credentials_are_not_deployed_in_data_files() -> None:
    touch("data/aws_credentials.csv", "data/secrets.prod.yaml", "data/netrc", "data/reset_password.txt")
    write({"pyproject.toml": '[[tool.uv.index]]\nurl = "https://ann:hush@example.com/simple"'})
    block = '# /// script\n# dependencies = ["a @ https://example.com/a.zip?token=hush"]\n# ///\n'
    found = script(block + 'load(HERE / "data", HERE / "pyproject.toml")')
    assert found.data_files == ["data/reset_password.txt", "pyproject.toml"]
    assert b"hush" not in b"".join(found.files.values())


def test_secrets_and_junk_in_a_used_folder_are_left_out(tmp_path: Path) -> None:
    hidden = [".env", "prod.env", "tls/server.key", "secrets/db", "run.log", "a.txt~", ".git/config"]
    foreign = ["env/pyvenv.cfg", "env/lib/a.txt", "n1/security/cluster.json", "n1/raft/log", "node_modules/a"]
    touch(*(f"data/{name}" for name in (*hidden, *foreign, "a.db", "out/a", "de/local.txt", "ok.txt", "big")))
    touch("../outside/a.txt", ".thaiyyal/dev/a", "private.db", "inside.txt")
    write({"../.git/info/exclude": "out/", "../.gitignore": "*.db", "data/de/.gitignore": "local*"})
    write({"data/account.json": PRIVATE_KEY, "data/master": f"# new\n{new_key_text(bytes(32))}\n"})
    write({".thaiyyalignore": "big"})
    links = {"file": "../../outside/a.txt", "folder": "../../outside", "state": "../.thaiyyal", "cycle": "."}
    for name, target in (links | {"db": "../private.db", "linked": "../inside.txt"}).items():
        Path("data", name).symlink_to(target)
    os.mkfifo("data/pipe")
    found = script('Loader(HERE / "data")')
    assert found.data_files == ["data/linked", "data/ok.txt"]
    assert {"data/a.db", "data/folder/", "data/account.json"} <= found.left_out.keys()
    named = (*hidden, *foreign, "a.db", "out/a", "master", "big", "file", "folder/a.txt", "state/dev/a", "db")
    assert script("\n".join(f'open(HERE / "data/{name}")' for name in named)).data_files == []
    assert script('open(HERE.parent / "outside/a.txt")').data_files == []


def test_thaiyyalignore_can_include_a_file_but_not_the_secrets_in_a_folder() -> None:
    touch("models/a.bin", "models/api.key", "ca.pem")
    write({".gitignore": "models/", ".thaiyyalignore": "!models/\n!ca.pem"})
    assert script('load(HERE / "models", HERE / "ca.pem")').data_files == ["ca.pem", "models/a.bin"]


def test_a_repository_that_ignores_all_of_the_code_has_no_say() -> None:
    write({"../.git/HEAD": "", "../.gitignore": "*", "plans.json": "1"})
    assert script('open(HERE / "plans.json")').data_files == ["plans.json"]


def test_the_other_files_beside_a_script_are_not_deployed(monkeypatch: pytest.MonkeyPatch) -> None:
    touch("plans.json", "taxes.json", "Documents/letter.txt", "notes.txt", "weights.pth")
    loader = (
        'def load(name):\n    open(HERE / name)\nload("plans.json"), load("weights.pth"), row["Documents"]'
    )
    assert script(loader).data_files == ["plans.json"]
    assert script('run(cwd=HERE), HERE.rglob("*"), HERE.iterdir()').data_files == []
    by_stem = 'def load(name):\n    open(HERE / f"{name}.json")\nload("plans")'
    assert script(by_stem).data_files == ["plans.json", "taxes.json"]
    monkeypatch.setenv("HOME", os.getcwd())
    assert script(by_stem).data_files == ["plans.json"]


def test_steps_have_all_their_files_except_those_that_the_rules_exclude() -> None:
    touch("steps/a.py", "steps/a.csv", "steps/a.db", "steps/env/pyvenv.cfg", "steps/env/b.py", "../outside")
    write({".gitignore": "*.db"})
    Path("steps/link.txt").symlink_to("../../outside")
    assert sorted(project().files) == ["steps/__init__.py", "steps/a.csv", "steps/a.py"]
    write({"steps/account.json": PRIVATE_KEY})
    with pytest.raises(StepsInvalid, match=r"^steps/account\.json: "):
        project()


def test_data_in_workflows_is_not_a_workflow_and_other_workflows_are_not_data() -> None:
    code = (
        HEAD + FLOW + 'def step(name):\n    open(HERE / name), HERE.glob("*.py"), open(HERE / "rates.toml")'
    )
    write({"workflows/a.py": code, "workflows/plans.json": {"basic": 10}, "workflows/rates.toml": ""})
    write({"workflows/order.yaml": ORDER})
    before, files = project(), read_project(Project(Path()), {})
    assert before.data_files == ["workflows/plans.json", "workflows/rates.toml"]
    assert (files.problems, sorted(files.workflows.files)) == ([], ["a", "order"])
    for broken in ("", "{", '{"language": 2}'):  # --prune must not take such a workflow for deleted.
        write({"workflows/order.yaml": broken, "workflows/draft.py": broken})
        assert (project().digest, read_folder(Path("workflows"), {}).invalid) == (before.digest, {"order"})
    write({"workflows/plans.json": {"basic": 11}})
    assert project().digest != before.digest


def test_too_much_data_is_refused_with_the_name_of_the_largest_file(monkeypatch: pytest.MonkeyPatch) -> None:
    touch("data/a", "data/huge", "data/z")
    os.truncate("data/huge", 1 << 30)
    with pytest.raises(StepsInvalid, match=r"^data/huge: .*64 MiB.*\.thaiyyalignore"):
        script('load(HERE / "data")')
    write({".thaiyyalignore": "huge"})
    monkeypatch.setattr(data_files, "data_files_max", 1)
    with pytest.raises(StepsInvalid, match=r"^data: .*\.thaiyyalignore"):
        script()


def test_the_error_for_a_missing_file_lists_the_deployed_files_and_the_reason() -> None:
    write({"plans.json": "1", "local.json": "1", ".gitignore": "local.json"})
    with pytest.raises(StepsInvalid) as raised:
        describe(script('open(HERE / "plans.json")\nopen(HERE / "local.json")'), "0")
    error, reason = raised.value.args
    assert (error.startswith("shop.py:5: "), error.endswith(": plans.json")) == (True, True)
    assert (reason.startswith("local.json "), ".gitignore" in reason) == (True, True)
