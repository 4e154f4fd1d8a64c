"""MkDocs hooks that add the API reference, the scripts, and the linked repository files."""

import os
import re
from pathlib import Path

from api_pages import reference
from mkdocs.config.defaults import MkDocsConfig
from mkdocs.plugins import event_priority
from mkdocs.structure.files import File, Files
from site_scripts import MERMAID, WORKER_SHIM, download

from tests.tidy.source import ROOT

DOCS = ROOT / "docs"
UNINDEXED = "---\nsearch:\n  exclude: true\n---\n"
IMAGES = (".png", ".svg")
CODE_OR_LINK = re.compile(r"(?ms)^```.*?^```|`[^`\n]+`|\]\((?P<file>[^)\s#:]+)(?P<end>[#)])")


def site_path(path: Path) -> str:
    """Return where a file or directory of the repository appears in the site."""
    if path.is_relative_to(DOCS):
        return path.relative_to(DOCS).as_posix()
    suffix = "" if path.suffix in (".md", *IMAGES) else ".md"
    return f"repository/{path.relative_to(ROOT).as_posix()}{suffix}"


def markdown_of(path: Path) -> str:
    """Return a Markdown file as it is, a directory as a list, and any other file as code."""
    title = f"# {path.relative_to(ROOT).as_posix()}\n\n"
    if path.is_dir():
        names = sorted(one.name for one in path.iterdir() if not one.name.startswith(("_", ".")))
        return title + "".join(f"- [`{name}`]({path.name}/{name})\n" for name in names)
    text = path.read_text(encoding="utf-8")
    return text if path.suffix == ".md" else f"{title}````{path.suffix[1:]}\n{text}\n````\n"


def relink(path: Path, linked: list[Path]) -> str:
    """Return a page whose links point into the site, and add their targets to `linked`."""

    def replace(match: re.Match[str]) -> str:
        target = (path.parent / (match["file"] or "")).resolve()
        if not match["file"] or not target.exists():  # MkDocs reports a missing target
            return match[0]
        if target not in linked and not target.is_relative_to(DOCS):
            linked.append(target)
        here = os.path.dirname(site_path(path)) or "."
        return f"]({os.path.relpath(site_path(target), here)}{match['end']}"

    return CODE_OR_LINK.sub(replace, markdown_of(path))


@event_priority(50)  # before the offline plugin adds the shim from a CDN
def on_config(config: MkDocsConfig) -> None:
    """Use local copies of the scripts. Without them, the theme loads them from a CDN."""
    if download(MERMAID):
        config.extra_javascript.append(MERMAID.path.name)
    if download(WORKER_SHIM):
        config.extra["polyfills"] = [WORKER_SHIM.path.name]


def on_files(files: Files, config: MkDocsConfig) -> None:
    """Add the generated pages and the linked files."""
    linked = sorted(DOCS.rglob("*.md"))
    for path in linked:  # grows during the loop
        if path.is_relative_to(DOCS):
            files.src_uris[site_path(path)].content_string = relink(path, linked)
        else:
            content = (
                path.read_bytes() if path.suffix in IMAGES else UNINDEXED + relink(path, linked)
            )
            files.append(File.generated(config, site_path(path), content=content))
    for uri, markdown in reference():
        files.append(File.generated(config, uri, content=markdown))
    for path in (MERMAID.path, WORKER_SHIM.path):
        if path.exists():
            files.append(File.generated(config, path.name, abs_src_path=str(path)))
