"""Draws the main figures of services as a bar chart.

The chart is drawn from the page's tables, so it agrees with them also after a single part was measured again.
"""

from collections.abc import Mapping
from html import escape

from figures_page import PAGE, is_for_the_page, rows_on_page, with_table

#: The tables that the chart shows, each with the number of its first rows that it shows.
_SHOWN_ROWS = {
    "services-lost": 1,
    "services-update": 1,
    "services-single": 2,
    "services-rotate": 2,
    "services-idle": 2,
}
_FILE = "figures/services.svg"
_WIDTH_PX, _LEFT_PX, _LONGEST_BAR_PX, _LINE_PX = 600, 120, 380, 20
_OUR_COLOUR, _PEER_COLOUR = "#1f77b4", "#b0b7bf"


def redraw_chart() -> None:
    """Draws the chart again and shows it on the page, if the run is meant for the page."""
    page = PAGE.read_text()
    if is_for_the_page() and (groups := charted_cells(page)):
        (PAGE.parent / _FILE).write_text(bar_chart(groups))
        image = f"![A bar chart of the main figures in the tables below. Shorter bars are better.]({_FILE})"
        PAGE.write_text(with_table(page, "services-chart", image))


def charted_cells(page: str) -> dict[str, dict[str, str]]:
    """Returns the medians that the chart shows, such as ``4.0 s``, by the title of their row and by system."""
    groups = {}
    for name, count in _SHOWN_ROWS.items():
        rows = rows_on_page(page, name)
        for title, *cells in rows[1 : 1 + count]:
            columns = zip(rows[0][1:], cells, strict=True)
            groups[title] = {
                system: cell.partition(" (")[0]
                for system, cell in columns
                if cell and not system.startswith("Ratio")
            }
    return groups


def bar_chart(groups: Mapping[str, Mapping[str, str]]) -> str:
    """Returns an SVG image with a bar for each cell. Each group has its own scale, which begins at zero."""
    parts, y = [], 0
    for title, cells in groups.items():
        y += _LINE_PX + 10
        parts.append(f'<text x="12" y="{y}" font-weight="bold">{escape(title)}</text>')
        values = {system: float(cell.split()[0].replace(",", "")) for system, cell in cells.items()}
        for position, (system, value) in enumerate(values.items()):
            y += _LINE_PX
            width = round(_LONGEST_BAR_PX * value / max(values.values()))
            colour = _PEER_COLOUR if position else _OUR_COLOUR
            parts += [
                f'<text x="{_LEFT_PX - 8}" y="{y}" text-anchor="end">{system}</text>',
                f'<rect x="{_LEFT_PX}" y="{y - 12}" width="{width}" height="15" fill="{colour}"/>',
                f'<text x="{_LEFT_PX + width + 6}" y="{y}">{cells[system]}</text>',
            ]
    start = (
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {_WIDTH_PX} {y + _LINE_PX}" width="{_WIDTH_PX}" '
        'font-family="sans-serif" font-size="13">'
    )
    return "\n".join([start, '<rect width="100%" height="100%" fill="white"/>', *parts, "</svg>", ""])
