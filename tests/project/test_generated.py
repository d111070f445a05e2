"""Derived texts say what the code says. When one of these fails: `make generate`, and read the diff."""

import subprocess

import pytest

from respraft.config import RaftConfig
from respraft.config.loader import load
from tools import generate
from tools.man_page import man_page


def test_the_configuration_file_is_made_from_the_code() -> None:
    assert generate.CONFIG_PATH.read_text(encoding="utf-8") == generate.config_file()


def test_the_values_in_it_are_the_defaults() -> None:
    config = load(generate.CONFIG_PATH)

    assert config.raft == RaftConfig()
    assert [member.id for member in config.cluster.members] == [1, 2, 3]


def test_the_list_of_commands_is_made_from_the_code() -> None:
    assert generate.COMMANDS_PATH.read_text(encoding="utf-8") == generate.command_list()


def test_the_manual_page_is_made_from_the_parser() -> None:
    assert generate.MAN_PAGE_PATH.read_text(encoding="utf-8") == man_page()


@pytest.mark.requires_tool("groff")
def test_groff_accepts_the_manual_page() -> None:
    command = ["groff", "-man", "-Tascii", "-ww", str(generate.MAN_PAGE_PATH)]
    done = subprocess.run(command, capture_output=True, text=True, check=True)
    assert not done.stderr


def test_documents_show_programs_as_they_are() -> None:
    for path in generate.GUIDES:
        assert path.read_text(encoding="utf-8") == generate.guide(path)


def test_the_operating_guide_has_the_advice_of_each_alert() -> None:
    assert generate.OPERATING_PATH.read_text(encoding="utf-8") == generate.operating_guide()
