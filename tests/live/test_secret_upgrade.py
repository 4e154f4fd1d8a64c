"""The upgrade step for secret files keeps the secret with which the real 0.4.0 authenticates."""

import asyncio
import subprocess
import sys
from contextlib import suppress

import pytest

import quorate
from quorate.chaos.process.environment import child_environment
from quorate.core.wire.port_allocator import free_addresses
from quorate.hosts.cli.parser import parse
from quorate.hosts.cli.settings import gather, read_secret
from tests.live.releases import PREVIOUS, run_python, source_tree
from tests.scenarios import run_real

pytestmark = pytest.mark.processes

STEP = r"""import sys; from quorate.hosts.cli.settings import read_secret
print('secret = "' + "".join(f"\\U{ord(c):08x}" for c in read_secret(sys.argv[1])) + '"')"""
"""The program that the changelog gives. It runs on 0.4.0."""

SECRET = "0123456789-abcdefghij"
UNCHANGED = {
    "text": f" {SECRET}\r\n".encode(),
    "lines": f"{SECRET}\r\nKöln\r\U0001f511\n".encode(),
    "code page": f"{SECRET}ö\n".encode("cp1252"),
    "random": bytes((0, *range(121, 152))),
}
MARKED = f"{SECRET}\r\n".encode("utf-8-sig")
REFUSED = {
    encoding: f"{SECRET}\r\n".encode(encoding) for encoding in ("utf-16", "utf-16-le", "utf-32")
}


def run_step(folder, data):
    """Write a secret file, and return a settings file with the line that the step prints."""
    (folder / "secret").write_bytes(data)
    done = run_python(source_tree(PREVIOUS), "-c", STEP, folder / "secret")
    assert done.returncode == 0, done.stderr
    (folder / "b.toml").write_text(f'{done.stdout}id = "b"\ndata = "{folder / "b"}"\n')
    return folder / "b.toml"


def settings_in(config):
    return gather(parse(["host", "--config", str(config)]))


@pytest.mark.parametrize("name", UNCHANGED)
def test_an_ordinary_file_needs_no_step(tmp_path, name):
    secret = settings_in(run_step(tmp_path, UNCHANGED[name]))["secret"]
    assert read_secret(str(tmp_path / "secret")) == secret


@pytest.mark.parametrize("name", ["marked", *REFUSED])
@pytest.mark.runner(run=run_real)
async def test_after_the_step_a_host_joins_one_of_the_release_before(tmp_path, name):
    values = settings_in(run_step(tmp_path, REFUSED.get(name, MARKED)))
    with suppress(quorate.ConfigError):
        assert read_secret(str(tmp_path / "secret")) == SECRET != values["secret"]
        assert name not in REFUSED
    peers = dict(zip("ab", free_addresses(2), strict=True))
    words = ["host", "--id=a", f"--data={tmp_path / 'a'}", f"--secret-file={tmp_path / 'secret'}"]
    words += [f"--listen={peers['a']}", f"--peer=b={peers['b']}"]
    tree = source_tree(PREVIOUS)
    old = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "quorate", *words),
        cwd=tree,
        env=child_environment(tree),
        stdout=subprocess.DEVNULL,
    )
    try:
        async with quorate.Host(values.pop("id"), peers=peers, **values) as host:
            await host.ready(60)
            await host.kv.put("both", "voted", timeout=60)
            assert await host.kv.get("both", timeout=60) == "voted"
    finally:
        old.kill()
        await old.wait()
