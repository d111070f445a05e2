"""A cluster as the README shows it: one plain node, and others with --join."""

from pathlib import Path

from tests.integration.cluster import REPOSITORY, SECRET, Cluster, NodeProcess
from tests.integration.eventually import eventually
from tests.integration.forked import INIT_WAIT
from tests.integration.ports import LOOPBACK, free_base, free_ports

PASSWORD = "pa55"


class Grown(Cluster):
    def __init__(self, directory: Path, *, secret=SECRET, password="", code=REPOSITORY, **others):
        """With the code of a release, the ports are the default distance apart."""
        settings = {"cluster": {"secret": secret}, "client": {"requirepass": password}, **others}
        super().__init__(directory, nodes=0, settings=settings)
        self.login = {"password": password or None}
        for number in (1, 2, 3):
            base = free_base([0, 100, 200])
            ports = free_ports(3) if code == REPOSITORY else (base, base + 100, base + 200)
            node = self.nodes[number] = NodeProcess(number, directory / f"node-{number}", *ports, {}, code)
            node.directory.mkdir(parents=True)
            first = f"{LOOPBACK}:{self.nodes[1].client_port}"
            self.configure(number, cluster={"init": True} if number == 1 else {"join": [first]})

    def grow(self):
        """Start the nodes, and take a lock."""
        for number in self.nodes:
            self.start(number)
        with self.client(1) as client:
            assert client.set("lock", "first", nx=True)
        return self

    def client(self, node_id, **options):
        return super().client(node_id, **{**self.login, **options})

    def ask(self, node_id, *words):
        with self.client(node_id) as client:
            return client.execute_command(*words)

    def config(self, node_id):
        return "--config", self.nodes[node_id].directory / "respraft.toml"

    def lose_disk(self, node_id):
        self.kill(node_id)
        self.wipe(node_id)

    def launch_waiting(self, node_id):
        """Launch a node with the default of `cluster.init_wait`."""
        self.nodes[node_id].environment = {INIT_WAIT: ""}
        self.launch(node_id)
        self.wait_listening(node_id)

    def wait_for_log(self, node_id, text):
        eventually(lambda: text in self.log_text(node_id), what=f"node {node_id} logs {text!r}")
