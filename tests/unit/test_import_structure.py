"""Checks the import rules that import-linter cannot express."""

from graphlib import CycleError, TopologicalSorter
from pathlib import Path

import grimp

NODE = Path(__file__).parents[2] / "node"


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


def test_every_module_of_the_node_is_in_a_package():
    assert [path.name for path in NODE.glob("*.py")] == ["__init__.py"]
