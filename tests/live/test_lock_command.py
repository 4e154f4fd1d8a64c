"""`quorate lock` as a real process: it acts like flock, and its command never outlives the lock.

Every process runs in a session of its own, so that no signal can reach the tests.
"""

import json
import os
import select
import shlex
import signal
import subprocess
import sys
import time
from contextlib import contextmanager, suppress
from itertools import count
from pathlib import Path

import pytest

from quorate import sync
from quorate.core.system import platform
from tests.live.processes import HostProcess, child_environment

pytestmark = pytest.mark.processes
linux = pytest.mark.skipif(sys.platform != "linux", reason="only Linux shows every descendant")

WAIT_S = 60
NAMES = (f"job{number}" for number in count())
TAKE_TERMINAL = (
    "import fcntl, os, sys, termios; fcntl.ioctl(0, termios.TIOCSCTTY, 0); "
    "os.execvp(sys.argv[1], sys.argv[1:])"
)
STUBBORN = "sh -c 'trap \"\" TERM; echo $$; exec sleep 300'"
"""Prints its process ID, and ends only by SIGKILL."""
TREE = f"{STUBBORN} & (timeout 300 {STUBBORN} &); (setsid {STUBBORN} &); wait"
"""A child, an orphan in another process group, and an orphan in another session."""
COUNT_SIGNALS = """\
import os, signal, sys
wanted = {signal.SIGINT, signal.SIGTERM, signal.SIGUSR1}
signal.pthread_sigmask(signal.SIG_BLOCK, wanted)
print("ready", flush=True)
while (number := signal.sigwait(wanted)) != signal.SIGUSR1:
    print(signal.Signals(number).name, flush=True)
print("then", sorted(signal.sigpending()))
"""


def in_guard(code):
    """Return code for `quorate` that makes its guard run `code` first."""
    imports = "from quorate.hosts.cli import lock_guard as g, process_tree as t"
    first = f"{imports}; {code}; "
    return f"from quorate.hosts.cli import guarded_command as c; c.GUARD = {first!r} + c.GUARD"


NO_ADOPTION = "from quorate.core.system import platform; platform.adopt_orphans = lambda: False"
AS_ON_MACOS = f"{NO_ADOPTION}; {in_guard(NO_ADOPTION)}"


def until(is_true, what):
    deadline = time.monotonic() + WAIT_S
    while not is_true():
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.05)


def is_alive(process_id):
    with suppress(OSError):
        return Path(f"/proc/{process_id}/stat").read_text().rpartition(") ")[2][0] != "Z"
    with suppress(ProcessLookupError):
        os.kill(process_id, 0)
        return sys.platform != "linux"
    return False


class Session:
    """A process that leads a session. Its output goes to a pipe, or to a terminal."""

    def __init__(self, argv, has_terminal):
        self.output, theirs = os.openpty() if has_terminal else os.pipe()
        self.unread = ""
        self.process_ids = []
        self.process = subprocess.Popen(
            [sys.executable, "-S", "-c", TAKE_TERMINAL, *argv] if has_terminal else argv,
            stdin=theirs if has_terminal else subprocess.DEVNULL,
            stdout=theirs,
            stderr=theirs,
            env=child_environment(),
            start_new_session=True,
        )
        os.close(theirs)

    def _read(self):
        assert select.select([self.output], [], [], WAIT_S)[0], f"silent after {self.unread!r}"
        with suppress(OSError):  # The terminal has no process left.
            if data := os.read(self.output, 4096):
                self.unread += data.decode().replace("\r", "")
                return True
        return False

    def expect(self, text):
        """Wait for `text`, and return the output before it."""
        while text not in self.unread:
            assert self._read(), f"no {text!r} in {self.unread!r}"
        before, _, self.unread = self.unread.partition(text)
        return before

    def read_process_ids(self, number):
        self.process_ids = [int(self.expect("\n")) for _ in range(number)]

    def survivors(self):
        return list(filter(is_alive, self.process_ids))

    def type(self, keys):
        os.write(self.output, keys.encode())

    def end(self):
        """Return the status and the remaining output, once no process holds the output open."""
        while self._read():
            pass
        return self.process.wait(WAIT_S), self.unread

    def close(self):
        for process_id in self.survivors():
            os.kill(process_id, signal.SIGKILL)
        if self.process.poll() is None:
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()
        os.close(self.output)


class Scene:
    """One lock on the shared host, and the sessions that use it."""

    def __init__(self, host, client):
        self.host = host
        self.client = client
        self.name = next(NAMES)
        self.sessions = []

    def argv(self, *words, first="pass"):
        program = f"{first}; from quorate.hosts.cli.main import main; raise SystemExit(main())"
        options = ["--admin", self.host.admin, "--ttl", "60"]
        return [sys.executable, "-c", program, "lock", self.name, *options, *words]

    def prefix(self, **options):
        return shlex.join(self.argv("--", **options))

    def start(self, argv, has_terminal=False):
        self.sessions.append(Session(argv, has_terminal))
        return self.sessions[-1]

    def locked(self, script, *words, **options):
        return self.start(self.argv(*words, "--", "sh", "-c", script, **options))

    def row(self):
        rows = self.client.request("locks.list", prefix=self.name)["locks"]
        return next((row for row in rows if row["name"] == self.name), None)

    def lock(self):
        return self.client.lock(self.name, timeout=WAIT_S)

    def wait_for_waiter(self):
        until(lambda: self.row()["waiting"], "the waiter has queued")

    @contextmanager
    def outage(self):
        self.host.process.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self.host.process.send_signal(signal.SIGCONT)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    folder = tmp_path_factory.mktemp("lock_command")
    words = ["--id", "a", "--data", str(folder / "a"), "--admin", "127.0.0.1:0"]
    host = HostProcess([*words, "--listen", "127.0.0.1:0"], folder / "a.log")
    try:
        with sync.connect(host.admin, timeout=WAIT_S, ttl=600) as client:
            client.ready(WAIT_S)
            yield host, client
    finally:
        host.process.kill()
        host.process.communicate()


@pytest.fixture
def scene(cluster):
    # A runner that was started in the background ignores SIGINT, and children inherit that.
    numbers = [signal.SIGINT, signal.SIGHUP, signal.SIGQUIT, signal.SIGTSTP]
    ignored = [number for number in numbers if signal.getsignal(number) == signal.SIG_IGN]
    for number in ignored:
        signal.signal(number, lambda *_: None)
    scene = Scene(*cluster)
    yield scene
    for session in scene.sessions:
        session.close()
    for number in ignored:
        signal.signal(number, signal.SIG_IGN)


# --- the command never outlives the lock ----------------------------------------------------------

EVENTS = {
    "revoked": lambda scene, pid: scene.client.request("leases.revoke", lease=scene.row()["lease"]),
    "killed": lambda scene, pid: os.kill(pid, signal.SIGKILL),
    "stopped": lambda scene, pid: os.kill(pid, signal.SIGSTOP),
    "group killed": lambda scene, pid: os.killpg(pid, signal.SIGKILL),
    "group stopped": lambda scene, pid: os.killpg(pid, signal.SIGSTOP),
    "guard killed": lambda scene, pid: os.kill(guard_of(pid), signal.SIGKILL),
}


def guard_of(process_id):
    (guard,) = (
        process.id
        for process in platform.processes()
        if process.parent == process_id and process.session == process.id
    )
    return guard


def survivors_under_the_next_holder(scene, event, script=TREE, processes=3, **options):
    holder = scene.locked(script, "--ttl", "6", **options)
    holder.read_process_ids(processes)
    assert len(holder.survivors()) == processes
    EVENTS[event](scene, holder.process.pid)
    with scene.lock():
        return holder, holder.survivors()


@linux
@pytest.mark.parametrize("event", EVENTS)
@pytest.mark.heavy_if(lambda event: event.startswith("group"))
def test_all_descendants_end_before_the_lock_passes_on(scene, event):
    holder, survivors = survivors_under_the_next_holder(scene, event)
    assert survivors == []
    holder.process.send_signal(signal.SIGCONT)
    status, output = holder.end()
    assert status != 0
    assert ("is lost" in output) == ("killed" not in event)


@linux
@pytest.mark.parametrize(
    ("event", "bug"),
    [
        ("killed", "t.ProcessTree.kill = lambda *_: None"),
        ("stopped", "g.Guard._left_s = lambda _: 1"),
    ],
    ids=["no kill", "no deadline"],
)
def test_injected_bug_in_the_guard_leaves_survivors(scene, event, bug):
    assert survivors_under_the_next_holder(scene, event, first=in_guard(bug))[1]


@linux
def test_the_session_that_the_command_itself_starts_is_no_daemon(scene):
    holder = scene.start(scene.argv("--", "setsid", "sh", "-c", f"{STUBBORN}; true"))
    holder.read_process_ids(1)
    holder.process.terminate()
    with scene.lock():
        assert holder.survivors() == []


def test_without_adoption_the_process_group_ends(scene):
    script = f"({STUBBORN} &); exec {STUBBORN}"
    assert not survivors_under_the_next_holder(scene, "killed", script, 2, first=AS_ON_MACOS)[1]


def test_a_command_runs_on_past_its_ttl_and_a_short_stop(scene):
    holder = scene.locked("echo ready; sleep 9; echo done", "--ttl", "8")
    holder.expect("ready\n")
    holder.process.send_signal(signal.SIGSTOP)
    time.sleep(0.3)
    holder.process.send_signal(signal.SIGCONT)
    assert holder.end() == (0, "done\n")


@linux
def test_only_a_new_session_outlives_the_command(scene, tmp_path):
    os.mkfifo(go := tmp_path / "go")
    holder = scene.locked(TREE.replace("wait", f"read _ < {go}; exit 7"))
    holder.read_process_ids(3)
    daemons = [pid for pid in holder.process_ids if os.getsid(pid) == pid]
    go.write_text("\n")
    with scene.lock():
        assert holder.survivors() == daemons != []
    assert holder.process.wait(WAIT_S) == 7


# --- what the command and its caller see ----------------------------------------------------------


def test_the_command_gets_its_words_its_token_and_its_descriptors(scene):
    scene.name = "list"  # not the alias of `quorate locks`
    script = (
        'printf "%s|" "$@" $QUORATE_LOCK ${QUORATE_LOCK_TOKEN:+token}; cat <&5; '
        "(exec 2>&-; true 3<&0) || echo closed; yes | head -1; kill -TERM $$"
    )
    command = shlex.join(["sh", "-c", script, "sh", "$HOME; x", "--", "--json"])
    session = scene.start(["bash", "-c", f"exec {scene.prefix()} {command} <&- 5< <(echo five)"])
    assert session.end() == (143, "$HOME; x|--|--json|list|token|five\nclosed\ny\n")
    assert scene.row() is None


@linux
@pytest.mark.heavy(covered_by="test_the_command_gets_its_words_its_token_and_its_descriptors")
def test_the_command_inherits_the_environment_and_the_signals_of_the_caller(scene):
    # The C library reserves signals 32 and 33, so only the last seven digits are compared.
    signals = 'sed -nE "s/^(Sig[BI]..).*(.{7})$/\\1 \\2/p" /proc/self/status'
    command = f"sh -c 'env | grep -v ^QUORATE_LOCK | sort | cksum; exec {signals}'"
    caller = "trap '' HUP; exec env -u LANG -u LC_ALL -u LC_CTYPE"
    plain = scene.start(["sh", "-c", f"{caller} {command}"]).end()
    assert "SigIgn" in plain[1]
    assert scene.start(["sh", "-c", f"{caller} {scene.prefix()} {command}"]).end() == plain


@pytest.mark.parametrize(("mode", "status"), [(None, 127), (0o644, 126), (0o755, 5)])
@pytest.mark.heavy_if(lambda mode: mode is not None)
def test_a_file_that_is_not_a_program(scene, tmp_path, mode, status):
    if mode:
        (tmp_path / "job").write_text("exit $1\n")
        (tmp_path / "job").chmod(mode)
    result, output = scene.start(scene.argv("--", str(tmp_path / "job"), "5")).end()
    assert (result, "cannot run" in output) == (status, status != 5)
    assert scene.row() is None


@pytest.mark.heavy(covered_by="test_a_file_that_is_not_a_program")
def test_an_empty_command_is_missing(scene):
    status, output = scene.start(scene.argv("--", "")).end()
    assert (status, "cannot run ''" in output) == (127, True)


def test_a_signal_reaches_the_descendants_while_the_lock_is_held(scene):
    holder = scene.locked("trap 'exit 9' TERM; sh -c 'echo ready; exec sleep 300'")
    holder.expect("ready\n")
    holder.process.terminate()
    assert holder.end()[0] == 9
    assert scene.row() is None


@pytest.mark.parametrize("name", ["SIGTERM", "SIGINT", "SIGHUP", "SIGUSR1"])
@pytest.mark.heavy(covered_by="test_ctrl_c_ends_the_script")
def test_quorate_dies_of_the_signal_that_ended_its_command(scene, name):
    holder = scene.locked("echo ready; exec sleep 300")
    holder.expect("ready\n")
    holder.process.send_signal(signal.Signals[name])
    assert holder.end() == (-signal.Signals[name], "")
    assert scene.row() is None


@linux
def test_each_signal_arrives_once(scene):
    session = scene.start(scene.argv("--", sys.executable, "-S", "-c", COUNT_SIGNALS), True)
    session.expect("ready\n")
    session.type("\x03")
    session.expect("SIGINT\n")
    os.killpg(session.process.pid, signal.SIGTERM)
    assert session.expect("SIGTERM\n") == ""
    time.sleep(0.5)  # for a duplicate to show
    session.process.send_signal(signal.SIGUSR1)
    assert session.end() == (-signal.SIGINT, "then []\n")


# --- at a terminal --------------------------------------------------------------------------------

ASK = "sh -c 'echo ready >/dev/tty; read answer </dev/tty; echo got $answer'"


@pytest.mark.parametrize("first", ["pass", AS_ON_MACOS], ids=["native", "as on macOS"])
@pytest.mark.parametrize("redirection", ["</dev/null | cat", "", ">/dev/tty 2>&-"])
@pytest.mark.heavy_if(lambda redirection: "|" not in redirection)
def test_the_command_and_then_its_caller_read_the_terminal(scene, first, redirection):
    script = f"{scene.prefix(first=first)} {ASK} {redirection}; {ASK}"
    session = scene.start(["bash", "-c", script], True)
    for answer in ("yes", "no"):
        session.expect("ready\n")
        session.type(f"{answer}\n")
        session.expect(f"got {answer}\n")
    assert session.end()[0] == 0


@pytest.mark.heavy(covered_by="test_the_command_and_then_its_caller_read_the_terminal")
def test_a_later_command_of_the_pipeline_reads_the_terminal(scene):
    producer = "sh -c 'while echo line; do sleep 0.1; done'"
    session = scene.start(["bash", "-c", f"{scene.prefix()} {producer} | (read _; {ASK})"], True)
    session.expect("ready\n")
    session.type("yes\n")
    assert session.end() == (0, "yes\ngot yes\n")


@pytest.mark.parametrize(
    ("first", "start"),
    [
        ("pass", "read _"),
        (AS_ON_MACOS, "read _"),
        (AS_ON_MACOS, "true"),
        ("pass", 'exec timeout 300 sh -c "echo ready; exec sleep 300"'),
    ],
    ids=["native", "as on macOS", "as on macOS without the terminal", "timeout"],
)
@pytest.mark.heavy_if(lambda first, start: (first, start) != ("pass", "read _"))
def test_ctrl_c_ends_the_script(scene, first, start):
    step = f"sh -c '{start}; echo ready; exec sleep 300'"
    session = scene.start(["bash", "-c", f"{scene.prefix(first=first)} {step}; echo next"], True)
    session.type("\n")
    session.expect("ready\n")
    session.type("\x03")
    status, output = session.end()
    assert (status, "next" in output) == (-signal.SIGINT, False)
    assert scene.row() is None


@linux
def test_ctrl_z_suspends_the_job_until_fg(scene):
    script = f"set -m; {scene.prefix()} {ASK}; echo suspended $?; fg >/dev/null; echo status $?"
    session = scene.start(["bash", "-c", script], True)
    session.expect("ready\n")
    session.type("\x1a")
    session.expect(f"suspended {128 + signal.SIGTSTP}\n")
    session.type("yes\n")
    session.expect("got yes\nstatus 0\n")
    assert session.end()[0] == 0


# --- waiting --------------------------------------------------------------------------------------


@pytest.mark.parametrize("option", ["--no-wait", "--timeout=4", "--timeout=0"])
@pytest.mark.heavy_if(lambda option: option == "--timeout=0")
def test_a_held_lock_has_its_own_status(scene, option):
    with scene.lock():
        status, output = scene.locked("echo ran", "--json", option).end()
        assert status == 75
        assert "held by another" in json.loads(output)["detail"]
        assert not scene.row()["waiting"]


@pytest.mark.heavy(covered_by="test_ctrl_c_ends_the_script")
def test_ctrl_c_during_the_start_ends_quorate_by_that_signal(scene):
    first = (
        "import signal; from quorate.hosts.cli import dispatch; "
        "dispatch.token_lines = lambda _: signal.raise_signal(signal.SIGINT) or []"
    )
    assert scene.locked("echo ran", first=first).end() == (-signal.SIGINT, "")


@pytest.mark.parametrize("name", ["SIGHUP", "SIGTERM", "SIGINT", "SIGUSR1"])
@pytest.mark.heavy_if(lambda name: name != "SIGHUP")
def test_a_waiter_that_is_ended_leaves_the_queue(scene, name):
    with scene.lock():
        waiter = scene.locked("echo ran")
        scene.wait_for_waiter()
        waiter.process.send_signal(signal.Signals[name])
        assert waiter.end() == (-signal.Signals[name], "")
        assert not scene.row()["waiting"]


def test_an_outage_ends_only_the_waits_that_time_out(scene):
    with scene.lock():
        standby = scene.locked("echo ran", "--timeout", "inf", "--ttl", "6")
        scene.wait_for_waiter()
        with scene.outage():
            status, output = scene.locked("echo ran", "--json", "--timeout", "1").end()
            assert (status, json.loads(output)["outcome"]) == (1, "not_applied")
            standby.expect("still waiting")
    status, output = standby.end()
    assert (status, output.endswith("\nran\n")) == (0, True)


@pytest.mark.heavy(covered_by="test_an_outage_ends_only_the_waits_that_time_out")
def test_a_waiter_that_starts_during_an_outage_gets_the_lock(scene):
    with scene.outage():
        standby = scene.locked("exit 7", "--timeout", "1e6")
        standby.expect("still waiting")
    assert standby.end()[0] == 7
