"""Checks the import rules that import-linter cannot express."""

import ast
import re
from graphlib import CycleError, TopologicalSorter
from pathlib import Path

import grimp

NODE = Path(__file__).parents[2] / "node"
INTERFACE = NODE / "coordinator/interface"


def test_no_import_cycle_has_more_than_three_modules():
    graph = grimp.build_graph("node", cache_dir=None)  # This includes the imports for type checking.
    imports = {module: graph.find_modules_directly_imported_by(module) for module in graph.modules}
    while True:
        try:
            TopologicalSorter(imports).prepare()
            return
        except CycleError as error:
            member = error.args[1][0]
        cycle = {member} | graph.find_upstream_modules(member) & graph.find_downstream_modules(member)
        assert len(cycle) <= 3, sorted(cycle)
        imports |= dict.fromkeys(cycle, ())


def test_the_coordinators_interface_has_only_names_that_features_use():
    modules = sorted(INTERFACE.glob("*.py"))
    assert 1 < len(modules) <= 30
    exported = {
        (path.stem, alias.name)
        for path in modules
        for statement in ast.parse(path.read_text()).body[1:]
        for alias in statement.names
    }
    used = {
        (module, name)
        for folder in ("features", "api/shared")  # The second has code that several features share.
        for path in (NODE / folder).rglob("*.py")
        for module, names in re.findall(
            r"coordinator\.interface\.(\w+) import (\([^)]*|.*)", path.read_text()
        )
        for name in re.findall(r"\w+", names)
    }
    assert exported - used == set()
