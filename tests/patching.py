"""Replaces a function in every module of the node that has imported it."""

import sys
from contextlib import ExitStack, contextmanager
from unittest import mock


def patches_for(function, replacement):
    """Return (module, name, replacement) for each module that refers to the function."""
    name = function.__name__
    modules = [module for path, module in sys.modules.items() if path.startswith("node.")]
    return [(module, name, replacement) for module in modules if vars(module).get(name) is function]


@contextmanager
def replaced(function, replacement):
    with ExitStack() as stack:
        for patch in patches_for(function, replacement):
            stack.enter_context(mock.patch.object(*patch))
        yield
