"""`kubectl exec POD ... -- COMMAND` for the pods of `kubelet.py`, which describes them in a directory."""

import json
import os
import re
import sys
from pathlib import Path


def main() -> None:
    directory, _exec, name, *words = sys.argv[1:]
    try:
        pod = json.loads(Path(directory, f"{name.removeprefix('deploy/')}.json").read_text())
    except FileNotFoundError, ValueError:
        sys.exit(f"pod {name} does not run")
    places = pod["places"]
    pattern = re.compile("|".join(map(re.escape, places)))
    command = [pattern.sub(lambda found: places[found[0]], each) for each in words[words.index("--") + 1 :]]
    os.execvpe(command[0], command, pod["environment"])


if __name__ == "__main__":
    main()
