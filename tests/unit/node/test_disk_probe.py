"""A look at many files is no wait for the disk."""

from types import SimpleNamespace

from respraft.node.disk_probe import DiskProbes

FILES = 100


def longest_wait(directory, *, grows):
    """Return how long a probe has seemed to wait during a flush, in looks at a file."""
    (directory / "1").mkdir()
    for number in range(FILES):
        (directory / f"1/{number}.sst").touch()
    waits = [0]

    def flush():
        waits[-1] += 1
        if grows:
            (directory / "1/0.sst").write_bytes(bytes(sum(waits)))
        return int(sum(waits) < 4 * FILES)

    health = SimpleNamespace(probe_began=lambda _part: waits.append(0))
    probes = DiskProbes(health, log=directory, state=directory, flush=flush, report_defect=print)
    probes._wait_for_progress()
    return max(waits)


def test_a_flush_that_writes_is_no_stall_however_many_files_there_are(tmp_path):
    assert longest_wait(tmp_path, grows=True) <= 2


def test_a_flush_that_changes_no_file_is_a_stall(tmp_path):
    assert longest_wait(tmp_path, grows=False) > FILES
