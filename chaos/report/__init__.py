"""The report of a chaos test: one self-contained HTML page, and a PNG image of it.

Charts are plain SVG, drawn separately for wide and narrow screens so that they stay readable on a
phone. Red marks violations and cut links, violet unknown outcomes, and amber refusals. Every colour
has a matching shape or pattern. All drawings are bounded, so a page stays under 3 MB.
"""

from quorate.chaos.report.page import write_report
from quorate.chaos.report.png import write_png

__all__ = ["write_png", "write_report"]
