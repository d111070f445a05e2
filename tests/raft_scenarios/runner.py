"""Golden scripts: readable files with commands and their expected output.

A script consists of blocks, separated by blank lines. The first block is a comment that says what the script
shows. In the other blocks, the lines before `---` are commands, and the lines after it are their output:

    propose 1 a b
    deliver to=2
    ---
    n1 -> n2 AppendRequest ...

An `execute` function runs the commands. See `scenario.py`.
"""

from collections.abc import Callable
from pathlib import Path


def run_script(path: Path, execute: Callable[[str], str], *, rewrite: bool) -> None:
    """Run a script and compare its output. If it differs, the assertion shows both texts completely.

    With `rewrite` the file is replaced instead. Read the diff, and commit it only if you can explain every
    changed line.
    """
    script = path.read_text(encoding="utf-8").rstrip("\n")
    assert script.startswith("#"), f"{path.name} must start with a comment that says what it shows"
    replayed = "\n\n".join(_replay(block, execute) for block in script.split("\n\n"))
    if rewrite and replayed != script:
        path.write_text(replayed + "\n", encoding="utf-8")
        return
    assert replayed == script


def _replay(block: str, execute: Callable[[str], str]) -> str:
    commands, _, _expected = block.partition("\n---")
    lines = [line for line in commands.splitlines() if not line.startswith("#")]
    if not lines:
        return block  # Comments only.
    output = "\n".join(filter(None, [execute(line) for line in lines])) or "ok"
    assert "\n\n" not in output, "a blank line would end the block"
    return f"{commands}\n---\n{output}"
