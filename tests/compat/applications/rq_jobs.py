"""The job of RQ. Its workers import this module."""

from tests.compat.applications.trial import note


def double(number: int) -> int:
    note(number)
    return 2 * number
