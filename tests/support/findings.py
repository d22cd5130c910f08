"""Lists everything that validation reports about a workflow that compiles."""

from node.language.analysis.lint import lint_workflow
from node.language.analysis.mistakes import find_mistakes


def findings_of(plan):
    """Return the mistakes, followed by the warnings."""
    return [*find_mistakes(plan), *lint_workflow(plan)]
