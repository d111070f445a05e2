"""Loads or adopts a dump again and again, and is killed before the first, second, ... move or removal."""

import itertools
import os
import shutil
import signal
import sys
from pathlib import Path

from respraft.cli.node.adopt import adopt
from respraft.config.loader import parse
from respraft.migration.first_start import load_if_due


def config_for(data_dir, more=""):
    return parse(f'[node]\ndata_dir = "{data_dir}"\n{more}')


def _load(data_dir, last_step):
    steps = itertools.count()

    def watch(event, arguments):
        is_step = event in ("os.rename", "shutil.rmtree") and "/state/" not in str(arguments[0])
        if is_step and next(steps) == last_step:
            os.kill(os.getpid(), signal.SIGKILL)

    sys.addaudithook(watch)
    if (data_dir / "raft").exists():
        adopt(config_for(data_dir), lambda _loss: None, even_if_older=False, even_if_running=False)
    else:
        load_if_due(config_for(data_dir))
    os._exit(0)


def main(dump, parent, node=None):
    for step in itertools.count():
        (parent / str(step)).mkdir()
        if node:
            shutil.copytree(node, parent / str(step), dirs_exist_ok=True)
        shutil.copy(dump, parent / str(step) / "dump.rdb")
        if not (pid := os.fork()):
            _load(parent / str(step), step)
        if (code := os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])) != -signal.SIGKILL:
            sys.exit(code)


if __name__ == "__main__":
    main(*map(Path, sys.argv[1:]))
