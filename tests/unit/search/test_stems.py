"""Nodes of the library can share a process."""

import re
import sys
from concurrent.futures import ThreadPoolExecutor

from respraft.search import stems
from tools.source import PROJECT


def test_nodes_in_several_threads_get_the_same_stems() -> None:
    text = (PROJECT / "LICENSE").read_text().lower() + " naïve cafés éies ñying 'tis dog's 日本語 𝒶ed"  # noqa: RUF001
    endings = ("", "s", "ed", "ing", "ly", "ational")
    words = [(word + end).encode() for word in sorted(set(re.findall(r"[\w']+", text))) for end in endings]
    alone = list(map(stems.stem_of, words))
    stems._stem.cache_clear()
    interval = sys.getswitchinterval()
    sys.setswitchinterval(1e-5)
    try:
        with ThreadPoolExecutor(4) as threads:
            assert list(threads.map(stems.stem_of, words)) == alone
    finally:
        sys.setswitchinterval(interval)
