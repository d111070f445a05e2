"""Give damaged files and payloads to the compiled decoder and to its sources: `make fuzz-compiled`.

Both must return the same values, charges and errors. atheris sees no coverage in compiled code, so the inputs
are seeded mutations of valid ones.
"""

import argparse
import io
import os
import random
import subprocess
import sys
import time
from itertools import count
from pathlib import Path

from respraft import version
from respraft.migration.commands import commands_of
from respraft.rdb import values
from respraft.rdb.aof import read_commands
from respraft.rdb.dump import seal
from respraft.rdb.file_reader import Entry, RdbReader
from respraft.rdb.primitives import BadValue, Reader, encode_length
from respraft.rdb.versions import REDIS_7_0, REDIS_8_8, VALKEY_9
from tests.unit.commands.keyspace import Keyspace

PROJECT = Path(__file__).parents[2]

_BOUNDS = [(1 << bits) + more for bits in (0, 6, 7, 12, 14, 15, 23, 31, 32, 53, 62, 63) for more in (-1, 0)]
_WORDS = [
    *map(encode_length, [*_BOUNDS, (1 << 64) - 1]),
    *[b"\xf4" + number.to_bytes(8, "little") + b"\x09" for number in _BOUNDS],
    *[b"\xff" * 8, bytes(8), b"\xc3", b"\xf0", b"\xfe", b"nan", b"inf", b"-0", b"1e999"],
]


def _valid_inputs():
    files = [path.read_bytes() for path in sorted((PROJECT / "tests/fuzz/corpus/files").iterdir())]
    older = [path.read_bytes() for path in sorted((PROJECT / "tests/fixtures/rdb").iterdir())]
    numbers = [b"%d" % (sign * number) for number in _BOUNDS[1:-1] for sign in (1, -1)]
    payloads = [
        b"\x09\x07\x01\x01a\x01\x00b\xff",
        b"\x03\x01\x01a\x031.5",
        values.encode_list([*numbers, b"x" * 200]),
        *[values.encode_set(numbers, integers=each) for each in (False, True)],
        *[values.encode_sorted_set([(b"a", -0.5), (b"b", 2.0**53)], packed=each) for each in (False, True)],
    ]
    for file in [file for file in files + older if file.startswith((b"REDIS", b"VALKEY"))]:
        payloads += [
            args[3][:-10] for args in _commands(file) if args[0] == b"RESTORE" and len(args[3]) < 999
        ]
    for payload in payloads.copy():  # Nearly all damage to a compressed listpack would end at LZF.
        if payload[1] == 0xC3:
            plain = Reader(payload[1:], int).string()
            payloads.append(payload[:1] + encode_length(len(plain)) + plain)
    return [*files, *payloads] * 20 + older


def _commands(file, size=None):
    for item in RdbReader(io.BytesIO(file), size).items():
        yield from commands_of(item) if isinstance(item, Entry) else [item]


def damaged_inputs(seed):
    chance, valid = random.Random(seed), _valid_inputs()
    while True:
        data = bytearray(chance.choice(valid))
        for _ in range(chance.choice((1, 1, 1, 2, 4))):
            at = chance.randrange(len(data) + 1)
            near = bytes([(byte + chance.choice((-1, 1, 128))) % 256 for byte in data[at : at + 1]])
            word = chance.choice((near, near, chance.randbytes(1), chance.choice(_WORDS), b""))
            data[at : at + chance.choice((*[len(word) or 1] * 5, 0, 1, len(data)))] = word
        yield bytes(data)


def as_file(data):
    """Return an RDB file without a checksum, for a file or a payload."""
    if data.startswith((b"REDIS", b"VALKEY")):
        return data[:-8] + bytes(8)
    return b"REDIS0014" + data[:1] + b"\x01k" + data[1:] + b"\xff" + bytes(8)


def outcomes(seed):
    """Yield a line for each input. Any exception but BadValue ends the run."""
    keyspace = Keyspace()
    keyspace.machine.use_level(6)
    for number, data in enumerate(damaged_inputs(seed)):
        found, file, form = [data], as_file(data), (REDIS_8_8, REDIS_8_8, VALKEY_9, REDIS_7_0)[number % 4]
        for results in (
            _commands(file, len(file) if number % 3 else None),
            read_commands(io.BytesIO(data), len(data)),
            map(values.decode_value, [data], [found.append], [found.append], [form], strict=False),
        ):
            try:
                found.extend(results)
            except BadValue as error:
                found.append(error)
        found.append(keyspace.run([b"RESTORE", b"k", b"0", seal(data, form), b"REPLACE"]))
        found += [keyspace("DUMP k"), keyspace("DEL k")]
        assert "internal error" not in repr(found), found
        yield repr(found)


def compare(seed, is_done):
    """Return the number of inputs, after `is_done` has said so for it."""
    words, environment = ["-m", __spec__.name, "--print", f"--seed={seed}"], {"PYTHONPATH": str(PROJECT)}
    with subprocess.Popen(
        [sys.executable, *words], env=os.environ | environment, cwd=PROJECT, stdout=subprocess.PIPE, text=True
    ) as sources:
        try:
            assert (version.kind(), next(sources.stdout)) == ("compiled", "interpreted\n")
            ours = outcomes(seed)
            for number in count():
                if is_done(number):
                    return number
                line, other = next(ours) + "\n", next(sources.stdout)
                assert line == other, f"seed {seed}, input {number}:\n{line}{other}"
        finally:
            sources.kill()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, default=1)
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    parser.add_argument("--print", action="store_true", help="only print the outcomes of this build")
    options = parser.parse_args()
    if options.print:
        print(version.kind())
        sys.stdout.writelines(line + "\n" for line in outcomes(options.seed))
    print(f"Seed {options.seed}", flush=True)
    end_s = time.monotonic() + 60 * options.minutes
    print(f"Both builds agree on {compare(options.seed, lambda _: time.monotonic() > end_s):,} inputs.")


if __name__ == "__main__":
    main()
