"""The option `--rewrite`, which replaces the output in golden scripts by the present output."""

import pytest


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add `--rewrite`."""
    parser.addoption("--rewrite", action="store_true", help="replace the output in golden scripts")


@pytest.fixture
def rewrite(request: pytest.FixtureRequest) -> bool:
    """Whether to rewrite the scripts."""
    return bool(request.config.getoption("--rewrite"))
