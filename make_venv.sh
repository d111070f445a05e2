#!/bin/sh
# Make a virtual environment: make_venv.sh DIRECTORY [PYTHON]. The Makefile runs this in the project's directory.
#
# Without PYTHON, this script chooses among the interpreters on PATH. It prefers one that was built with optimisation
# and has the C headers. Without optimisation, respraft is 17 % slower. Without the headers, `make compile` fails. If
# there is no such interpreter, it uses the first one that works.

directory=$1
named=$2
unset PYTHONSAFEPATH  # With it, Python would not find respraft/version.py.

system=$(command -p uname)
if [ "${system:-Linux}" != Linux ]; then
    echo "respraft needs Linux, but this is $system: run it in a Linux container." >&2
    exit 1
fi

candidates() {
    if [ "$named" ]; then echo "$named"; return; fi
    IFS=:
    for name in python3 python3.14; do
        for place in $PATH; do
            if [ -x "$place/$name" ]; then echo "$place/$name"; fi
        done
    done
}

# Prints nothing, or fails, if Python is unsupported or cannot make a virtual environment with pip.
judge='
import ensurepip, sys, sysconfig, venv
from pathlib import Path
from respraft import version
headers = Path(sysconfig.get_path("include"), "Python.h").exists()
if not version.unsupported():
    print("best" if headers and version.optimised() else "usable")'

try() { # Make the environment with this interpreter and exit. Return if that fails.
    echo "Setting up $directory with $1, Python $("$1" -c 'from respraft import version; print(version.python())') ..." >&2
    "$1" -m venv "$directory" >&2 && exit
    rm -rf "$directory"
}

usable=
for python in $(candidates); do
    case $("$python" -c "$judge" 2>/dev/null) in
        best) try "$python" ;;
        usable) usable="$usable $python" ;;
    esac
done
for python in $usable; do try "$python"; done

echo "respraft needs Python 3.14 with the venv module. There is none in ${named:-PATH}." >&2
echo "Install it as docs/install.md says, or name it: make PYTHON=/path/to/python3 ..." >&2
exit 1
