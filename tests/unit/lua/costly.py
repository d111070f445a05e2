"""Find steps of scripts that take longer than their charge.

    python -m tests.unit.lua.costly [--level 3] [WORD]

Each step of `costly.txt` repeats until a limit stops the script. The processor time until then is how long it
would hold the event loop. WORD selects the lines that contain it.
"""

import argparse
import multiprocessing
import signal
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from respraft import compat
from respraft.lua.interpreter import Interpreter
from respraft.resp.errors import ReplyError
from tests.unit.lua.host import FakeHost, run

SECONDS_MAX: Final = 1.5
PATIENCE_SECONDS: Final = 3


class Step(NamedTuple):
    """A line of `costly.txt`."""

    before: str
    body: str
    too_many: int = 0
    """So many repetitions reach the limit for work. 0 if the line does not say."""

    def script(self, times: str) -> str:
        """Return a script that repeats the step."""
        return _expand(f"{self.before} for i = 1, {times} do {self.body} end")


def _expand(code: str) -> str:
    """Replace each `<<COUNT TEXT>>` by so many copies of the text, in which `@` is the number of the copy."""
    head, *parts = code.split("<<")
    for part in parts:
        repeated, rest = part.split(">>")
        count, text = repeated.split(" ", 1)
        head += "".join(text.replace("@", str(number)) for number in range(1, int(count) + 1)) + rest
    return head


def steps() -> list[Step]:
    """Return the lines of `costly.txt`."""
    lines = Path(__file__).with_suffix(".txt").read_text(encoding="utf-8").splitlines()
    rows = [line.split(" --> ") for line in lines if line and not line.startswith("#")]
    return [Step(before, body, *map(int, count)) for before, body, *count in rows]


def run_step(interpreter: Interpreter, step: Step, times: str) -> object:
    """Run a step so many times, with a long number in ARGV and in the reply of DIGITS."""
    digits = b"1" * 3900
    arguments = [digits] if "ARGV" in step.before else []
    return run(interpreter, step.script(times), arguments=arguments, host=FakeHost(DIGITS=[digits]))


def _measure(step: Step, level: int) -> None:
    signal.setitimer(signal.ITIMER_PROF, PATIENCE_SECONDS)  # Its signal ends the process, also within C.
    interpreter = Interpreter()
    interpreter.compat = compat.at_level(level)
    start, remark = time.process_time(), ""
    with suppress(ReplyError):
        remark = f"  ENDS BEFORE A LIMIT: {run_step(interpreter, step, '1e9')}"
    seconds = time.process_time() - start
    print(f"{seconds:6.2f} s  {step.before} --> {step.body}{remark}")
    sys.exit(seconds > SECONDS_MAX or bool(remark))


def main() -> int:
    """Measure each step in a process of its own. Return 1 if one takes too long."""
    parser = argparse.ArgumentParser(description="Find steps of scripts that take longer than their charge.")
    parser.add_argument("word", nargs="?", default="")
    parser.add_argument("--level", type=int, default=compat.FEATURE_LEVEL)
    options = parser.parse_args()
    has_failed = False
    for step in steps():
        if options.word in f"{step.before} --> {step.body}":
            process = multiprocessing.get_context("fork").Process(target=_measure, args=(step, options.level))
            process.start()
            process.join()
            if process.exitcode == -signal.SIGPROF:
                print(f"   > {PATIENCE_SECONDS} s  {step.before} --> {step.body}", flush=True)
            has_failed |= process.exitcode != 0
    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main())
