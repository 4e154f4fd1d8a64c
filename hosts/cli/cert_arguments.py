"""Argument definitions for `quorate certs`."""

from typing import Any

from quorate.hosts.settings.path_arguments import path_string


def add(commands: Any, add_command: Any) -> None:
    """Add the command. `add_command` adds one with the common options."""
    about = "create and renew a certificate authority and host certificates"
    certs = commands.add_parser("certs", help=about, description=about)
    verbs = certs.add_subparsers(dest="verb", metavar="VERB", required=True)

    def verb(name: str, about: str, days: int | None) -> Any:
        made = add_command(verbs, name, about)
        made.add_argument(
            "--dir",
            default="certs",
            type=path_string,
            metavar="FOLDER",
            help="the folder of the files (default: certs)",
        )
        valid = f"days of validity (default: {days or 'as long as before'})"
        made.add_argument("--days", type=float, default=days, help=valid)
        return made

    verb("init", "create the cluster's certificate authority: ca.pem and ca.key", 3650)
    host = verb("host", "create ID.pem and ID.key for each host", 365)
    host.add_argument("ids", nargs="+", metavar="ID")
    host.add_argument(
        "--name",
        action="append",
        default=[],
        help=(
            "a DNS name or IP address at which clients reach the admin API (repeatable); "
            "{id} is replaced by the host ID"
        ),
    )
    renew = verb("renew", "renew certificates, keeping their keys and names", None)
    renew.add_argument(
        "ids",
        nargs="*",
        metavar="ID",
        help="host IDs, or ca for the authority (default: all hosts)",
    )
    renew.add_argument(
        "--within",
        type=float,
        metavar="DAYS",
        help="only certificates that expire within this many days",
    )
