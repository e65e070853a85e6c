"""Draws a page's table as an SVG chart: chart.py PAGE.md CHART.svg

The table is the first with a column "Advantage", a factor that is above 1 where pillion is better. The first column labels
the bars. Rows without a factor are skipped.
"""

import math
import sys
from html import escape
from itertools import dropwhile, takewhile
from pathlib import Path

COLUMN = "Advantage"
ROW_HEIGHT, BARS_WIDTH, MARGIN, CHARACTER_WIDTH = 24, 300, 50, 7
# The chart has its own background, because a page's theme may differ from the browser's.
STYLE = (
    "text{font:13px sans-serif;fill:#1f2328}.page{fill:#fff}.ahead{fill:#2f81f7}.behind{fill:#db6d28}"
    "@media(prefers-color-scheme:dark){text{fill:#e6edf3}.page{fill:#0d1117}}"
)


def read_factors(page: str) -> list[tuple[str, float]]:
    lines = ([cell.strip(" *") for cell in line.replace("`", "").split("|")[1:-1]] for line in page.splitlines())
    table = list(takewhile(bool, dropwhile(lambda cells: COLUMN not in cells, lines)))
    if not table:
        sys.exit(f'the page has no table with a column "{COLUMN}"')
    column = table[0].index(COLUMN)
    return [(row[0], float(row[column].rstrip("×").replace(",", ""))) for row in table[2:] if row[column]]


def draw(factors: list[tuple[str, float]]) -> str:
    logarithms = [0.0, *(math.log(factor) for _, factor in factors)]
    scale = BARS_WIDTH / (max(logarithms) - min(logarithms) or 1)
    left = CHARACTER_WIDTH * max(len(label) for label, _ in factors) + 16
    axis = round(left - min(logarithms) * scale)
    size = f'width="{left + BARS_WIDTH + MARGIN}" height="{ROW_HEIGHT * (len(factors) + 1) + 12}"'
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" {size}>',
        f'<style>{STYLE}</style><rect class="page" {size}/>',
        '<text x="8" y="18">Pillion is better to the right of the line (logarithmic scale)</text>',
    ]
    for index, (label, factor) in enumerate(factors, start=1):
        y, length = index * ROW_HEIGHT + 10, round(math.log(factor) * scale)
        parts.append(
            f'<text x="8" y="{y + 13}">{escape(label)}</text>'
            f'<path class="{"ahead" if factor >= 1 else "behind"}" d="M{axis} {y}h{length}v16H{axis}z"/>'
            f'<text x="{axis + max(length, 0) + 6}" y="{y + 13}">{factor:g}×</text>'
        )
    parts.append(f'<path stroke="#888" d="M{axis} {ROW_HEIGHT + 6}v{ROW_HEIGHT * len(factors)}"/></svg>\n')
    return "\n".join(parts)


if __name__ == "__main__":
    source, target = map(Path, sys.argv[1:])
    target.write_text(draw(read_factors(source.read_text(encoding="utf-8"))), encoding="utf-8")
