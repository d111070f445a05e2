"""The store of a load."""

import random
from contextlib import closing

from respraft.storage.state_batches import Step
from respraft.storage.state_load import FLUSHED_FILES_MAX, LoadStateStore


def test_it_finds_each_row_that_was_written_and_leaves_few_files_to_compact(tmp_path):
    chance, rows = random.Random(0), {}
    with closing(LoadStateStore(tmp_path / "state", buffer_bytes=1 << 20)) as store:
        for _ in range(100):
            step = {chance.randbytes(2): chance.choice((None, chance.randbytes(3000))) for _ in range(200)}
            store.write_down(Step(iter([(list(step), list(step.values()))]), [(b"a", b"c")], len(step), 0))
            rows |= {key: None for key in rows if b"a" <= key < b"c"} | step
        store.settle()
        assert store.get_many([*rows, b"other"]) == [*rows.values(), None]
        assert sum(file["level"] == 0 for file in store._database.live_files()) <= FLUSHED_FILES_MAX
