"""Tests the built-in templates on a real node, with real packages and servers. Start with `test_on_a_node.py`."""
