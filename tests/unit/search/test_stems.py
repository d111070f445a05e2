"""Each platform uses the stemmer that pip installs there, and both stemmers give the same stems."""

import platform
import re
import runpy
import sys
import tomllib
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from packaging.requirements import Requirement

from respraft.search import stems
from respraft.version import PYTHONS
from tools.source import PROJECT


def module_on(machine: str, python: str) -> dict[str, Any]:
    with pytest.MonkeyPatch.context() as pretence:
        pretence.setattr(platform, "machine", lambda: machine)
        pretence.setattr(sys, "version_info", tuple(map(int, python.split("."))))
        return runpy.run_path(stems.__file__)


@pytest.mark.parametrize("python", PYTHONS)
@pytest.mark.parametrize("machine", ["x86_64", "aarch64"])
def test_a_node_uses_the_stemmer_that_has_a_wheel_for_its_platform(machine: str, python: str) -> None:
    needed = tomllib.loads((PROJECT / "pyproject.toml").read_text())["project"]["dependencies"]
    stemmers = [Requirement(each) for each in needed if "stemmer" in each.lower()]
    target = {"platform_machine": machine, "python_version": python}
    [installed] = [each.name for each in stemmers if each.marker.evaluate(target)]
    assert module_on(machine, python)["PACKAGE"] == installed
    assert (installed == "PyStemmer") == (machine == "x86_64" and python != "3.14")


def test_the_stemmer_in_python_gives_the_same_stems_to_nodes_in_several_threads() -> None:
    text = (PROJECT / "LICENSE").read_text().lower() + " naïve cafés éies ñying 'tis dog's 日本語 𝒶ed"  # noqa: RUF001
    endings = ("", "s", "ed", "ing", "ly", "ational")
    words = [(word + end).encode() for word in sorted(set(re.findall(r"[\w']+", text))) for end in endings]
    stem_of = module_on("aarch64", "3.14")["stem_of"]
    interval = sys.getswitchinterval()
    sys.setswitchinterval(1e-5)
    try:
        with ThreadPoolExecutor(4) as threads:
            assert list(threads.map(stem_of, words)) == list(map(stems.stem_of, words))
    finally:
        sys.setswitchinterval(interval)
