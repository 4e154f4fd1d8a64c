"""Pages that run the real `ai` and `@ag-ui/client` packages in Node, against an ASGI application.

Python serves each request of a page, and blocks while Node works, so virtual time still applies.
"""

import json
import os
import select
import shutil
import subprocess
from contextlib import contextmanager
from hashlib import sha256
from pathlib import Path
from tempfile import mkdtemp

import httpx
import pytest

from tests.tidy.source import ROOT

HERE = Path(__file__).parent
FILES = ("package.json", "package-lock.json", "pages.mjs")
INSTALL_S = 180
REPLY_S = 60


def installed():
    """Install the locked packages in `build/` once, and return their folder."""
    version = sha256(b"".join((HERE / name).read_bytes() for name in FILES)).hexdigest()[:12]
    folder = ROOT / "build" / f"npm-pages-{version}"
    if not folder.exists():
        folder.parent.mkdir(exist_ok=True)
        staging = Path(mkdtemp(dir=folder.parent))  # several test processes may install at once
        try:
            for name in FILES:
                shutil.copy(HERE / name, staging)
            command = ["npm", "ci", "--ignore-scripts", "--no-audit", "--fetch-retries=0"]
            subprocess.run(command, cwd=staging, check=True, capture_output=True, timeout=INSTALL_S)
            staging.rename(folder)
        except OSError:
            if not folder.exists():
                raise
        finally:
            shutil.rmtree(staging, ignore_errors=True)
    return folder


@contextmanager
def node_process():
    """Start the process that holds all pages. Without Node, skip the test, or fail it in CI."""
    try:
        command = ["node", installed() / "pages.mjs"]
        process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    except (OSError, subprocess.SubprocessError) as error:
        (pytest.fail if os.environ.get("CI") else pytest.skip)(f"needs Node and npm: {error}")
    with process:
        try:
            yield process
        finally:
            process.kill()


def send(node, **command):
    node.stdin.write(json.dumps(command).encode() + b"\n")
    node.stdin.flush()


class Page:
    """One browser tab. `messages`, `approvals` and `error` are its state after the last action."""

    def __init__(self, node, name, app, protocol, chat_id="one"):
        self._node = node
        self._address = {"name": name, "protocol": protocol, "chat": chat_id}
        self.http = httpx.AsyncClient(transport=httpx.ASGITransport(app), base_url="http://app")
        self.responses = []
        """The HTTP responses of the last action."""

    async def act(self, action, **args):
        """Call a method of the page in `pages.mjs`, and serve its requests until it is idle."""
        self.responses = []
        reply = self._call(action, args)
        while request := reply.get("request"):
            response = await self.http.request(
                request["method"],
                request["url"],
                headers=request["headers"],
                content=request.get("body"),
            )
            self.responses.append(response)
            head = {"status": response.status_code, "headers": dict(response.headers)}
            reply = self._call("respond", head | {"body": response.text})
        self.messages = reply["messages"]
        self.approvals = reply["approvals"]
        self.error = reply.get("error")
        return self

    def _call(self, action, args):
        send(self._node, **self._address, action=action, args=args)
        assert select.select([self._node.stdout], [], [], REPLY_S)[0], f"Node hangs in {action}"
        return json.loads(self._node.stdout.readline())
