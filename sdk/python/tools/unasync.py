#!/usr/bin/env python3
"""Generates the blocking API (fluvial/_sync) from the asynchronous one (fluvial/_async). Needs ruff on PATH."""

import argparse
import re
import subprocess
import sys
from pathlib import Path

PACKAGE = Path(__file__).resolve().parent.parent / "src/fluvial"
RULES = {
    r"\basync (def|for|with)\b": r"\1",
    r"\bawait ": "",
    r"\bAsyncGenerator\[(.*), None\]": r"Generator[\1, None, None]",
    r"\bAsync(?=[A-Z])|(?<=\bAbstract)Async": "",
    r"\basync(?=contextmanager)|\basync_": "",
    r"\b__a(enter|exit)__": r"__\1__",
    r"\ba(close|closing|read|iter_\w+)\b": r"\1",
}


def generate(source: Path, target: Path) -> str:
    """The blocking version of a module, formatted."""
    text = source.read_text()
    for pattern, replacement in RULES.items():
        text = re.sub(pattern, replacement, text)
    text = f"# Generated from _async/{source.name} by tools/unasync.py (`just fix`). Do not edit.\n{text}"
    for arguments in (["check", "--fix-only", "--select", "I,UP034"], ["format"]):
        command = ["ruff", *arguments, "--quiet", "--stdin-filename", str(target)]
        text = subprocess.check_output(command, input=text, text=True)
    return text


def main() -> None:
    """Writes or checks every module."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--check", action="store_true", help="write nothing, and fail if a module is out of date")
    check = parser.parse_args().check
    for name in sorted({path.name for path in PACKAGE.glob("_*sync/*.py")}):
        source, target = PACKAGE / "_async" / name, PACKAGE / "_sync" / name
        text = generate(source, target) if source.exists() else None
        if target.exists() and target.read_text() == text:
            continue
        if check:
            sys.exit(f"{target} is out of date: run `just fix`")
        if text is None:
            target.unlink()
        else:
            target.write_text(text)


if __name__ == "__main__":
    main()
