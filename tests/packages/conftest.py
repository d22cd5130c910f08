"""Puts the packages on the path before a test imports one."""

import pytest

import tests.packages  # noqa: F401

pytest.register_assert_rewrite("tests.packages.sql_cases", "tests.packages.templates.rig")
