"""`quorate host` processes, each of which can run another release."""

import json
import subprocess
import sys
import time

from quorate.chaos.process.environment import child_environment
from quorate.core.wire.port_allocator import free_addresses
from tests.live.processes import quorate

WAIT_S = 120


class MixedCluster:
    """The members `a`, `b` and `c`, and addresses for a host `d`. It kills its hosts at the end."""

    def __init__(self, folder):
        self.folder = folder
        addresses = free_addresses(8)
        self.peers = dict(zip("abcd", addresses[:4], strict=True))
        self.admins = dict(zip("abcd", addresses[4:], strict=True))
        self.processes = {}

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.stop([*self.processes], kill=True)

    def start(self, names, tree, *flags):
        for name in names:
            words = ["--id", name, "--data", self.folder / name, "--listen", self.peers[name]]
            words += ["--admin", self.admins[name], *flags]
            words += [f"--peer={member}={self.peers[member]}" for member in "abc"]
            with (self.folder / f"{name}.log").open("wb") as log:
                self.processes[name] = subprocess.Popen(
                    [sys.executable, "-m", "quorate", "host", *words],
                    cwd=tree,
                    env=child_environment(tree),
                    stdout=log,
                    stderr=log,
                )

    def stop(self, names, *, kill=False):
        for name in names:
            (self.processes[name].kill if kill else self.processes[name].terminate)()
        for name in names:
            self.wait_for_exit(name)

    def wait_for_exit(self, name):
        code = self.processes[name].wait(WAIT_S)
        del self.processes[name]
        return code

    def log(self, name):
        """Return the output of the host's latest process."""
        return (self.folder / f"{name}.log").read_text()

    def command(self, *words, via="a"):
        return quorate(*words, "--admin", ",".join(map(self.admins.get, via)))

    def until(self, look):
        """Return the first true result of `look()`. No host may end meanwhile."""
        deadline = time.monotonic() + WAIT_S
        while not (result := look()):
            for name, process in self.processes.items():
                assert process.poll() is None, self.log(name)
            assert time.monotonic() < deadline, [*map(self.log, self.processes)]
            time.sleep(0.1)
        return result

    def succeed(self, *words, via="a"):
        """Repeat a command until it succeeds, and return its JSON output."""

        def output():
            done = self.command(*words, "--json", via=via)
            return not done.returncode and done.stdout

        return json.loads(self.until(output))
