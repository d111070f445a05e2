"""Read settings from environment variables."""

import re
from collections.abc import Mapping
from typing import Final

from respraft.config.keys import KEYS, VARIABLE_PREFIX, Given
from respraft.config.suggestions import unknown_variable

FILE_VARIABLE: Final = f"{VARIABLE_PREFIX}CONFIG"
"""Names the configuration file."""

VARIABLES: Final = {key.variable: name for name, key in KEYS.items()}

_OF_SERVICE: Final = re.compile(
    r".*_(?:SERVICE_HOST|SERVICE_PORT(?:_\w+)?|PORT_\d+_(?:TCP|UDP|SCTP)(?:_[A-Z]+)?)=.*"
    r"|.*_PORT=(?:tcp|udp|sctp)://.*",
    re.DOTALL,
)
"""What Kubernetes sets for each service of the namespace, as NAME=VALUE."""


def of_environment(environment: Mapping[str, str]) -> tuple[dict[str, Given], list[str]]:
    """Return the values by their keys, and warnings about variables that seem misspelt.

    An empty variable counts as unset. Blanks and line ends around a value do not count.
    """
    values, warnings = {}, []
    for variable in sorted(environment):
        if not variable.upper().startswith(VARIABLE_PREFIX) or variable == FILE_VARIABLE:
            continue
        value = environment[variable].strip()
        if value and variable in VARIABLES:
            values[VARIABLES[variable]] = Given(value, variable)
        elif value and not _OF_SERVICE.fullmatch(f"{variable}={value}"):
            warnings.append(unknown_variable(variable))
    return values, list(filter(None, warnings))
