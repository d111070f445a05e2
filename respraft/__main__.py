"""The entry point of the `respraft` command, and of `python -m respraft`."""

import sys

import respraft.cli  # noqa: F401 (First, because it refuses an unsupported system.)
from respraft import signals
from respraft.cli.hidden_arguments import hide_passwords


def main() -> int:
    """Run the command. A signal during the imports waits until the command is known."""
    signals.hold()
    hide_passwords()
    from respraft.cli import main as program

    return program.main()


if __name__ == "__main__":
    sys.exit(main())
