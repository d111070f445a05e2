"""The packages of `node/package.json`, for the tests of applications and for the benchmark."""

from tests.compat.applications.languages.builds import built
from tests.compat.applications.trial import NODE_SOURCES


def install() -> str:
    """Install the packages unless they are there, and return the value for NODE_PATH."""
    command = ["npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund"]
    return str(built("node", NODE_SOURCES.glob("package*.json"), command) / "node_modules")
