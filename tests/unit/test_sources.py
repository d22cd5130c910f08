"""What the product's code does nowhere, or in named places only. docs/asvs.md relies on it."""

from __future__ import annotations

import re
from functools import cache
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).parents[2]
PACKAGES: Final = ("cli", "node", "raft", "gossip", "thaiyyal")


@cache
def python() -> dict[str, str]:
    paths = (path for package in PACKAGES for path in (ROOT / package).rglob("*.py"))
    return {str(path.relative_to(ROOT)): path.read_text() for path in paths}


@cache
def console() -> dict[str, str]:
    paths = (path for path in (ROOT / "web" / "src").rglob("*.ts*") if ".test." not in path.name)
    return {str(path.relative_to(ROOT)): path.read_text() for path in paths}


def having(texts: dict[str, str], *words: str) -> set[str]:
    """The files in which one of the words stands by itself, and not as the end of a longer name."""
    assert len(texts) > 50
    pattern = re.compile(rf"(?<!\w)(?:{'|'.join(map(re.escape, words))})")
    return {
        name for name, text in texts.items() if any(word in text for word in words) and pattern.search(text)
    }


def test_no_text_is_run_as_code_but_the_type_hints_of_loaded_steps() -> None:
    assert having(python(), "eval(", "exec(") == {"thaiyyal/contract/type_hints.py"}
    assert having(console(), "eval(", "new Function(") == set()


def test_nothing_is_read_in_a_format_that_makes_objects_of_any_class() -> None:
    imports = [f"{way} {name}" for way in ("import", "from") for name in ("pickle", "marshal", "shelve")]
    assert having(python(), *imports, "yaml.load(", "unsafe_load", "full_load") == set()


def test_a_shell_gets_the_operators_own_command_and_nothing_else() -> None:
    shells = ("shell=True", "create_subprocess_shell", "os.system(", "os.popen(")
    assert having(python(), *shells) == {"cli/queues/fleets.py"}


def test_the_only_cipher_is_aes_gcm_of_the_cryptography_package() -> None:
    imports = {
        line.strip()
        for text in python().values()
        for line in text.splitlines()
        if "primitives.ciphers" in line
    }
    assert imports == {"from cryptography.hazmat.primitives.ciphers.aead import AESGCM"}


def test_no_broken_hash_is_used() -> None:
    assert having(python(), "md5(", "MD5(", '"md5"', "sha1(", "SHA1(", '"sha1"') == {
        # RFC 3161 identifies the signer's certificate by its SHA-1 hash.
        "node/features/audit/log/verification/timestamp_verifier.py"
    }


def test_the_console_makes_no_markup_of_texts_and_listens_to_no_other_window() -> None:
    markup = ("dangerouslySetInnerHTML", "innerHTML", "outerHTML", "insertAdjacentHTML", "document.write")
    assert having(console(), *markup) == set()
    assert having(console(), 'window.addEventListener("message"', "window.onmessage") == set()
