"""Draws the published plots as SVG. The output depends only on the arguments."""

import math

WIDTH = 900
INK, MUTED, GRID = "#222", "#666", "#e3e6ea"
# From the palette of Okabe and Ito (2008), which readers with color blindness can distinguish.
COLORS = {
    "Aspen, Rust": "#0072b2",
    "Aspen, TypeScript": "#009e73",
    "Aspen, Python": "#e69f00",
    "Aspen, Rust, 8 shards": "#cc79a7",
    "PostgreSQL": INK,
}
# The size of a panel's plot area, and the distance between panels.
PANEL_WIDTH, PANEL_HEIGHT, PANEL_PITCH = 235, 240, 290
PANEL_LEFT, PANEL_TOP = 66, 104


def latency_against_throughput(title, panels):
    """Draws up to three panels side by side.

    `panels` maps a title to its curves, and a curve's label to its points. A point is a tuple of
    connections, operations per second, and p99 latency in milliseconds.
    """
    shapes = [heading(title), *legend()]
    middle = PANEL_TOP + PANEL_HEIGHT // 2
    rotation = f'transform="rotate(-90 18 {middle})"'
    shapes.append(text(18, middle, "p99 latency, ms", "middle", rotation))
    for number, (name, curves) in enumerate(panels.items()):
        shapes += panel(PANEL_LEFT + number * PANEL_PITCH, name, curves)
    note = "Lower and further right is better. Each point is labeled with its connections."
    shapes.append(text(WIDTH // 2, 412, note, "middle", f'fill="{MUTED}"'))
    return svg(426, shapes)


def legend():
    left = 16
    for label, color in COLORS.items():
        yield f'<path d="M{left} 52h26" {stroke(label, color)}/>'
        yield text(left + 32, 56, label)
        left += 60 + 7 * len(label)


def stroke(label, color):
    dashes = "" if label.startswith("Aspen") else ' stroke-dasharray="5 3"'
    return f'fill="none" stroke="{color}" stroke-width="2"{dashes}'


def panel(left, name, curves):
    """Yields a linear axis of throughput, a logarithmic axis of latency, and the curves."""
    points = [point for curve in curves.values() for point in curve]
    step = round_step(max(rate for _, rate, _ in points) / 4)
    right_rate = step * math.ceil(max(rate for _, rate, _ in points) / step)
    lowest = math.floor(math.log10(min(p99 for *_, p99 in points)))
    highest = math.floor(math.log10(max(p99 for *_, p99 in points))) + 1
    bottom = PANEL_TOP + PANEL_HEIGHT

    def x(rate):
        return round(left + PANEL_WIDTH * rate / right_rate, 1)

    def y(millis):
        return round(bottom - PANEL_HEIGHT * (math.log10(millis) - lowest) / (highest - lowest), 1)

    yield text(left, PANEL_TOP - 14, name, "start", 'font-weight="bold"')
    for exponent in range(lowest, highest + 1):
        millis = 10.0**exponent
        yield f'<path d="M{left} {y(millis)}h{PANEL_WIDTH}" stroke="{GRID}"/>'
        yield text(left - 6, round(y(millis) + 4), f"{millis:,g}", "end")
    for rate in range(0, right_rate + 1, step):
        yield f'<path d="M{x(rate)} {PANEL_TOP}v{PANEL_HEIGHT}" stroke="{GRID}"/>'
        yield text(x(rate), bottom + 18, f"{rate:,}", "middle")
    yield text(left + PANEL_WIDTH // 2, bottom + 38, "transactions per second", "middle")

    for label, curve in curves.items():
        color = COLORS[label]
        line = " ".join(f"{x(rate)},{y(p99)}" for _, rate, p99 in curve)
        yield f'<polyline points="{line}" {stroke(label, color)}/>'
    # The markers go over all the lines.
    for label, curve in curves.items():
        for connections, rate, p99 in curve:
            yield f'<circle cx="{x(rate)}" cy="{y(p99)}" r="7" fill="{COLORS[label]}"/>'
            small = 'font-size="9" fill="#fff"'
            yield text(x(rate), round(y(p99) + 3, 1), connections, "middle", small)


def round_step(least):
    """Returns the smallest of 1, 2, 5, 10, 20, ... that is at least `least`."""
    scale = 1
    while True:
        for digit in (1, 2, 5):
            if digit * scale >= least:
                return digit * scale
        scale *= 10


def growth(title, timeline, steps):
    """Draws the throughput of each second, and the mean of each measured period."""
    rates = [rate for rate, _ in timeline]

    def x(second):
        return round(60 + 820 * second / len(rates), 1)

    def y(rate):
        return round(320 - 260 * rate / max(rates), 1)

    shapes = [heading(title), text(470, 360, "seconds", "middle")]
    for rate in range(0, max(rates) + 1, round_step(max(rates) / 6)):
        shapes.append(f'<path d="M60 {y(rate)}H880" stroke="{GRID}"/>')
        shapes.append(text(52, round(y(rate) + 4), f"{rate:,}", "end"))
    for second in range(0, len(rates), 30):
        shapes.append(text(x(second), 340, second, "middle"))
    line = " ".join(f"{x(second)},{y(rate)}" for second, rate in enumerate(rates))
    shapes.append(f'<polyline points="{line}" {stroke("Aspen", COLORS["Aspen, Rust"])}/>')
    for step in steps:
        left, right = x(step["start"]), x(step["start"] + step["seconds"])
        label = "1 node" if step["nodes"] == 1 else f"{step['nodes']} nodes"
        mean = f"M{left} {y(step['rate'])}H{right}"
        shapes.append(f'<path d="{mean}" stroke="{INK}" stroke-width="2"/>')
        shapes.append(text(left, 312, label, "start", 'font-weight="bold"'))
    return svg(370, shapes)


def heading(title):
    return text(16, 28, title, "start", 'font-size="17" font-weight="bold"')


def text(x, y, content, anchor="start", attributes=""):
    attributes = f'text-anchor="{anchor}" {attributes}'.strip()
    return f'<text x="{x}" y="{y}" {attributes}>{content}</text>'


def svg(height, shapes):
    size = f'width="{WIDTH}" height="{height}"'
    opening = (
        f'<svg xmlns="http://www.w3.org/2000/svg" {size} viewBox="0 0 {WIDTH} {height}" '
        f'font-family="sans-serif" font-size="13" fill="{INK}">')
    return "\n".join([opening, f'<rect {size} fill="#fff"/>', *shapes, "</svg>\n"])
