"""The source files that the architecture page lists exist."""

import re
from pathlib import Path

ROOT = Path(__file__).parents[2]


def test_the_files_on_the_paths_of_operations_exist():
    page = (ROOT / "docs/internals/architecture.md").read_text()
    rows = re.findall(r"^\| [^|]+ \| `(\S+/)` \| (.+) \|$", page, re.MULTILINE)
    paths = [folder + name for folder, names in rows for name in re.findall("`(.+?)`", names)]
    assert len(paths) > 50
    assert [path for path in paths if not (ROOT / path).is_file()] == []
