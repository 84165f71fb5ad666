"""Causes incidents with real processes and etcd's client, and checks Holdfast's answers and replays against them.

Each incident is saved and replayed. The answer and the replay must have its real event and cause. Then it is caused
again: with the setting that the replay recommends, the harm must not occur, and if the replay says that no setting
would have helped, it must occur in spite of generous ones.

A paused holder leaves no trace on the members. If the replay says that its prediction depends on this, the check writes
the pause into the scenario, as an operator would, and the table and the score say so.

Exit code: 0 if all kinds agree, 2 for a wrong command line, and 1 otherwise.
"""

import argparse
import json
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from hosts import add_bridge
from incident_kinds import KINDS, Kind
from incident_site import Programs, Settings, Site

CLUSTERS_AT_ONCE = 5
TOOL_S = 600
# The members write the entries about leases to their timelines once a second.
JOURNAL_S = 1.5
# Each is more than twice as long as the faults that it could outlast.
GENEROUS = Settings(ttl_s=20, election_timeout_ms=8000)


class Disagreement(Exception):
    """An answer or a replay differs from what has really happened."""


@dataclass
class Row:
    """What is known about a kind. A check that fails leaves the rest open."""

    kind: Kind
    cause: str = "-"
    prediction: str = "-"
    second_run: str = "-"
    is_corrected: bool = False
    problem: str | None = None

    def verdict(self) -> str:
        return self.problem or ("agrees after the correction that it asks for" if self.is_corrected else "agrees")


@dataclass(frozen=True)
class Check:
    kind: Kind
    programs: Programs
    folder: Path

    def run(self) -> Row:
        row = Row(self.kind)
        shutil.rmtree(self.folder, ignore_errors=True)
        try:
            row.cause = self.cause_and_save()
            self.compare_cause("the answer", row.cause)

            self.write_scenario()
            replay = self.replay("saved")
            if self.kind.step_of_holder and find("^No setting would have helped, (unless)", replay):
                replay = self.replay_with(self.kind.step_of_holder)
                row.is_corrected = True

            helpful = recommended_settings(replay)
            row.prediction = f"{describe(helpful)} helps" if helpful else "no setting helps"

            with self.site("second", helpful or GENEROUS) as site:
                is_harmed = self.kind.course(site)
            row.second_run = f"{'harm' if is_harmed else 'no harm'} with {describe(site.settings)}"
            if is_harmed == bool(helpful):
                raise Disagreement("the prediction is wrong")
        except Disagreement as disagreement:
            row.problem = f"DIFFERS: {disagreement}"
        except (RuntimeError, OSError, subprocess.SubprocessError) as error:
            row.problem = f"NOT CHECKED: {error}"
        return row

    @contextmanager
    def site(self, name: str, settings: Settings) -> Iterator[Site]:
        (self.folder / name).mkdir(parents=True)
        site = Site(self.programs, self.folder / name, settings)
        try:
            site.start_all()
            yield site
        finally:
            site.stop()

    def tool(self, log_name: str, program: str, *arguments: str) -> str:
        """Runs one of Holdfast's programs in the folder, and keeps its output there."""
        command = [str(self.programs.holdfast / program), *arguments]
        done = subprocess.run(command, cwd=self.folder, capture_output=True, text=True, timeout=TOOL_S, env={})
        (self.folder / f"{log_name}.log").write_text(done.stdout + done.stderr)
        if done.returncode != 0:
            raise Disagreement(f"{program} exits with {done.returncode}; see {log_name}.log")
        return done.stdout

    def cause_and_save(self) -> str:
        """Returns the main cause that `why` names."""
        with self.site("first", Settings()) as site:
            if not self.kind.course(site):
                raise RuntimeError("the fault has done no harm")
            time.sleep(JOURNAL_S)

            endpoints = site.endpoints(*site.members)
            self.tool("save", "holdfastctl", endpoints, "incident", "save", "saved.incident")
            question = ["lease", site.holder.lease] if site.holder else ["leader"]
            if self.kind.event == "split_brain":
                question = ["split"]
            answer = json.loads(self.tool("why", "holdfastctl", endpoints, "why", *question, "-w", "json"))

        for pattern in self.kind.answer_has:
            if not re.search(pattern, answer.get("answer", "")):
                raise Disagreement(f"the answer lacks /{pattern}/; see why.log")
        return str((answer.get("causes") or ["unknown"])[0])

    def compare_cause(self, source: str, cause: str | None) -> None:
        if cause not in self.kind.causes:
            raise Disagreement(f"{source} has the cause {cause}")

    def write_scenario(self) -> None:
        self.tool("scenario", "holdfastctl", "incident", "scenario", "saved.incident")
        scenario = (self.folder / "saved.toml").read_text()
        event = find(r'^event = "(\w+)"', scenario)
        if event != self.kind.event:
            raise Disagreement(f"the scenario has the event {event}")
        self.compare_cause("the scenario", find(r'^cause = "(\w+)"', scenario))

    def replay(self, name: str) -> str:
        replay = self.tool(f"replay-{name}", "holdfast-sim", "incident", f"{name}.toml")
        if not find("^(The same thing happens):", replay):
            raise Disagreement(f"the replay does not repeat the incident; see replay-{name}.log")
        return replay

    def replay_with(self, step_of_holder: str) -> str:
        scenario = (self.folder / "saved.toml").read_text()
        (self.folder / "corrected.toml").write_text(scenario.replace("kill holder", step_of_holder))
        return self.replay("corrected")


def recommended_settings(replay: str) -> Settings | None:
    """Returns None if the replay says that none would have helped."""
    if ttl_s := find(r"^Recommended: --ttl (\d+)$", replay):
        return Settings(ttl_s=int(ttl_s))
    if timeout_ms := find(r"^Recommended: --election-timeout (\d+)$", replay):
        return Settings(election_timeout_ms=int(timeout_ms))
    if find("^(No setting would have helped)", replay):
        return None
    raise Disagreement("the replay predicts nothing")


def find(pattern: str, text: str) -> str | None:
    found = re.search(pattern, text, re.MULTILINE)
    return found[1] if found else None


def describe(settings: Settings) -> str:
    changes = []
    if settings.ttl_s != Settings().ttl_s:
        changes.append(f"a TTL of {settings.ttl_s} s")
    if settings.election_timeout_ms != Settings().election_timeout_ms:
        changes.append(f"an election timeout of {settings.election_timeout_ms} ms")
    return " and ".join(changes) or "the same settings"


def parse_arguments() -> argparse.Namespace:
    names = [kind.name for kind in KINDS]
    parser = argparse.ArgumentParser(
        "ci/incidents",
        description=__doc__,
        epilog="\n  ".join(["kinds:", *names]),
        formatter_class=argparse.RawTextHelpFormatter,
    )
    parser.add_argument("names", nargs="*", metavar="KIND", help="a kind of incident (default: all)")
    parser.add_argument("--holdfast", type=Path, help="the folder with Holdfast's programs (default: builds them)")
    parser.add_argument("--etcd", type=Path, help="the folder with etcd's etcdctl (default: builds the reference)")
    parser.add_argument("--logs", type=Path, default="target/incidents", help="the folder for incidents and logs")

    arguments = parser.parse_args()
    for name in set(arguments.names) - set(names):
        parser.error(f"{name} is none of the kinds {', '.join(names)}")
    own = [arguments.holdfast / name for name in ("holdfast", "holdfastctl", "holdfast-sim")]
    for program in [*own, arguments.etcd / "etcdctl"]:
        if not program.is_file():
            parser.error(f"there is no program {program}")
    return arguments


def main() -> int:
    arguments = parse_arguments()
    programs = Programs(arguments.holdfast.resolve(), arguments.etcd.resolve())
    kinds = [kind for kind in KINDS if kind.name in arguments.names or not arguments.names]
    checks = [Check(kind, programs, arguments.logs.resolve() / kind.name) for kind in kinds]
    add_bridge()

    print(f"The incidents, replays and logs are in {arguments.logs}.\n")
    print("| kind | cause | the replay predicts | second real run | verdict |\n| --- | --- | --- | --- | --- |")
    agreeing = []
    with ThreadPoolExecutor(CLUSTERS_AT_ONCE) as pool:
        for row in pool.map(Check.run, checks):
            cells = [row.kind.name, row.cause, row.prediction, row.second_run, row.verdict()]
            print(f"| {' | '.join(cells)} |", flush=True)
            if row.problem is None:
                agreeing.append(row)

    corrected = sum(row.is_corrected for row in agreeing)
    print(f"\n{len(agreeing)} of {len(checks)} kinds agree, {corrected} of them after a correction of the scenario")
    return int(len(agreeing) < len(checks))


if __name__ == "__main__":
    sys.exit(main())
