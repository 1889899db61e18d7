#!/usr/bin/env python3
"""Runs the benchmarks, and writes their results into docs/benchmarks.md and the README.

Usage: page.py RESULT_DIRECTORY, with myelin, bench, bench-driver, nats, nats-server and mosquitto on PATH.
Finished sections are kept in that directory for each commit, so an interrupted run continues.
"""

import json
import math
import re
import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]


@dataclass(frozen=True)
class Section:
    """One call of `bench compare`."""

    title: str
    options: str
    reference: str = "nats-server"
    # The page shows only the figures whose names match.
    figures: str = ""
    # Cases that the run includes, but whose result stands in another section.
    repeated: tuple[str, ...] = ()

    @property
    def is_single_round(self) -> bool:
        """Whether each figure is one measurement, and not the median of three."""
        return "--rounds 1 " in self.options


FULL = Section(
    "Full streams",
    "--cases steady-r1-1,steady-r1-256,steady-r3-4000,steady-r3-64k,steady-queue,steady-workers,"
    "steady-latency,steady-leader-killed --rounds 1 --seconds 30",
)
FULL_CLOUD = Section(
    "Full streams on cloud volumes",
    "--cases steady-r1-1k,steady-r3-1k,steady-latency --volume-mib 2048 --rounds 1 --seconds 30",
)
LARGE = Section(
    "Large streams",
    "--cases readings --rounds 1 --readings-mib 1024",
    figures=r"^[^:]+$|(device|consumer|half|failover): other ack p99|device: disk reads each|: elections$",
)
CORE = Section("Core NATS", "--cases core,access,edge --seconds 0.5 --connections 3000 --accounts 2000")
JETSTREAM = Section(
    "JetStream",
    "--cases js-publish-1,js-publish-1-synced,js-publish-256,js-publish-4000,js-memory-4000,js-fetch,"
    "js-ordered,js-push,js-work-queue,kv-put-256,kv-get-1,kv-get-256,kv-watch,r3-publish-1-synced,"
    "r3-publish-256,r3-publish-4000,r3-fetch,r3-work-queue,r3-kv-put-256,r3-kv-get-1,r3-kv-get-256,"
    "r3-consumers-100 "
    "--seconds 0.7 --messages 100000 --keys 30000",
)
WORKLOADS = Section(
    "Workloads",
    "--cases workloads --seconds 1 --messages 100000 --large-mib 384 --object-mib 128 "
    "--paced-messages 1500 --events 400000 --entities 20000 --overwritten-keys 40000 --json-mib 100",
    repeated=("deliver-16k",),
)
FAILOVER = Section(
    "Failover, startup and idle objects",
    "--cases r3-leader-killed,r3-leader-paused,r3-catch-up,r3-streams,js-streams,js-consumers,"
    "js-subjects,js-start,js-start-killed --rounds 1 --seconds 1 --catch-up-mib 512 --r3-streams 300 "
    "--streams 3000 --consumers 3000",
)
CLOUD = Section(
    "Cloud volumes",
    "--cases disk,latency-alone --volume-mib 2048 --seconds 2 --disk-mib 200 --large-mib 512 "
    "--paced-messages 1500",
)
SECTIONS = [
    FULL,
    FULL_CLOUD,
    LARGE,
    CORE,
    JETSTREAM,
    WORKLOADS,
    FAILOVER,
    CLOUD,
    Section(
        "Cloud volumes, both syncing",
        "--cases write-1k-r3,write-32k-encrypted,write-32k-r3,latency-alone --volume-mib 2048 --always-sync "
        "--rounds 1 --seconds 1 --disk-mib 100 --paced-messages 1500",
    ),
    Section(
        "Scale",
        "--cases scale --rounds 1 --seconds 1 --scale-connections 10000 --scale-subjects 1000000 "
        "--replay-mib 2048",
    ),
    Section("MQTT 5", "--cases mqtt5 --seconds 0.5 --connections 3000", "mosquitto"),
]

# The README's table: label, section, case and figure.
HEADLINES = [
    ("Core NATS, one subscriber, 128 bytes", CORE, "deliver-128", "rate"),
    ("Publish to three replicas, 128 bytes, 256 in flight", JETSTREAM, "r3-publish-256", "rate"),
    ("Work queue on three replicas, 32 workers, 256-byte jobs", WORKLOADS, "workers-32", "rate"),
    ("Publish to one replica, 128 bytes, waiting for each ack", JETSTREAM, "js-publish-1", "rate"),
    ("Eight publishers that wait, on a modelled cloud volume", CLOUD, "publishers-8-r1", "rate"),
    ("Gap in acks when the leader is killed", FAILOVER, "r3-leader-killed", "longest ack gap"),
    ("Gap in acks when the leader goes silent (SIGSTOP)", FAILOVER, "r3-leader-paused", "longest ack gap"),
]
# The bars of the charts, in the same form.
BARS = [
    ("Core publish and deliver", CORE, "deliver-128", "rate"),
    ("The same with 16 KiB messages", CORE, "deliver-16k", "rate"),
    ("R1 publish, 1 in flight", FULL, "steady-r1-1", "rate"),
    ("R1 publish, 256 in flight", FULL, "steady-r1-256", "rate"),
    ("R3 publish, 4,000 in flight", FULL, "steady-r3-4000", "rate"),
    ("R3 publish of 64 KiB", FULL, "steady-r3-64k", "rate"),
    ("R3 work queue, in batches", FULL, "steady-queue", "rate"),
    ("R3 work queue, 32 workers", FULL, "steady-workers", "rate"),
    ("R3 publish to delivery, p50", FULL, "steady-latency", "latency p50"),
    ("Ack gap when a leader is killed", FULL, "steady-leader-killed", "longest ack gap"),
    ("Cloud: R1 publish of 1 KiB", FULL_CLOUD, "steady-r1-1k", "rate"),
    ("Cloud: R3 publish of 1 KiB", FULL_CLOUD, "steady-r3-1k", "rate"),
    ("Cloud: R3 publish to delivery, p50", FULL_CLOUD, "steady-latency", "latency p50"),
    ("Cloud: Start with 1 GiB", LARGE, "readings-r1", "start, clean"),
    ("Cloud: New consumer in 1 GiB", LARGE, "readings-r1", "device consumer"),
]
# Labels with this prefix go in the second chart.
CLOUD_PREFIX = "Cloud: "
# Figures that describe the load generator, repeat another, or need more samples.
OMITTED = re.compile(
    r"generator|background|PSS|page faults|written each|p99\.9|^first |before reading|^servers$"
)
# Smaller differences are within the machine's noise.
SLOWER_BELOW = 0.95


@dataclass(frozen=True)
class Row:
    """One figure of `bench compare`, as the page shows it."""

    case: str
    figure: str
    ours: str
    reference: str
    ratio: str
    spread: str
    # How many times faster Myelin is, if the figure is a rate or a waiting time.
    speedup: float | None

    @staticmethod
    def of(result: dict[str, Any]) -> "Row":
        """Reads an entry of `results`. A figure that failed or is zero has no ratio."""
        ratio = spread = "-"
        speedup = None
        if result["ratio"] is not None:
            ratio, spread = f"{result['ratio']:.2f}", f"{result['ratio_min']:.2f}-{result['ratio_max']:.2f}"
            values = result["ours"], result["reference"], result["ratio"]
            if "CPU" not in result["figure"] and all(isinstance(x, float) and x for x in values):
                power = {"per_second": 1, "bytes_per_second": 1, "ns": -1}.get(result["unit"])
                speedup = power and result["ratio"] ** power
        texts = result["ours_text"], result["reference_text"] or "-"
        return Row(result["case"], result["figure"], *texts, ratio, spread, speedup)


def program(name: str) -> str:
    """The path of a program."""
    return shutil.which(name) or sys.exit(f"{name} is not on PATH")


def measure(section: Section, directory: Path) -> dict[str, Any]:
    """Returns the JSON document of `bench compare`."""
    command = ["bench", "compare", "--ours", program("myelin"), "--reference", program(section.reference)]
    path = directory / f"{slug(section)}.json"
    document: dict[str, Any] = json.loads(path.read_text()) if path.exists() else {}
    if document.get("options") != section.options:
        document = json.loads(subprocess.check_output([*command, "--json", *section.options.split()]))
        path.write_text(json.dumps(document | {"options": section.options}))
    return document


def slug(section: Section) -> str:
    """The anchor of the section's heading."""
    return section.title.lower().replace(",", "").replace(" ", "-")


def parse(section: Section, document: dict[str, Any]) -> list[Row]:
    """Returns the rows that the page shows."""
    rows = (row for row in map(Row.of, document["results"]) if row.case not in section.repeated)
    return [row for row in rows if re.search(section.figures, row.figure) and not OMITTED.search(row.figure)]


def table(labels: list[str], numbers: list[str], rows: list[list[str]]) -> str:
    """A Markdown table whose columns of numbers follow those of labels."""
    head, *body = (f"| {' | '.join(row)} |" for row in [labels + numbers, *rows])
    return "\n".join([head, "|" + "---|" * len(labels) + "--:|" * len(numbers), *body])


def render_section(section: Section, rows: list[Row]) -> str:
    """Shows a rate's CPU time and a case's total memory as ratios, beside the figure before them."""
    lines: list[list[str]] = []
    for case in dict.fromkeys(row.case for row in rows):
        first = len(lines)
        for row in (row for row in rows if row.case == case):
            if len(lines) > first and re.search("CPU (each|per MiB)", row.figure):
                lines[-1][-2] = row.ratio
            elif len(lines) > first and row.figure in ("RSS", "peak RSS"):
                lines[first][-1] = row.ratio
            else:
                name = f"`{case}`" if len(lines) == first else ""
                ratio = row.ratio if section.is_single_round else f"{row.ratio} ({row.spread})"
                lines.append([name, row.figure, row.ours, row.reference, ratio, "", ""])
    results = table(["Case", "Figure"], ["Myelin", section.reference, "Ratio", "CPU", "Memory"], lines)
    rounds = "A single round." if section.is_single_round else "Medians of three rounds."
    return f"## {section.title}\n\n{rounds}\n\n{results}\n\n```sh\nbench compare … {section.options}\n```"


def render_slower(results: dict[Section, list[Row]]) -> str:
    """Lists every rate and waiting time in which Myelin loses."""
    lines = [
        [f"[{section.title}](#{slug(section)})", f"`{row.case}`, {row.figure}", row.ours, row.reference]
        for section, rows in results.items()
        for row in rows
        if (row.speedup or 1) < SLOWER_BELOW
    ]
    return table(["Section", "Figure"], ["Myelin", "Other broker"], lines)


def find(results: dict[Section, list[Row]], section: Section, case: str, figure: str) -> Row:
    """Returns the row of one figure."""
    return next(row for row in results[section] if (row.case, row.figure) == (case, figure))


def render_headlines(results: dict[Section, list[Row]]) -> str:
    """The README's table. Each case links to its section."""
    lines = []
    for label, section, case, figure in HEADLINES:
        row, link = find(results, section, case, figure), f"[{label}](docs/benchmarks.md#{slug(section)})"
        rounds = "Single round" if section.is_single_round else "Median of 3"
        lines.append([link, rounds, row.ours, row.reference])
    return table(["Case", "Taken from"], ["Myelin", "nats-server"], lines)


def chart(title: str, rows: list[tuple[str, Row]]) -> str:
    """An SVG bar chart on a logarithmic scale, where a bar to the left means slower."""
    axis, pixels_per_decade, height = 340, 80, 24 * len(rows) + 44
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="560" height="{height}" viewBox="0 0 560 {height}"',
        ' font-family="sans-serif" font-size="14"><rect width="100%" height="100%" fill="white"/>',
        f'<text x="8" y="20" font-weight="bold">{title}: speed relative to nats-server (log scale)</text>',
    ]
    for index, (label, row) in enumerate(rows):
        speedup, top = row.speedup or sys.exit(f"{label} has no ratio"), 36 + 24 * index
        left, right = sorted([axis, axis + round(math.log10(speedup) * pixels_per_decade)])
        colour = "#3f51b5" if speedup >= 1 else "#d95f02"
        parts += [
            f'<text x="8" y="{top + 13}">{label.removeprefix(CLOUD_PREFIX)}</text>',
            f'<rect x="{left}" y="{top}" width="{right - left}" height="16" fill="{colour}"/>',
            f'<text x="{right + 6}" y="{top + 13}">{speedup:.{2 if speedup < 10 else 0}f}</text>',
        ]
    return "\n".join([*parts, f'<path d="M{axis} 30V{height - 8}" stroke="black"/></svg>\n'])


def replace_block(file: str, name: str, text: str) -> None:
    """Replaces the text between two markers."""
    path, start, end = ROOT / file, f"<!-- make bench-page: {name} -->", "<!-- end -->"
    before, rest = path.read_text().split(start)
    path.write_text(f"{before}{start}\n\n{text}\n\n{rest[rest.index(end):]}")


def main(directory: Path) -> None:
    """Measures the sections that are missing, and writes the pages."""
    commit = subprocess.check_output(["myelin", "--version"], text=True).partition(" commit ")[2].strip()
    directory /= commit or sys.exit("myelin --version names no commit; use an optimised build of a checkout")
    directory.mkdir(parents=True, exist_ok=True)
    outputs = {section: measure(section, directory) for section in SECTIONS}
    results = {section: parse(section, output) for section, output in outputs.items()}
    reference = outputs[CORE]["reference"].split()[-1].lstrip("v")
    machine = outputs[CORE]["setup"].partition(", not pinned")[0]
    origin = f"Measured at commit {commit} against nats-server {reference}. Machine: {machine}."
    bars = [(label, find(results, section, case, figure)) for label, section, case, figure in BARS]
    for name, title, is_cloud in [("local", "Local disk", False), ("cloud", "Cloud volumes", True)]:
        rows = [(label, row) for label, row in bars if label.startswith(CLOUD_PREFIX) == is_cloud]
        (ROOT / f"docs/images/speed-{name}.svg").write_text(chart(title, rows))
    replace_block("README.md", "results", f"{origin}\n\n{render_headlines(results)}")
    replace_block("docs/benchmarks.md", "origin", origin)
    sections = [render_section(section, rows) for section, rows in results.items()]
    replace_block("docs/benchmarks.md", "results", "\n\n".join([render_slower(results), *sections]))


if __name__ == "__main__":
    main(Path(sys.argv[1]) if len(sys.argv) == 2 else sys.exit(__doc__))
