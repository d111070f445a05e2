"""A large collection is read in slices, so that other clients do not wait for it."""

import threading

from respraft.engine.sliced_reads import SLICE_ELEMENTS
from tests.integration.cluster import Cluster

ELEMENTS = 300_000


def test_a_client_reads_a_large_list_while_another_one_gets_quick_answers(shared_cluster: Cluster) -> None:
    elements = [b"%d" % number for number in range(ELEMENTS)]
    read: list[object] = []
    answers = 0
    with shared_cluster.client(1) as reader, shared_cluster.client(1) as other:
        for start in range(0, ELEMENTS, 10_000):
            reader.rpush("long list", *elements[start : start + 10_000])
        thread = threading.Thread(target=lambda: read.append(reader.lrange("long list", 0, -1)))
        thread.start()
        while thread.is_alive():
            assert other.llen("long list") == ELEMENTS
            answers += 1
        thread.join()
    assert read == [elements]
    assert answers > ELEMENTS / SLICE_ELEMENTS / 4
