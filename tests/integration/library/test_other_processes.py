"""multiprocessing does not fork by default: it pickles arguments, and runs the program as `__mp_main__`."""

import subprocess
import sys

from tests.integration.cluster import LOOPBACK, free_ports

SHOP = """
import dataclasses, multiprocessing, subprocess, sys, respraft
PEER, CLIENT = {addresses}
class SoldOut(respraft.CommandError): ...
@dataclasses.dataclass
class Item:
    number: int
class Shop(respraft.Machine):
    items = ()
    @respraft.write
    def add(self, context, number: int):
        if number < 0:
            raise SoldOut("sold out")
        self.items += (Item(number),)
        return self.items
def node():
    members = [respraft.Member(1, PEER, CLIENT)]
    return respraft.Node(Shop(), respraft.Configuration(id=1, directory="d", members=members, timeout_s=60))
def serve(started, ended):
    with node() as running:
        running.call(Shop.add, 1)
        started.set()
        ended.wait()
def buy(client):
    try:
        client.call(Shop.add, -1)
    except SoldOut:
        print(client.call(Shop.add, 2), flush=True)
def customers():
    buy(client := respraft.Client(Shop, CLIENT, timeout=60))
    (worker := multiprocessing.Process(target=buy, args=(client,))).start()
    worker.join()
if __name__ == "__main__":
    started, ended = multiprocessing.Event(), multiprocessing.Event()
    (server := multiprocessing.Process(target=serve, args=(started, ended))).start()
    try:
        assert started.wait(60)
        subprocess.run([sys.executable, "-c", "import shop; shop.customers()"])
    finally:
        ended.set()
        server.join()
"""


def test_a_node_and_a_client_in_processes_of_multiprocessing_keep_their_classes(tmp_path, monkeypatch):
    monkeypatch.delenv("PYTHONSAFEPATH", raising=False)  # The programs import from their directory.

    def run(*words):
        return subprocess.check_output([sys.executable, *words], cwd=tmp_path, text=True, timeout=200)

    (tmp_path / "shop.py").write_text(SHOP.format(addresses=[f"{LOOPBACK}:{port}" for port in free_ports(2)]))
    one, two = "Item(number=1)", "Item(number=2)"
    assert run("shop.py").splitlines() == [f"({one}, {two})", f"({one}, {two}, {two})"]
    imported = "import shop\nwith shop.node() as node: print(len(node.call(shop.Shop.add, 3)))"
    assert run("-c", imported) == "4\n"
