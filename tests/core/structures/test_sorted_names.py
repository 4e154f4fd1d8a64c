"""Sorted names, compared with a plain sorted list."""

import random

import pytest

from quorate.core.structures import sorted_names
from quorate.core.structures.sorted_names import SortedNames


def test_sorted_names_behave_like_a_sorted_list(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sorted_names, "CHUNK_NAMES_MAX", 4)
    rng = random.Random(3)
    letters = "abé\U0001f600/"
    for _ in range(60):
        plain = {"".join(rng.choices(letters, k=rng.randrange(1, 4))) for _ in range(9)}
        names = SortedNames(plain)
        for _ in range(60):
            name = "".join(rng.choices(letters, k=rng.randrange(1, 4)))
            if rng.random() < 0.5:
                plain.add(name)
                names.add(name)
            else:
                plain.discard(name)
                names.discard(name)
            after, text = (rng.choice(("", *letters)) for _ in range(2))
            ordered = sorted(plain)
            assert len(names) == len(plain)
            assert names.count(text) == sum(one.startswith(text) for one in plain)
            assert list(names.above(after, text)) == [
                one for one in ordered if one > after and one.startswith(text)
            ]
            assert list(names.containing(text, after)) == [
                one for one in ordered if one > after and text in one
            ]
