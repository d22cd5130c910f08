"""What only some steps need is not paid for by every runner."""

import subprocess
import sys


def test_a_runner_starts_without_the_libraries_of_http_and_schemas():
    code = "import sys, node.worker.runner; print(sorted({'aiohttp', 'jsonschema'} & sys.modules.keys()))"
    assert subprocess.check_output([sys.executable, "-c", code], text=True) == "[]\n"
