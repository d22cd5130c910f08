"""The built-in templates on a real node, with the real packages, against real servers."""
