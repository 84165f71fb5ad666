"""Lists the lines and branches of core/src that the random seeds of ring 1 miss, or reach rarely.

A line is reached if any code on it has run. Tests are not compiled, and do not count. A branch is one of LLVM's
regions, such as an arm of a `match` or the failure of a `?`, and is shown only if its first line is not.

The seeds run in {BATCHES} batches, and code is rare if fewer than {RARE_BELOW} batches reach it. So all code that
fewer than {RARE_BELOW} seeds reach is shown, and a little more, because two seeds in one batch count once.

{LIST} names the functions whose missed lines are accepted, with the reasons. Lines with `unreachable!` or
`panic!` are accepted too, since only a bug reaches them. The command prints the share of all lines that are reached,
and the share without the accepted lines. It fails if the second share is too low, or if the list names a function
that does not exist. A seed that fails is printed, and counts as far as it has run.

The build is in target/coverage. The seeds are those of `cargo test`; HOLDFAST_SIM_BASE chooses others.
"""

import argparse
import json
import os
import re
import subprocess
import sys
import tempfile
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from fnmatch import fnmatchcase
from itertools import groupby, pairwise
from pathlib import Path
from typing import NamedTuple

SOURCES = Path("core/src")
LIST = Path("ci/coverage.txt")
BATCHES = 50
RARE_BELOW = 10
# It must hold for the 1,000 seeds of .ci/run with any base, so it is about 100 lines below their usual share.
PERCENT_MIN = 97.0

FUNCTION = re.compile(r"(?:pub\S* )?(?:const )?fn (\w+)")
PANIC = re.compile(r"\b(unreachable|panic)!")
IMPL = re.compile(r"impl(?:<.*?>)? (?:.* for )?&?(?:\w+::)*(\w+)")


class Place(NamedTuple):
    """A line, or the branch that begins in one of its columns. Both count from 1, and column 0 is the whole line."""

    file: str
    line: int
    column: int = 0


@dataclass
class Source:
    """The lines of a file, and for each the function that it belongs to, as `name` or `Type::name`."""

    lines: list[str]
    functions: list[str]

    @staticmethod
    def read(file: str) -> "Source":
        """Relies on rustfmt: a block ends with a brace that has the indentation of its first line."""
        source = Source((SOURCES / file).read_text().splitlines(), [])
        blocks: list[tuple[int, str]] = []
        for line in source.lines:
            text = line.lstrip()
            indentation = len(line) - len(text)
            if begun := FUNCTION.match(text) or IMPL.match(text):
                blocks.append((indentation, begun[1]))
            source.functions.append("::".join(name for _, name in blocks))
            if blocks and blocks[-1][0] == indentation and text.endswith(("}", ";")):
                blocks.pop()
        return source


def build(target: Path) -> Path:
    """Builds the program that runs a batch, with counters."""
    environment = os.environ | {
        "RUSTC_WORKSPACE_WRAPPER": str(Path("ci/coverage").resolve()),
        "HOLDFAST_COVERAGE_WRAPS_RUSTC": "1",
        "CARGO_INCREMENTAL": "0",
    }
    command = ["cargo", "build", "--locked", "--workspace", "--example", "seed_batch"]
    subprocess.run([*command, "--target-dir", target], env=environment, check=True)
    return target / "debug/examples/seed_batch"


def run_batch(program: Path, batch: int, batches: int, seeds: int | None) -> dict[Place, bool]:
    """Returns whether each place was reached. Each batch is a process, since threads would contend for counters."""
    with tempfile.TemporaryDirectory() as folder:
        raw = f"{folder}/raw"
        merged = f"{folder}/merged"
        arguments = [str(number) for number in (batch, batches, seeds) if number is not None]
        subprocess.run([program, *arguments], env=os.environ | {"LLVM_PROFILE_FILE": raw}, check=True)
        subprocess.run(["llvm-profdata", "merge", raw, "--output", merged], check=True)
        options = ["--skip-functions", "--skip-expansions", "--num-threads=1", f"--instr-profile={merged}"]
        export = subprocess.check_output(["llvm-cov", "export", *options, program, SOURCES])
    reached: dict[Place, bool] = {}
    for file in json.loads(export)["data"][0]["files"]:
        name = str(Path(file["filename"]).resolve().relative_to(SOURCES.resolve()))
        for (line, column, count, is_code, is_entry, _), (last_line, *_) in pairwise(file["segments"]):
            if is_entry and is_code:
                reached[Place(name, line, column)] = count > 0
            for place in (Place(name, number) for number in range(line, last_line + 1) if is_code):
                reached[place] = reached.get(place, False) or count > 0
    return reached


def count_batches(program: Path, batches: int, seeds: int | None, jobs: int) -> Counter[Place]:
    """Returns for each place the number of batches that reach it."""
    counts: Counter[Place] = Counter()
    with ThreadPoolExecutor(jobs) as pool:
        for reached in pool.map(lambda batch: run_batch(program, batch, batches, seeds), range(batches)):
            counts.update({place: int(is_reached) for place, is_reached in reached.items()})
    return counts


def read_list(sources: dict[str, Source]) -> set[tuple[str, str]]:
    """Returns the files and names of the listed functions. Exits if an entry matches none."""
    listed = set()
    errors = []
    for number, line in enumerate(LIST.read_text().splitlines(), 1):
        file, *patterns = line.partition("#")[0].split() or [""]
        functions = set(sources[file].functions) if file in sources else set()
        if file and not patterns:
            errors.append(f"{LIST}:{number}: {file} must be followed by functions")
        for pattern in patterns:
            matches = {(file, function) for function in functions if fnmatchcase(function, pattern)}
            if not matches:
                errors.append(f"{LIST}:{number}: {SOURCES / file} has no function {pattern}")
            listed |= matches
    if errors:
        sys.exit("\n".join(errors))
    return listed


def show(title: str, places: list[Place], counts: Counter[Place], sources: dict[str, Source]) -> None:
    """Prints places by function. A branch has its column, and rare code the number of its batches."""
    print(f"== {title}: {len(places)}")
    by_function = groupby(sorted(places), lambda place: (place.file, sources[place.file].functions[place.line - 1]))
    for (file, function), group in by_function:
        print(SOURCES / file, function)
        for place in group:
            text = sources[file].lines[place.line - 1]
            position = str(place.line)
            if place.column:
                position += f":{place.column}"
                text = f"{text[: place.column - 1]}»{text[place.column - 1 :]}"
            print(f"  {position:8}{counts[place] or '':2} {text.strip()}")
    print()


def parse_arguments() -> argparse.Namespace:
    description = (__doc__ or "").format(BATCHES=BATCHES, RARE_BELOW=RARE_BELOW, LIST=LIST)
    parser = argparse.ArgumentParser("ci/coverage", None, description, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--seeds", type=int, help="run the first SEEDS seeds; default: as in the group ring-1")
    parser.add_argument("--jobs", type=int, default=os.cpu_count(), help="processes; default: one for each processor")
    parser.add_argument("--fail-below", type=float, default=PERCENT_MIN, metavar="PERCENT", help="default: %(default)s")
    parser.add_argument("--lines-only", action="store_true", help="omit branches and rare code, which saves time")
    parser.add_argument("--all", action="store_true", help="also show the accepted code")
    return parser.parse_args()


def main() -> None:
    arguments = parse_arguments()
    files = [str(path.relative_to(SOURCES)) for path in SOURCES.rglob("*.rs")]
    sources = {file: Source.read(file) for file in files}
    listed = read_list(sources)
    program = build(Path(os.environ.get("CARGO_TARGET_DIR", "target")) / "coverage")
    batches = arguments.jobs if arguments.lines_only else BATCHES
    counts = count_batches(program, batches, arguments.seeds, arguments.jobs)

    def is_accepted(place: Place) -> bool:
        source = sources[place.file]
        is_listed = (place.file, source.functions[place.line - 1]) in listed
        return is_listed or PANIC.search(source.lines[place.line - 1]) is not None

    def is_below(place: Place, limit: int) -> bool:
        """A branch is left out if its whole line is below the limit."""
        return counts[place] < limit and not (place.column and counts[place._replace(column=0)] < limit)

    shown = [place for place in counts if arguments.all or not is_accepted(place)]
    missed = [place for place in shown if is_below(place, 1)]
    show("missed lines", [place for place in missed if not place.column], counts, sources)
    if not arguments.lines_only:
        show("missed branches", [place for place in missed if place.column], counts, sources)
        rare = [place for place in shown if counts[place] and is_below(place, RARE_BELOW)]
        show(f"lines and branches that fewer than {RARE_BELOW} of {BATCHES} batches reach", rare, counts, sources)

    lines = [place for place in counts if not place.column]
    reached = sum(counts[line] > 0 for line in lines)
    accepted = sum(counts[line] == 0 and is_accepted(line) for line in lines)
    percent = 100 * reached / (len(lines) - accepted)
    print(f"The seeds reach {reached} of {len(lines)} lines: {100 * reached / len(lines):.2f} %.")
    print(f"Without the {accepted} missed lines that are accepted: {percent:.2f} %.")
    if percent < arguments.fail_below:
        sys.exit(f"ci/coverage: that is less than {arguments.fail_below} %. Reach, delete or list the missed lines.")


if __name__ == "__main__":
    try:
        main()
    except subprocess.CalledProcessError as error:
        sys.exit(f"ci/coverage: {' '.join(map(str, error.cmd))} failed with the exit code {error.returncode}")
