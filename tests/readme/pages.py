"""Lists the pages of the manual and extracts their fenced code blocks."""

import re
from pathlib import Path
from typing import NamedTuple

from tests.tidy.source import ROOT

PAGES = (ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md")))
WALKTHROUGHS = [ROOT / f"docs/guide/{name}.md" for name in ("tutorial", "web-frameworks", "logs")]
"""Pages whose files and commands run together as real processes, in `test_walkthroughs.py`."""


def page_id(page: Path) -> str:
    """Return a test ID such as `guide-runs`."""
    return f"{page.parent.name}-{page.stem}" if page.parents[1].name == "docs" else page.stem


class Block(NamedTuple):
    """A fenced code block."""

    language: str
    line: int
    """The number of the block's first line in the page."""
    text: str

    @property
    def is_program(self) -> bool:
        """Whether the block starts an event loop."""
        return "asyncio.run(" in self.text

    @property
    def is_test(self) -> bool:
        """Whether the block is a pytest module."""
        return re.search(r"^(async )?def test_", self.text, re.MULTILINE) is not None

    @property
    def file_name(self) -> str | None:
        """The file to save the block as, if its first line is a comment like `# app.py`."""
        found = re.match(r"# (\w+\.py)\n", self.text)
        return found[1] if found else None


def blocks(page: Path, language: str) -> list[Block]:
    """Return the page's blocks in this language, in order."""
    text = page.read_text(encoding="utf-8")
    found = re.finditer(rf"^```{language}\n(.*?)^```", text, flags=re.MULTILINE | re.DOTALL)
    return [Block(language, text.count("\n", 0, one.start()) + 2, one[1]) for one in found]


def commands(page: Path) -> list[str]:
    """Return the page's shell commands, with continuation lines joined.

    A walkthrough has none, because its commands only work as one script.
    """
    if page in WALKTHROUGHS:
        return []
    lines = "".join(one.text for one in blocks(page, "sh")).replace("\\\n", " ").splitlines()
    return [line for line in lines if line.strip() and not line.startswith("#")]
