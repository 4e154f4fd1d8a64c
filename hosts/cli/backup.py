"""Implements `quorate backup`, `quorate restore` and `quorate recover`.

Results go to standard output. Prompts go to standard error, as does progress if that is a terminal.
A command that asks for confirmation changes nothing until the user agrees.
"""

import argparse
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from quorate.core.errors import ConfigError, UsageError
from quorate.hosts.cli.client import AdminClient
from quorate.hosts.cli.settings import peer
from quorate.hosts.node.backup.atomic_save import save
from quorate.hosts.node.backup.info import BackupInfo, size_text
from quorate.hosts.node.backup.recover import recover as recover_folder
from quorate.hosts.node.backup.recover import survey
from quorate.hosts.node.backup.restore import RestoredHost, hosts_of
from quorate.hosts.node.backup.restore import restore as restore_folders
from quorate.hosts.operations.formatting.escaping import echo, json_text, word


class ProgressLine:
    """A one-line progress display, shown only if standard error is a terminal."""

    def __init__(self, doing: str) -> None:
        self._doing = doing
        self._shown = ""

    def __call__(self, so_far_bytes: int, all_bytes: int) -> None:
        if not sys.stderr.isatty():
            return
        text = f"{self._doing} {size_text(so_far_bytes)}"
        if all_bytes >= so_far_bytes > 0:
            percent = 100 * so_far_bytes // all_bytes
            text = f"{self._doing} {percent} % of about {size_text(all_bytes)}"
        if text != self._shown:
            self._show(text)

    def _show(self, text: str) -> None:
        sys.stderr.write(f"\r{text:<{len(self._shown)}}")
        sys.stderr.flush()
        self._shown = text

    def end(self) -> None:
        """Clear the progress line."""
        if self._shown:
            self._show("")
            sys.stderr.write("\r")


async def backup(args: argparse.Namespace, client: AdminClient) -> tuple[Any, str]:
    """Save a backup of the whole cluster to a local file."""
    info = await download(client, args.file, history=args.history)
    return info.as_dict(), info.text()


async def download(client: AdminClient, file: str | Path, *, history: bool = False) -> BackupInfo:
    """Save a backup of the cluster in `file`. Raises `Problem` and the errors of `save`."""
    meter = ProgressLine("saved")
    meter(0, 0)  # No data arrives until the cluster has copied its state.
    try:
        query = {"history": "true"} if history else {}
        async with client.download("POST", "/v1/backup", **query) as (headers, data):
            expected_bytes = int(headers.get("Quorate-Backup-Bytes", "0"))
            info = await save(file, data, lambda so_far: meter(so_far, expected_bytes))
    finally:
        meter.end()
    if info.missing:
        echo(info.warning(), error=True)
    return info


def restore(args: argparse.Namespace) -> int:
    """Create data folders from a backup, and print the commands that start their hosts."""
    if args.check == bool(args.data):
        raise ConfigError("pass either --data with a folder for each new host, or --check")
    peers = dict(map(peer, args.peer))
    hosts = () if args.check else hosts_of(args.data, peers)
    meter = ProgressLine("read")
    try:
        info = restore_folders(
            args.file,
            args.data,
            check=args.check,
            peers=peers,
            progress=meter,
            paused=args.paused,
            revision_above=args.revision_above,
        )
    finally:
        meter.end()
    commands = [order_of(host, hosts, info.cluster) for host in hosts]
    if args.json:
        echo(json_text({**info.as_dict(), "start": commands}))
        return 0
    echo(info.text())
    if args.check:
        echo("every part is present and matches its checksum")
    else:
        echo("start each host with its folder (and the secret or certificates of your cluster):")
        echo("\n".join(f"  {command}" for command in commands))
        if args.paused:
            echo("the cluster starts no pending work until you run `quorate resume`")
    return 0


def order_of(host: RestoredHost, hosts: Sequence[RestoredHost], cluster: str) -> str:
    """Return the shell command that starts a restored host."""
    words = ["quorate", "host", "--id", host.id, "--data", str(host.folder)]
    words += ["--listen", host.address]
    for other in hosts:
        if other is not host:
            words += ["--peer", f"{other.id}={other.address}"]
    if cluster != "quorate":
        words += ["--cluster", cluster]
    return " ".join(map(word, words))


def recover(args: argparse.Namespace) -> int:
    """Warn about possible data loss, ask for confirmation, and make the survivor a group of one."""
    plan = survey(args.data, keep_host=args.keep_host)
    if not args.yes:
        _ask(
            f"host {plan.host} will continue alone, without {', '.join(plan.lost)}, which "
            f"must never be restarted with their current data folders.\n{plan.text()}."
        )
    done = recover_folder(args.data, keep_host=args.keep_host, revision_above=args.revision_above)
    if args.json:
        echo(json_text(done.as_dict()))
        return 0
    echo(f"host {done.host} is a group of one; {done.text()}")
    echo(f"start it as usual. Until then, you can undo this with its previous log, {done.way_back}")
    echo(
        "other hosts join with empty folders: start them with --join, then run `quorate member add`"
    )
    return 0


def _ask(text: str) -> None:
    echo(text, error=True)
    if not sys.stdin.isatty():
        raise UsageError("nothing was changed: pass --yes to confirm")
    echo("Continue? [y/N] ", error=True, end="")
    if sys.stdin.readline().strip().lower() not in ("y", "yes"):
        raise UsageError("nothing was changed")
