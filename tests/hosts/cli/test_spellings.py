"""Commands may be spelt as their methods are."""

from quorate.hosts.cli.parser import parse


def test_both_spellings_say_the_same():
    same = {
        "kv delete k": "kv del k",
        "store delete s k": "store del s k",
        "lock list p": "locks p",
    }
    for one, other in same.items():
        assert parse(one.split()) == parse(other.split())
