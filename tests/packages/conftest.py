"""Puts the packages on the path before a test imports one."""

import tests.packages  # noqa: F401
