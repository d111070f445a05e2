"""A file is absent only if the file system says so."""

import pytest

from respraft.presence import exists, is_dir, is_file, matching


def test_files_and_directories_are_told_apart_also_behind_a_link(tmp_path):
    (file := tmp_path / "file").touch(0)
    (link := tmp_path / "link").symlink_to(tmp_path)
    assert (exists(file), is_file(file), is_dir(file)) == (True, True, False)
    assert (exists(link), is_file(link), is_dir(link)) == (True, False, True)


@pytest.mark.parametrize("name", ["missing", "missing/inner", "file/inner", "dangling", "loop", "a\0b"])
def test_a_path_that_leads_nowhere_is_absent(tmp_path, name):
    (tmp_path / "file").touch()
    (tmp_path / "dangling").symlink_to("missing")
    (tmp_path / "loop").symlink_to("loop")
    path = tmp_path / name
    assert (exists(path), is_file(path), is_dir(path), matching(path, "*")) == (False, False, False, [])


@pytest.mark.parametrize("ask", [exists, is_file, is_dir, lambda path: matching(path, "*")])
def test_any_other_error_is_raised(tmp_path, ask):
    (link := tmp_path / "link").symlink_to("x" * 300)  # Permissions would not stop root.
    with pytest.raises(OSError, match="File name too long"):
        ask(link)


def test_a_pattern_matches_whole_names(tmp_path):
    for name in ("1.log", "2.log", "3.log.old", "4.LOG"):
        (tmp_path / name).touch()
    assert sorted(matching(tmp_path, "*.log")) == [tmp_path / "1.log", tmp_path / "2.log"]
