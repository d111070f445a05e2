"""Plants defects into real nodes. The name of a key chooses the defect."""

from tests.integration import forked

SOURCE = '''
"""A node runs this at its start. It plants defects into APPEND, STRLEN and the upkeep of indexes."""
import ctypes, os, resource, time

NODE_PID = os.getpid()

def strike(key):
    if os.environ.get("IS_SOUND"):
        return
    if key == b"spin":
        while True:
            pass
    if key == b"deadlock":
        ctypes.PyDLL(None).sleep(3600)  # With the interpreter lock.
    if key == b"slow":
        time.sleep(0.5)
    if key == b"abort":
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
        os.abort()
    if key == b"allocate":  # The limit takes the place of a container's.
        pages = int(open("/proc/self/statm").read().split()[0])
        resource.setrlimit(resource.RLIMIT_AS, (pages * resource.getpagesize() + (100 << 20), -1))
        held = []
        while True:
            held.append(b"x" * (16 << 20))
    if key.startswith(b"once:") and os.path.exists(key[5:]):
        os.unlink(key[5:])
        os.kill(os.getpid(), 9)
    if key.startswith(b"if:") and os.path.exists(key[3:]):
        strike(b"abort")
    if key.startswith(b"pause:"):  # Kills the node once, and then pauses its worker for three seconds.
        strike(b"once:" + key[6:])
        os.system("kill -STOP %d; sleep 3; kill -CONT %d" % (os.getpid(), os.getpid()))
    if key == b"kill":
        os.kill(os.getpid(), 9)
    if key == b"container":
        os.kill(NODE_PID, 9)
        strike(b"kill")
    if key == b"defect":
        raise KeyError

def planted(function):
    def run(ctx, args):
        strike(args[1])
        return function(ctx, args)
    return run

from respraft.commands.registry import lookup
for name in (b"APPEND", b"STRLEN"):
    object.__setattr__(lookup(name), "function", planted(lookup(name).function))

from respraft.keyspace.indexes import Index
def update(self, key, record, *rest, sound=Index.update):
    if record is None:
        strike(key)
    return sound(self, key, record, *rest)
Index.update = update

def build(self, steps, *, tries, sound=Index._build):
    if self._data.get(b"unbuilt") is None:
        sound(self, steps, tries=tries)
Index._build = build
'''


def plant(directory, monkeypatch, source=SOURCE):
    """Give the defects to all nodes that start from now on, unless their environment has IS_SOUND."""
    (file := directory / "sitecustomize.py").write_text(source)
    monkeypatch.setenv(forked.PLANTED, str(file))
