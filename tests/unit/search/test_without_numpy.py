"""A node whose NumPy cannot be used computes the same distances without it."""

import platform
import struct
import subprocess
import sys
from math import inf, nan
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from respraft.search import vectors

SEARCH = "from respraft.search.vectors import distances; print(distances(b'AB', b'DF', b'INT8', b'L2'))"


def warning_of_search(prelude, **environment):
    command, project = [sys.executable, "-c", f"{prelude}\n{SEARCH}"], Path(__file__).parents[3]
    done = subprocess.run(command, cwd=project, env=environment or None, capture_output=True, text=True)
    assert done.stdout == "[25.0]\n", done.stderr
    return done.stderr


@given(st.sampled_from(list(vectors.FORMATS)), st.integers(1, 9), st.data())
def test_both_ways_give_the_same_bits(number_type, dimensions, data):
    size = vectors.size_of(number_type, 1)
    special = [
        vectors.packed([each], number_type) for each in (0, 1, -0.0, 0.1, inf, -inf, nan, 1e200, 1e-200)
    ]
    number = st.binary(min_size=size, max_size=size) | st.sampled_from(list(filter(None, special)))
    rows = b"".join(data.draw(st.lists(number, min_size=3 * dimensions, max_size=3 * dimensions)))
    for metric in vectors.METRICS:
        call = rows, rows[: size * dimensions], number_type, metric
        fast, plain = vectors.with_numpy(*call), vectors.without_numpy(*call)
        assert struct.pack("3d", *fast) == struct.pack("3d", *plain)


def test_the_installed_numpy_is_used():
    assert vectors.chosen() is vectors.with_numpy


@pytest.mark.parametrize(
    ("prelude", "text"),
    [
        ("import sys; sys.modules['numpy'] = None", "raises ModuleNotFoundError"),
        ("import numpy; numpy.sqrt = numpy.cbrt", "gives wrong distances"),
    ],
)
def test_a_numpy_that_fails_is_named_with_the_remedy(prelude, text):
    warning = warning_of_search(prelude)
    assert text in warning and "-c constraints.txt numpy" in warning


def test_a_numpy_that_needs_another_processor_is_not_imported(tmp_path):
    if (
        platform.machine() != "x86_64"
        or platform.libc_ver() < ("glibc", "2.33")
        or "musl" in platform.libc_ver()
    ):
        pytest.skip("only glibc on x86-64 can hide a feature of the processor")
    (tmp_path / "numpy.py").write_text("import os; os._exit(132)")
    (tmp_path / "numpy-2.4.0.dist-info").mkdir()
    (tmp_path / "numpy-2.4.0.dist-info/METADATA").write_text("Name: numpy\nVersion: 2.4.0\n")
    warning = warning_of_search("", PYTHONPATH=str(tmp_path), GLIBC_TUNABLES="glibc.cpu.hwcaps=-SSE4_2")
    assert "numpy 2.4.0 needs a processor with x86-64-v2" in warning
    assert "pip install 'numpy<2.4'" in warning
