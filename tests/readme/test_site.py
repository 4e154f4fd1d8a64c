"""The site works in a real browser when it is opened from files, without a network."""

import asyncio
import shutil
import subprocess
import sys

import pytest
from playwright.async_api import expect

from tests.browser import chromium, window
from tests.readme.pages import PAGES, blocks
from tests.tidy.source import ROOT

pytestmark = pytest.mark.processes

OPEN_SHADOW_ROOTS = """
const attach = Element.prototype.attachShadow;
Element.prototype.attachShadow = function () { return attach.call(this, {mode: "open"}); };
"""
"""The theme draws diagrams in closed shadow roots, which a test could not inspect."""
BROKEN_IDENTIFIERS = """() => [...document.querySelectorAll("table code")].filter(code => {
    const range = document.createRange();
    range.selectNodeContents(code);
    const lines = new Set([...range.getClientRects()].map(box => box.top));
    return /^[\\w.-]+$/.test(code.textContent) && lines.size > 1;
}).map(code => code.textContent)"""


@pytest.fixture
def site(tmp_path):
    if not shutil.which("npm"):
        pytest.skip("the site's scripts are downloaded with npm")
    subprocess.run([sys.executable, "-m", "mkdocs", "build", "-d", tmp_path], cwd=ROOT, check=True)
    return tmp_path


@pytest.mark.runner(run=asyncio.run)
async def test_search_diagrams_and_tables_work(site):
    async with window(chromium()) as context:
        await context.set_offline(True)
        await context.add_init_script(OPEN_SHADOW_ROOTS)
        tab = await context.new_page()
        await tab.set_viewport_size({"width": 1280, "height": 800})
        await tab.goto((site / "index.html").as_uri())
        search = tab.get_by_role("textbox", name="Search")
        await search.click()
        await expect(tab.locator(".md-search-result__meta")).to_contain_text("Type to start")
        await search.press_sequentially("fencing")
        result = tab.locator(".md-search-result a[href*='guide/locks']").first
        await expect(result).to_be_attached()

        for page in PAGES[1:]:
            diagrams = len(blocks(page, "mermaid"))
            if diagrams or page.stem in ("hosts", "metrics", "http-api", "command-line"):
                path = site / page.relative_to(ROOT / "docs").with_suffix(".html")
                await tab.goto(path.as_uri())
                await expect(tab.locator(".mermaid > svg")).to_have_count(diagrams)
                assert await tab.evaluate(BROKEN_IDENTIFIERS) == [], page
