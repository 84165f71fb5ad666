"""Counts the instructions and allocations of the core's operations, and compares them with {TABLE}.

callgrind runs the operations of tests/counts on three members. Instructions in the C library are left out, because
they differ between machines. So with one compiler, the counts repeat however busy the machine is.

The command fails if a count differs from the table by more than {TOLERANCE:.0%}. If the difference is wanted, store it
with --write. A commit that stores such a rise must give its reason, in a line for each operation:

    Cost of put: each key now has a checksum.

`callgrind_annotate target/counts/OPERATION.out` shows the instructions of each function.
"""

import argparse
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

TABLE = Path("docs/counts.tsv")
TOLERANCE = 0.03
PROGRAM = "holdfast-counts"
ALLOCATING_FUNCTIONS = {"malloc", "calloc", "realloc", "posix_memalign"}


class Counts(NamedTuple):
    """The cost of one request, event, key or revision on all members together."""

    instructions: float
    allocations: float


class Table(NamedTuple):
    compiler: str
    operations: dict[str, Counts]

    @staticmethod
    def parse(text: str) -> "Table":
        compiler, _, rest = text.partition("\n")
        operations = {}
        for number, row in enumerate(rest.splitlines()[1:], 3):
            try:
                name, instructions, allocations = row.split()
                operations[name] = Counts(float(instructions), float(allocations))
            except ValueError:
                sys.exit(f"{TABLE}:{number}: expected an operation and two numbers, but found {row!r}")
        return Table(compiler.removeprefix("# "), operations)

    def text(self) -> str:
        lines = [f"# {self.compiler}", "operation\tinstructions\tallocations"]
        for name, counts in self.operations.items():
            lines.append(f"{name}\t{counts.instructions:.1f}\t{counts.allocations:.4g}")
        return "\n".join(lines) + "\n"


class Difference(NamedTuple):
    operation: str
    unit: str
    before: float
    after: float

    def is_rise(self) -> bool:
        return self.after > self.before

    def __str__(self) -> str:
        verb = "risen" if self.is_rise() else "fallen"
        return f"the {self.unit} of {self.operation} have {verb} from {self.before:g} to {self.after:g}"


def output(*command: str | Path) -> str:
    return subprocess.check_output(command, text=True).strip()


def read_profile(profile: Path, divisor: int) -> Counts:
    """Source: "Callgrind Format Specification" in valgrind's manual."""
    instructions = 0
    allocations = 0
    is_in_program = False
    callee = ""

    lines = iter(profile.read_text().splitlines())
    for line in lines:
        key, _, value = line.partition("=")
        if key == "ob":
            is_in_program = Path(value).name == PROGRAM
        elif key == "cfn":
            callee = value
        elif key == "calls":
            # The next line has the cost of the callee, which its own lines repeat.
            next(lines)
            if is_in_program and callee in ALLOCATING_FUNCTIONS:
                allocations += int(value.split()[0])
        elif is_in_program and line[:1].isdigit():
            instructions += int(line.split()[1])

    if not instructions or not allocations:
        sys.exit(f"ci/counts: {profile} has no instructions or no allocations; is the program stripped?")
    return Counts(instructions / divisor, allocations / divisor)


def count(program: Path, operation: str, folder: Path) -> Counts:
    profile = folder / f"{operation}.out"
    # With --toggle-collect instead, callgrind would also count the calls of the preparation.
    scope = ["--zero-before=holdfast_counts::counted", "--dump-before=holdfast_counts::stop_counting"]
    file = [f"--callgrind-out-file={profile}", "--compress-strings=no", "--compress-pos=no"]
    divisor = output("valgrind", "--quiet", "--tool=callgrind", *scope, *file, program, operation)

    # The first dump has the operation, and the last one only the end of the program.
    Path(f"{profile}.1").replace(profile)
    return read_profile(profile, int(divisor))


def measure() -> Table:
    target = Path(os.environ.get("CARGO_TARGET_DIR", "target"))
    subprocess.run(["cargo", "build", "--quiet", "--locked", "--release", "--package", PROGRAM], check=True)
    program = target / "release" / PROGRAM

    folder = target / "counts"
    folder.mkdir(exist_ok=True)
    compiler = f"{output('rustc', '--version')} for {output('rustc', '--print', 'host-tuple')}"
    return Table(compiler, {name: count(program, name, folder) for name in output(program).split()})


def differences(earlier: Table, later: Table) -> Iterator[Difference]:
    """The counts that both tables have, and that differ by more than the tolerance."""
    for name, counts in later.operations.items():
        for unit, before, after in zip(Counts._fields, earlier.operations.get(name, counts), counts, strict=True):
            if abs(after - before) > TOLERANCE * before:
                yield Difference(name, unit, before, after)


def updated(stored: Table, measured: Table) -> Table:
    """Keeps the rows that are within the tolerance, so that small rises add up until they need a reason."""
    changed = {difference.operation for difference in differences(stored, measured)}
    kept = {name: counts for name, counts in stored.operations.items() if name not in changed}
    return Table(measured.compiler, {name: kept.get(name, counts) for name, counts in measured.operations.items()})


def check_table(stored: Table, measured: Table) -> Iterator[str]:
    for name in sorted(stored.operations.keys() ^ measured.operations.keys()):
        yield f"{name} is only in one of {TABLE} and tests/counts"
    for difference in differences(stored, measured):
        yield f"{difference}; if that is wanted, run `ci/counts --write`"


def check_reasons() -> Iterator[str]:
    """Each stored rise needs its line in that commit or, if it was forgotten there, in a later one."""
    commits = output("git", "log", "--first-parent", "--no-patch", "--format=%h", "--diff-filter=M", "--", TABLE)
    for commit in commits.split():
        earlier = Table.parse(output("git", "show", f"{commit}^:{TABLE}"))
        later = Table.parse(output("git", "show", f"{commit}:{TABLE}"))
        messages = output("git", "log", "--format=%B", f"{commit}^..")
        for rise in filter(Difference.is_rise, differences(earlier, later)):
            if not re.search(rf"^Cost of {rise.operation}: \S", messages, re.MULTILINE):
                yield f"in {commit}, {rise}, but its message has no line `Cost of {rise.operation}: REASON`"


def main() -> None:
    description = (__doc__ or "").format(TABLE=TABLE, TOLERANCE=TOLERANCE)
    parser = argparse.ArgumentParser("ci/counts", None, description, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--write", action="store_true", help=f"store the counts in {TABLE}")
    arguments = parser.parse_args()

    stored = Table.parse(TABLE.read_text() if TABLE.exists() else "")
    measured = measure()
    print(measured.text().expandtabs(18), end="")

    if arguments.write:
        TABLE.write_text(updated(stored, measured).text())
        for rise in filter(Difference.is_rise, differences(stored, measured)):
            print(f"ci/counts: {rise}, so the commit needs a line `Cost of {rise.operation}: REASON`")
        return

    problems = list(check_table(stored, measured))
    if problems and stored.compiler != measured.compiler:
        problems.append(f"the compiler may be the cause, because the table is from {stored.compiler}")
    if Path(".git").exists():
        problems += check_reasons()
    if problems:
        sys.exit("\n".join(f"ci/counts: {problem}" for problem in problems))
    print(f"ci/counts: all counts are within {TOLERANCE:.0%} of {TABLE}")


if __name__ == "__main__":
    try:
        main()
    except subprocess.CalledProcessError as error:
        sys.exit(f"ci/counts: {' '.join(map(str, error.cmd))} failed with the exit code {error.returncode}")
