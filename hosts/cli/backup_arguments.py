"""Argument definitions for `quorate restore` and `quorate recover`."""

from typing import Any

from quorate.hosts.settings.path_arguments import path_string


def add(commands: Any, add_command: Any) -> None:
    """Add the commands. `add_command` adds one with the common options."""
    about = "create the data folders of a new cluster from a backup, or verify the backup"
    restore = add_command(commands, "restore", about)
    restore.add_argument("file", type=path_string, metavar="FILE")
    restore.add_argument(
        "--data",
        nargs="+",
        action="extend",
        default=[],
        type=path_string,
        metavar="FOLDER",
        help="one data folder for each new host; the folder's name becomes the host ID",
    )
    restore.add_argument(
        "--peer",
        action="append",
        default=[],
        metavar="ID=HOST:PORT",
        help="the address of a new host (default: 127.0.0.1:7401 and the following ports)",
    )
    restore.add_argument(
        "--check", action="store_true", help="verify the whole file without writing anything"
    )
    restore.add_argument(
        "--paused", action="store_true", help="start no pending work until `quorate resume`"
    )

    about = "make a stopped host a cluster of one after the majority is permanently lost"
    recover = add_command(commands, "recover", about)
    recover.add_argument(
        "--data",
        required=True,
        type=path_string,
        metavar="FOLDER",
        help="the surviving host's data folder",
    )
    recover.add_argument(
        "--keep-host",
        metavar="ID",
        help="the host to keep, if FOLDER contains the folders of several",
    )
    recover.add_argument("--yes", action="store_true", help="do not ask for confirmation")

    for parser in (restore, recover):
        parser.add_argument(
            "--revision-above",
            type=int,
            default=0,
            metavar="N",
            help="make new revisions and fencing tokens greater than N, even if a clock is wrong",
        )
