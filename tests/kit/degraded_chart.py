"""Draws the results of `degraded`'s plain `bulk` rows: the application's p99 against the offered load."""
import math
from collections.abc import Mapping

WIDTH, HEIGHT, LEFT, RIGHT, TOP, BOTTOM = 640, 340, 64, 560, 48, 290
LOAD_MAX_PERCENT, LATENCY_MS = 150, (10, 100, 1_000, 10_000)
LINES = {"kafka": ("Kafka", "#8b949e"), "ottla": ("Ottla", "#1f7ae0")}

Rows = Mapping[str, Mapping[str, float | None]]


def x_of(percent: float) -> float:
    return round(LEFT + (RIGHT - LEFT) * percent / LOAD_MAX_PERCENT, 1)


def y_of(milliseconds: float) -> float:
    lowest, highest = LATENCY_MS[0], LATENCY_MS[-1]
    return round(BOTTOM - (BOTTOM - TOP) * math.log(milliseconds / lowest, highest / lowest), 1)


def text(x: float, y: float, anchor: str, words: str, colour: str = "#57606a") -> str:
    return f'<text x="{x}" y="{y}" text-anchor="{anchor}" fill="{colour}">{words}</text>'


def points(rows: Rows, disk_mb_s: int) -> list[tuple[float, float]]:
    loads = {float(row.split(":")[1]): figures["p99_ms"] for row, figures in rows.items() if row.startswith("bulk:") and "+" not in row}
    return [(x_of(100 * load / disk_mb_s), y_of(p99)) for load, p99 in sorted(loads.items()) if p99]


def chart(results: Mapping[str, Rows], disk_mb_s: int) -> str:
    title = "p99 latency of an application beside a bulk load (lower is better)"
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {HEIGHT}" font-family="sans-serif" font-size="13" role="img">',
        f'<title>{title}</title><rect width="{WIDTH}" height="{HEIGHT}" fill="#fff"/>',
        text(LEFT, 22, "start", title, "#1f2328"),
        text((LEFT + RIGHT) / 2, HEIGHT - 10, "middle", "offered bulk load, % of each disk's bandwidth"),
    ]
    for latency in LATENCY_MS:
        parts.append(f'<path d="M{LEFT} {y_of(latency)}H{RIGHT}" stroke="#d8dee4"/>')
        parts.append(text(LEFT - 8, y_of(latency) + 4, "end", f"{latency} ms" if latency < 1_000 else f"{latency // 1_000} s"))
    parts.append(f'<path d="M{x_of(100)} {TOP}V{BOTTOM}" stroke="#8b949e" stroke-dasharray="4"/>')
    parts += [text(x_of(percent), BOTTOM + 18, "middle", str(percent)) for percent in range(0, LOAD_MAX_PERCENT + 1, 25)]
    for kind, (name, colour) in LINES.items():
        if line := points(results.get(kind, {}), disk_mb_s):
            parts.append(f'<polyline points="{" ".join(f"{x},{y}" for x, y in line)}" fill="none" stroke="{colour}" stroke-width="2"/>')
            parts += [f'<circle cx="{x}" cy="{y}" r="3.5" fill="{colour}"/>' for x, y in line]
            parts.append(text(line[-1][0] + 10, line[-1][1] + 4, "start", name, colour))
    return "\n".join([*parts, "</svg>", ""])
