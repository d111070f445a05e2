"""The `respraft` program and its subcommands."""

import sys

from respraft.exit_codes import EXIT_WRONG
from respraft.version import unsupported

if unsupported():  # Here, because the imports of `main` would fail first.
    print(unsupported(), file=sys.stderr)
    sys.exit(EXIT_WRONG)
