"""Times are read as people type them, and a time that can mean two things is refused."""

import time
from datetime import UTC, datetime

import pytest

from respraft.backup.points import time_text
from respraft.cli.data.times import parse_time
from respraft.config import ConfigError

NOW = datetime(2026, 5, 1, 14, 0, tzinfo=UTC)


@pytest.fixture(autouse=True)
def in_berlin():
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
        time.tzset()
        yield
    time.tzset()


SPELLINGS = """
2026-05-01T12:30:00Z | 2026-05-01t12:30:00.000000000z | 2026-05-01 14:30 | 2026-05-01 14:30:00,000
20260501T123000Z | friday 14:30
2026-05-01 08:30:00-04 | 2026-05-01T18:00+05:30 | 2026-05-01 14:30:00 +0200 CEST | 14:30 UTC+2 | 12:30 utc
14:30 | today at 2:30 PM | 14:30 CEST | 8:30am America/New_York | 1.5.2026 14:30 | 2026/05/01 14:30
Fri May  1 12:30:00 UTC 2026 | Fri, 01 May 2026 12:30:00 GMT | May 1 14:30:00 | 2026-05-01T12-30-00Z
90 minutes ago | 1h30m ago | 1.5 hours ago | now-90m | 1777638600 | @1777638600.0 | 1777638600000
"""


@pytest.mark.parametrize("text", SPELLINGS.strip().replace("\n", "|").split("|"))
def test_each_spelling_names_the_same_moment(text):
    assert time_text(parse_time("--until", text, NOW).unix_ms) == "2026-05-01T12:30:00.000Z"


def test_the_zone_that_was_used_is_told():
    assert parse_time("--until", "yesterday 9pm", NOW).explanation == (
        "2026-04-30 21:00:00.000 CEST (the zone of this host), which is 2026-04-30 19:00:00 UTC"
    )


def test_a_weekday_is_the_last_one_of_that_name():
    assert time_text(parse_time("--until", "Wednesday 9pm UTC", NOW).unix_ms) == "2026-04-29T21:00:00.000Z"


WRONG = "|soon|812|25:00|13pm|01/05/2026 14:30|14:30 IST|2026-10-25 02:30|2026-03-29 02:30|9999999 weeks ago"


@pytest.mark.parametrize("text", WRONG.split("|"))
def test_an_unclear_time_is_refused_with_examples(text):
    with pytest.raises(ConfigError, match=r"is no time: .+ Write it as"):
        parse_time("--until", text, NOW)
