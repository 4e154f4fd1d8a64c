"""`quorate --help` lists every command under a task."""

import re

from quorate.hosts.cli.parser import GROUPS, build
from tests.readme.words import commands


def test_the_help_lists_each_command_in_one_group():
    parser = build()
    names = {command.words.split()[0] for command in commands(parser)}
    listed = re.findall(r"^  ([a-z]\S*)", parser.format_help(), re.MULTILINE)
    missing = names - set(listed)
    assert not missing, f"add {missing} to GROUPS in hosts/cli/parser.py"
    assert sorted(listed) == sorted(names), "a command is listed twice"


def test_the_help_shows_the_groups_and_the_other_tools():
    text = build().format_help()
    for expected in (*(f"\n{title}:\n" for title in GROUPS), "quorate bench", "quorate chaos"):
        assert expected in text
