"""Checks that a test runs the commands of every guide, and that guides are short."""

import re

import pytest

from tests.support.guide_steps import PAGES, ROOT, RunCommand, SaveFile, own_test, read_steps


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.stem)
def test_a_guide_is_short_and_its_commands_are_tested(page) -> None:
    text = page.read_text()
    if test := own_test(text):
        assert page.name in (ROOT / test).read_text()
    else:
        read_steps(text)
    words = [word for word in re.sub(r"<!--.*-->", "", text).split() if re.search(r"\w", word)]
    assert len(words) <= 1250, "Move edge cases to the reference, or split the page."


def test_files_commands_and_output_are_read_in_order() -> None:
    page = """
```json title="a.json"
{}
```
```bash
one
thaiyyal-node start --slots 1
two
```
<!-- not run: It needs another host. -->
```bash
skipped
```
<!-- test: hidden -->
<!-- exit status: 2 -->
```console
$ three
$ four \\
  --long
refused
```
"""
    assert read_steps(page) == [
        SaveFile("a.json", "{}\n"),
        RunCommand("one\n"),
        RunCommand("thaiyyal-node start --slots 1"),
        RunCommand("two\n"),
        RunCommand("hidden"),
        RunCommand("three"),
        RunCommand("four \\\n  --long", "refused\n", 2),
    ]


def test_commands_in_a_block_without_a_language_are_refused() -> None:
    with pytest.raises(ValueError, match="No test runs these commands"):
        read_steps("```\nthaiyyal-node list\n```\n")
