"""Part of ci/release: writes the table and the lists in the page of results.

usage: results_page.py RESULTS LIST_OF_ETCDS_TESTS PAGE
Standard input has a line for each check: its name, a tab, and what it shows.
"""

import re
import sys
import textwrap
from dataclasses import dataclass
from pathlib import Path

COLUMNS_MAX = 120


@dataclass
class Run:
    """A line of the results."""

    commit: str
    check: str
    verdict: str
    totals: str

    @property
    def has_passed(self) -> bool:
        return self.verdict == "passed"


def row(*cells: str) -> str:
    return "| " + " | ".join(cells) + " |"


def describe_totals(run: Run) -> str:
    """Turns `passed=3 failed=1 skipped=0` into words."""
    failures = "fail as known" if run.has_passed else "failed"
    words = {"failed": failures, "equal_hashes": "equal hashes", "with_fewer_runs": "benchmarks with fewer runs"}

    parts = []
    for part in re.split(r" (?=\w+=)", run.totals):
        name, _, value = part.partition("=")
        if not value.isdigit():
            parts.append(part.replace("=", " "))
        elif name != "base" and int(value) > 0:
            parts.append(f"{int(value):,} {words.get(name, name)}")
    return ", ".join(part for part in parts if part not in ("", "passed", "failed"))


def describe_verdict(runs: list[Run]) -> str:
    """That of the last run. A repetition hides no failure: it makes the check unsteady."""
    last = runs[-1]
    if not last.has_passed:
        return "**failed**"
    if any(run.commit == last.commit and not run.has_passed for run in runs):
        return "**unsteady**"
    return "passed"


def row_of_check(name: str, shows: str, runs: list[Run]) -> str:
    if not runs:
        return row(f"`{name}`", shows, "**not run**", "")

    verdict = describe_verdict(runs)
    totals = describe_totals(runs[-1])
    if verdict == "passed" and re.search(r"\d pass", totals):
        result = totals
    else:
        result = f"{verdict}: {totals}" if totals else verdict

    # Totals that are too long for a line are only in the file of results.
    with_totals, without = (row(f"`{name}`", shows, cell, f"`{runs[-1].commit}`") for cell in (result, verdict))
    return with_totals if len(with_totals) <= COLUMNS_MAX else without


def table_of_checks(checks: list[str], runs: list[Run]) -> list[str]:
    lines = [row("check", "what it shows", "last result", "commit"), row("---", "---", "---", "---")]
    for check in checks:
        name, shows = check.split("\t")
        lines.append(row_of_check(name, shows, [run for run in runs if run.check == name]))
    return lines


def list_of_tests(listed: str, kinds: set[str]) -> list[str]:
    """Each paragraph of `listed` is a reason, as a comment, and its tests, each after its kind."""
    items = []
    for paragraph in listed.split("\n\n"):
        lines = paragraph.splitlines()
        reason = [line.removeprefix("# ") for line in lines if line.startswith("#")]
        tests = [f"`{words[1]}`" for words in map(str.split, lines) if words and words[0] in kinds]
        if tests:
            items += textwrap.wrap(" ".join(reason + tests), COLUMNS_MAX, initial_indent="- ", subsequent_indent="  ")
    return items


def replace_block(page: str, heading: str, lines: list[str]) -> str:
    """Replaces the first table or list after a heading."""
    pattern = rf"^({re.escape(heading)}\n(?:[^-|#\n].*\n|\n)*)(?:[-| ].*\n)+"
    page, count = re.subn(pattern, lambda found: found[1] + "\n".join(lines) + "\n", page, flags=re.MULTILINE)
    if count != 1:
        sys.exit(f"release: the page must have one heading `{heading}`, with a table or a list")
    return page


def main() -> None:
    results_path, list_path, page_path = map(Path, sys.argv[1:])
    runs = [Run(*line.split("\t")) for line in results_path.read_text().splitlines()]
    listed = list_path.read_text()

    page = page_path.read_text()
    page = replace_block(page, "# Results", table_of_checks(sys.stdin.read().splitlines(), runs))
    page = replace_block(page, "## Unsteady tests", list_of_tests(listed, {"unsteady"}))
    page = replace_block(page, "## Known failures of etcd's tests", list_of_tests(listed, {"fails", "omitted"}))
    page_path.write_text(page)


if __name__ == "__main__":
    main()
