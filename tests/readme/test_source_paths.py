"""The source files and packages that the manual names exist."""

import re

from tests.tidy.rules import FLOORS
from tests.tidy.source import ROOT, text_sources


def test_the_files_on_the_paths_of_operations_exist():
    page = (ROOT / "docs/internals/architecture.md").read_text()
    rows = re.findall(r"^\| [^|]+ \| `(\S+/)` \| (.+) \|$", page, re.MULTILINE)
    paths = [folder + name for folder, names in rows for name in re.findall("`(.+?)`", names)]
    assert len(paths) > 50
    assert [path for path in paths if not (ROOT / path).is_file()] == []


def test_every_path_that_a_page_or_a_comment_names_exists():
    texts = {source.path: source.text for source in text_sources()}
    texts |= {str(page): page.read_text("utf-8") for page in ROOT.glob("docs/**/*.md")}
    named = {
        (path, name)
        for path, text in texts.items()
        for name in re.findall(r"`((?:core|consistency|hosts|chaos|bench|tests)/[\w/.]+)`", text)
        if "NAME" not in name and not name.endswith(".log")  # a file that the reader creates
    }
    assert len(named) > 100
    missing = [
        f"{path}: {name}"
        for path, name in named
        if not ((ROOT / name).exists() or (ROOT / path).parent.joinpath(name).exists())
    ]
    assert not missing, "\n".join(missing)


def test_the_architecture_page_has_the_floors_that_are_checked():
    page = (ROOT / "docs/internals/architecture.md").read_text()
    for layer in ("hosts", "core"):
        rows = page.partition(f"| Packages of `{layer}/`")[2].partition("\n\n")[0].splitlines()[2:]
        floors = [" ".join(re.findall("`(.+?)`", row.split("|")[1])) for row in reversed(rows)]
        assert tuple(floors) == FLOORS[layer]
