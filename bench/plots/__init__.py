"""`quorate bench report`: turns results into Markdown tables, plots and an HTML page."""

from importlib.util import find_spec

HOW_TO_INSTALL = 'pictures need matplotlib: in a checkout of quorate, run pip install ".[plots]"'


def available() -> bool:
    """Return whether matplotlib, which most modules of this package import, is installed."""
    return find_spec("matplotlib") is not None
