"""MkDocs hooks that complete the site without using the network.

They generate the API reference, copy in the repository files that pages link to, and render
Mermaid diagrams if `make mermaid` has downloaded the library.
"""

from __future__ import annotations

import inspect
import logging
import os
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files

from tests.readme import api
from tests.readme.test_docstrings import CONSTRUCTED, MAIN
from tests.tidy.source import ROOT

DOCS = ROOT / "docs"
MERMAID = ROOT / ".bin" / "mermaid.min.js"
IMAGES = (".png", ".svg")
CODE_OR_LINK = re.compile(r"(?ms)^```.*?^```|`[^`\n]+`|\]\((?P<file>[^)\s#:]+)(?P<end>[#)])")
REFERENCE = {
    "errors": ("Errors", ()),
    "sync": ("quorate.sync", ("hosts.sync",)),
    "ai": ("quorate.ai", ("hosts.ai",)),
    "runs": ("Runs", ("hosts.agents.runs", "hosts.model.durable")),
    "queues": ("Queues and topics", ("hosts.queues", "hosts.topics")),
    "agents": ("Agents", ("hosts.agents", "hosts.model")),
    "stores": ("Stores, caches and event logs", ("consistency",)),
    "kv": ("Keys, locks and coordination", ("core.group", "core.pages")),
    "hosts": ("Hosts and clients", ("",)),
}
"""The pages of the API reference, with their module prefixes. The first match wins."""
log = logging.getLogger("mkdocs.hooks")


def reference_page(thing: Any) -> str:
    """Return the name of the page that documents a class or function."""
    if inspect.isclass(thing) and issubclass(thing, BaseException):
        return "errors"
    module = thing.__module__.removeprefix("quorate.")
    return next(name for name, (_, prefixes) in REFERENCE.items() if module.startswith(prefixes))


def directive(thing: Any) -> str:
    """Return the mkdocstrings directive for a class or function."""
    name = api.exported().get(thing, thing.__name__)
    options: dict[str, object] = {"heading": name, "toc_label": name}
    if inspect.isclass(thing):
        # A member that a public base class defines is documented there.
        shown = [
            member.name
            for member in api.members(thing)
            if member.owner is thing or member.owner not in api.public()
        ]
        constructed = thing.__name__ in CONSTRUCTED and thing in api.exported()
        options |= {"members": shown, "inherited_members": shown}
        options |= {"merge_init_into_class": constructed}
    lines = [f"      {option}: {value}" for option, value in options.items()]
    return "\n".join([f"::: {thing.__module__}.{thing.__name__}", "    options:", *lines])


def position(thing: Any) -> tuple[bool, bool, str]:
    """Sort the main classes first, then the other exported names, then the rest."""
    return thing.__name__ not in MAIN, thing not in api.exported(), thing.__name__


def reference() -> Iterator[tuple[str, str]]:
    """Yield the path and the Markdown of each page of the API reference."""
    for name, (title, _) in REFERENCE.items():
        things = [thing for thing in api.public() if reference_page(thing) == name]
        things.sort(key=position)
        note = "Names without the prefix `quorate` are types that calls return or accept."
        yield f"api/{name}.md", "\n\n".join([f"# API: {title}", note, *map(directive, things)])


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


def on_config(config: MkDocsConfig) -> None:
    """Enable diagrams only with a local Mermaid, because the theme would load it from a CDN."""
    if MERMAID.exists():
        config.extra_javascript.append(MERMAID.name)
    else:
        config.mdx_configs.pop("pymdownx.superfences", None)
        log.info("Diagrams are shown as source. Run `make mermaid` once to render them.")


def on_files(files: Files, config: MkDocsConfig) -> None:
    """Add the generated pages and the linked files."""
    linked = sorted(DOCS.rglob("*.md"))
    for path in linked:  # grows during the loop
        if path.is_relative_to(DOCS):
            files.src_uris[site_path(path)].content_string = relink(path, linked)
        else:
            content = path.read_bytes() if path.suffix in IMAGES else relink(path, linked)
            files.append(File.generated(config, site_path(path), content=content))
    for uri, markdown in reference():
        files.append(File.generated(config, uri, content=markdown))
    if MERMAID.exists():
        files.append(File.generated(config, MERMAID.name, abs_src_path=str(MERMAID)))
