"""Vectors, and distances that have the same bits on every processor.

BLAS and NumPy's own sums add in an order that depends on the processor. So only operations on single
elements are used, which IEEE 754 defines exactly, and `_sums` fixes the order of the additions.

NumPy is imported at the first search, because that takes a tenth of a second. If it cannot run, or fails a
comparison with `without_numpy`, that function takes its place. It is slower, and gives the same bits.
"""

import logging
import os
import struct
import sys
from collections.abc import Callable, Sequence
from functools import cache
from math import inf, isnan, sqrt
from operator import add, mul, sub
from typing import Any, Final

from respraft.search.processor import numpy_obstacle
from respraft.shell import shell_words
from respraft.version import of_package

FORMATS: Final = {
    b"FLOAT32": "f",
    b"FLOAT64": "d",
    b"FLOAT16": "e",
    b"BFLOAT16": "H",
    b"INT8": "b",
    b"UINT8": "B",
}
"""The codes of `struct` and of NumPy. A bfloat16 is the upper half of a float32."""

METRICS: Final = (b"L2", b"IP", b"COSINE")

_log: Final = logging.getLogger("respraft.server")


def size_of(number_type: bytes, dimensions: int) -> int:
    """Return the bytes of a vector."""
    return struct.calcsize(FORMATS[number_type]) * dimensions


def packed(numbers: Sequence[Any], number_type: bytes) -> bytes | None:
    """Return the vector for a JSON array. None: it has something that is no number of this type."""
    if not set(map(type, numbers)) <= {int, float}:
        return None
    try:
        if number_type == b"BFLOAT16":
            words = struct.unpack(f"<{len(numbers)}I", struct.pack(f"<{len(numbers)}f", *numbers))
            numbers = [(word + 0x7FFF + (word >> 16 & 1)) >> 16 for word in words]  # To the nearest even.
        return struct.pack(f"<{len(numbers)}{FORMATS[number_type]}", *numbers)
    except struct.error, OverflowError:
        return None


def distances(vectors: bytes, query: bytes, number_type: bytes, metric: bytes) -> list[float]:
    """Return the distance of each of some joined vectors from another one, as Redis defines it.

    L2 is squared. The cosine of a vector of zeros is 0. A distance that is no number becomes infinite.
    """
    return chosen()(vectors, query, number_type, metric)


@cache
def chosen() -> Callable[[bytes, bytes, bytes, bytes], list[float]]:
    """Return the function for `distances` in this process. Log why, if it is the slow one."""
    pip = f"{shell_words(sys.executable)} -m pip install"
    if problem := numpy_obstacle():
        remedy = f"Give a virtual machine a newer processor model, or run `{pip} 'numpy<2.4'`"
    elif problem := _numpy_mistake():
        remedy = (
            "Install the tested version: in the source directory of respraft, run "
            f"`{pip} --force-reinstall -c constraints.txt numpy`"
        )
    else:
        return with_numpy
    _log.warning(
        f"the package numpy {of_package('numpy')} {problem}. Vector searches give the same results without "
        f"it, but are much slower. {remedy}, and restart the node"
    )
    return without_numpy


def _numpy_mistake() -> str:
    for number_type in FORMATS:
        size = size_of(number_type, 19)
        rows = bytes([place * place % 59 + 8 for place in range(3 * size)]) + bytes(size) + b"\xff" * size
        for metric in METRICS:
            call = rows, rows[:size], number_type, metric
            try:
                if with_numpy(*call) != without_numpy(*call):
                    return "gives wrong distances"
            except Exception as error:
                return f"raises {error!r}"
    return ""


def with_numpy(vectors: bytes, query: bytes, number_type: bytes, metric: bytes) -> list[float]:
    """Compute `distances` for all vectors at once."""
    os.environ.setdefault("OPENBLAS_NUM_THREADS", "1")  # Or its import starts a thread for each core.
    import numpy as np

    with np.errstate(all="ignore"):
        target = as_doubles(query, number_type)
        # Transposed, so that each addition takes whole rows.
        rows = as_doubles(vectors, number_type).reshape(-1, len(target)).T.copy()
        target = target.reshape(-1, 1)
        if metric == b"L2":
            rows -= target
            found = _sums(rows * rows)
        elif metric == b"IP":
            found = 1 - _sums(rows * target)
        else:
            lengths = np.sqrt(_sums(rows * rows) * _sums(target * target))
            found = np.clip(1 - np.where(lengths == 0, 0, _sums(rows * target) / lengths), 0, 2)
        result: list[float] = np.where(np.isnan(found), np.inf, found).tolist()
    return result


def as_doubles(data: bytes, number_type: bytes) -> Any:
    """Return the numbers of some vectors as an array of NumPy."""
    import numpy as np

    numbers = np.frombuffer(data, "<" + FORMATS[number_type])
    if number_type == b"BFLOAT16":
        numbers = (numbers.astype(np.uint32) << 16).view(np.float32)
    return numbers.astype(np.float64)


def _sums(rows: Any) -> Any:
    """Return the sum of each column, by adding the second half to the first until one row is left."""
    count = len(rows)
    while count > 1:
        half = (count + 1) // 2
        rows[: count - half] += rows[half:count]
        count = half
    return rows[0]


def without_numpy(vectors: bytes, query: bytes, number_type: bytes, metric: bytes) -> list[float]:
    """Compute `distances` with the operations of `with_numpy`, in their order."""
    target, found = _doubles(query, number_type), []
    square = _dot(target, target)
    for start in range(0, len(vectors), len(query)):
        row = _doubles(vectors[start : start + len(query)], number_type)
        if metric == b"L2":
            difference = list(map(sub, row, target, strict=False))
            distance = _dot(difference, difference)
        elif metric == b"IP":
            distance = 1 - _dot(row, target)
        else:
            length = sqrt(_dot(row, row) * square)
            distance = 1 - _dot(row, target) / length if length else 1.0
            distance = 0.0 if distance < 0 else 2.0 if distance > 2 else distance
        found.append(inf if isnan(distance) else distance)
    return found


def _doubles(vector: bytes, number_type: bytes) -> Sequence[float]:
    count = len(vector) // size_of(number_type, 1)
    numbers = struct.unpack(f"<{count}{FORMATS[number_type]}", vector)
    if number_type == b"BFLOAT16":
        return struct.unpack(f"<{count}f", struct.pack(f"<{count}I", *[each << 16 for each in numbers]))
    return list(map(float, numbers)) if number_type.endswith(b"INT8") else numbers


def _dot(one: Sequence[float], other: Sequence[float]) -> float:
    """Return the sum of the products, added as in `_sums`."""
    terms: list[float] = list(map(mul, one, other, strict=False))
    while (count := len(terms)) > 1:
        half = (count + 1) // 2
        terms = [*map(add, terms, terms[half:], strict=False), *terms[count - half : half]]
    return terms[0]
