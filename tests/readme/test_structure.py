"""Each kind of page has only what belongs there."""

import re

import pytest

from tests.readme.pages import PAGES, page_id

GUIDES = [page for page in PAGES if page.parent.name == "guide"]
EARLIER_RELEASE = re.compile(
    r"78b4aa7|c28c9a2|faa06acc|f6475690|650d17a1"
    r"|\b(?:earlier|older|previous|former)\s+releases?\b",
    re.IGNORECASE,
)


@pytest.mark.parametrize("page", [p for p in GUIDES if p.stem != "comparison"], ids=page_id)
def test_a_guide_begins_with_an_example_and_says_what_can_go_wrong(page):
    text = page.read_text()
    assert len(text.partition("```")[0].split()) < 300
    assert "\n## What can go wrong\n" in text
    assert "](../reference/" in text
    assert not re.findall(r"`[\w/]*/test_\w+", text), "test names belong in docs/internals"


def test_only_the_upgrade_guide_and_the_formats_mention_earlier_releases():
    mentions = {page_id(page) for page in PAGES if EARLIER_RELEASE.search(page.read_text())}
    assert mentions == {"guide-upgrades", "internals-formats"}
