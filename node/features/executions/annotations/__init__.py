"""The annotations of code workflows, which the Python client reads before it sends values that are not JSON."""
