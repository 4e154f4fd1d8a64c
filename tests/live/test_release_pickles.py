"""What a program pickled under an earlier release loads with the same contents."""

import pickle  # tidy-ok: programs pickle quorate's results

import pytest

from tests.live import release_pickles
from tests.live.releases import run_python, source_tree

pytestmark = pytest.mark.processes


def known_to(description, earlier):
    """Return a description without the attributes that were added since the earlier one."""
    if not (isinstance(description, dict) and isinstance(earlier, dict)):
        return description
    keys = earlier if "class" in earlier else description
    return {key: known_to(description.get(key), earlier.get(key)) for key in keys}


@pytest.mark.parametrize("commit", ["faa06acc", "f6475690", "650d17a1"])
def test_the_pickles_of_a_release_load(commit, tmp_path):
    made = run_python(source_tree(commit), "-P", release_pickles.__file__, tmp_path / "pickles")
    assert made.returncode == 0, made.stderr
    pickles = pickle.loads((tmp_path / "pickles").read_bytes())
    assert len(pickles) > 200
    for label, (data, earlier) in pickles.items():
        assert known_to(release_pickles.describe(pickle.loads(data)), earlier) == earlier, label
