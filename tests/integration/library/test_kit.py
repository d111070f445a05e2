"""`check_machine` names the first call that could make nodes differ."""

import contextlib
import subprocess
import sys

import pytest

import respraft
from respraft.testing import check_machine
from tests.integration.library.careless import Careless, Forgetful
from tests.integration.library.machines import Bank, Memo


def test_a_deterministic_machine_passes():
    def scenario(node):
        node.call(Bank.note, Memo("a"))
        node.call(Careless.do, "nothing")
        node.call(Bank.balance, "ada")
        for method, args in ((Bank.crash, ()), (Bank.add, ("ada", -1))):
            with pytest.raises(respraft.CommandError):
                node.call(method, *args)
        assert node.call(Bank.add, "ada", 1) == 1

    check_machine(Careless, scenario)


@pytest.mark.parametrize(
    ("method", "argument", "text"),
    [
        (Careless.do, "clock", r"call 2, do\(what='clock'\), is not deterministic: balances differs"),
        (Careless.do, "random", "call 2, .* its result differs between processes"),
        (Careless.do, "order", "call 2, .* balances differs between processes"),
        (Careless.do, "undeclared", "call 2, .* memos differs between processes"),
        (Careless.do, "class", "call 2, .* changes numbers in the class"),
        (Careless.do, "late refusal", "call 2, .* is refused, but changes memos"),
        (Careless.do, "lock", "call 2, .* without a snapshot: attribute memos contains a lock"),
        (Careless.count, "a", r"call 2, count\(name='a'\), is a read, but changes counts"),
    ],
)
def test_the_first_careless_call_is_named(method, argument, text):
    def scenario(node):
        node.call(Bank.add, "ada", 1)
        with contextlib.suppress(respraft.CommandError):
            node.call(method, argument)
        node.call(Careless.do, "random")

    with pytest.raises(AssertionError, match=text):
        check_machine(Careless, scenario)


def test_state_that_the_snapshot_lacks_is_found():
    with pytest.raises(AssertionError, match="call 2, .* its result differs after a snapshot was restored"):
        check_machine(Forgetful, lambda node: [node.call(Bank.add, "ada", 1) for _ in range(2)])


def test_a_script_can_check_its_own_class_but_a_local_class_is_refused(tmp_path):
    (tmp_path / "script.py").write_text(
        "import respraft, time\n"
        "class Stamps(respraft.Machine):\n"
        "    def apply(self, command, context):\n"
        "        self.last = time.time()\n"
        "respraft.testing.check_machine(Stamps, lambda node: node.write(b'x'))\n"
    )
    ended = subprocess.run([sys.executable, tmp_path / "script.py"], capture_output=True, text=True)
    assert "call 1, write(b'x'), is not deterministic: last differs" in ended.stderr

    class Local(Bank): ...

    with pytest.raises(TypeError, match="top level"):
        check_machine(Local, print)
