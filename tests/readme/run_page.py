"""Runs the Python blocks of one page: `python -m tests.readme.run_page
docs/reference/key-value-store.md`.

Each block runs as a script of its own, in a fresh `__main__` module, as if a reader had saved it
to a file. All blocks share this process, which saves an interpreter start for each.

Invariants:
- A block defines or imports every name that it uses, including names in functions it never calls.
- A line that ends with `# prints ...` is executed and prints exactly that.
"""

import builtins
import symtable
import sys
from collections.abc import Iterator
from pathlib import Path
from types import ModuleType
from typing import Any

from tests.readme.pages import Block, blocks

PRINTS = "  # prints "


def global_reads(table: symtable.SymbolTable) -> Iterator[str]:
    """Yield the global names that a scope and its nested scopes read."""
    yield from (s.get_name() for s in table.get_symbols() if s.is_global() and s.is_referenced())
    for child in table.get_children():
        yield from global_reads(child)


def run_block(page: Path, block: Block) -> None:
    """Run the block as the main module. Tracebacks show the line numbers of the page."""
    expected = {
        number: line.partition(PRINTS)[2]
        for number, line in enumerate(block.text.splitlines(), block.line)
        if PRINTS in line
    }
    unreached = set(expected)

    def checked_print(*values: object, **more: Any) -> None:
        number, shown = sys._getframe(1).f_lineno, " ".join(map(str, values))
        unreached.discard(number)
        if expected.get(number, shown) != shown:
            raise AssertionError(f"{page.name}:{number} prints {shown!r}, not {expected[number]!r}")
        builtins.print(*values, **more)

    source = "\n" * (block.line - 1) + block.text
    module = sys.modules["__main__"] = ModuleType("__main__")
    module.__dict__["print"] = checked_print
    code = compile(source, str(page), "exec", dont_inherit=True)
    exec(code, module.__dict__)  # tidy-ok: the page is ours

    used = set(global_reads(symtable.symtable(source, str(page), "exec")))
    undefined = sorted(n for n in used - {*vars(module), *vars(builtins)} if n[:2] != "__")
    assert not undefined, f"{page.name}:{block.line} uses undefined names: {undefined}"
    assert not unreached, f"{page.name}: `# prints` lines that never ran: {sorted(unreached)}"


def main(page: Path) -> None:
    """Run every block of the page, except pytest modules."""
    for block in blocks(page, "python"):
        if not block.is_test:
            run_block(page, block)


if __name__ == "__main__":
    main(Path(sys.argv[1]).resolve())
