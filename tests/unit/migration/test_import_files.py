"""What may follow the RDB part of a file that is imported."""

import pytest

from respraft.migration.import_files import check, has_commands
from respraft.rdb.primitives import BadValue

RDB = b"REDIS0009\x00\x01k\x01v\xff" + bytes(8)
MARK = b"0123456789" * 3 + b"abcdefabcd"


def test_the_mark_of_a_piped_file_is_no_command(tmp_path):
    (tmp_path / "piped").write_bytes(RDB + MARK)
    checked = check(tmp_path / "piped", int)
    assert (checked.databases, has_commands([checked])) == ({0}, False)


def test_commands_behind_such_a_mark_are_not_dropped_silently(tmp_path):
    (tmp_path / "damaged").write_bytes(RDB + MARK + b"*1\r\n$8\r\nFLUSHALL\r\n")
    with pytest.raises(BadValue, match="no command"):
        check(tmp_path / "damaged", int)
