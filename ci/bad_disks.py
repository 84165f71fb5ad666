"""Runs cases of bad disks and of restores on real processes of Holdfast and of etcd.

Prints the tables for docs/start/comparison.md, which describes the cases. Exit code: 0 if Holdfast does what that page
says, 2 for a wrong command line, and 1 otherwise.
"""

import argparse
import shutil
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import one_bad_disk
import whole_volumes
from disk_case import Case
from local_cluster import Cluster, Product

PAGE = Path("docs/start/comparison.md")
CLUSTERS_AT_ONCE = 6

# The cases of each table, by the title of its first column.
TABLES = {"what happens to a disk": one_bad_disk.CASES, "what the operator does": whole_volumes.CASES}
NUMBERS = {case: number for number, case in enumerate((case for cases in TABLES.values() for case in cases), 1)}


def run(case: Case, product: Product, logs: Path) -> str:
    if product.name == "etcd" and not case.applies_to_etcd:
        return "does not apply"

    with tempfile.TemporaryDirectory() as folder:
        cluster = Cluster(product, Path(folder), case.size)
        cluster.common_flags = case.flags
        try:
            cluster.start_all()
            return case.course(cluster)
        finally:
            cluster.kill(*cluster.members)
            for log in Path(folder).glob("*.log"):
                shutil.copy(log, logs / f"{NUMBERS[case]}-{product.name}-{log.name}")


def print_tables(selected: list[Case], products: list[Product], logs: Path) -> list[Case]:
    """Runs the cases. Returns those for which the page has another result of Holdfast, the first product."""
    unexpected = []
    with ThreadPoolExecutor(CLUSTERS_AT_ONCE) as pool:
        runs = {case: [pool.submit(run, case, product, logs) for product in products] for case in selected}
        for title, cases in TABLES.items():
            rows = [case for case in cases if case in runs]
            if rows:
                print(f"\n| {title} |", *(f"{product.name} |" for product in products))
                print("| --- |", *("--- |" for _ in products))

            for case in rows:
                results = [future.result() for future in runs[case]]
                print(f"| {case.name} |", *(f"{result} |" for result in results), flush=True)
                if f"| {case.name} | {results[0]} |" not in PAGE.read_text():
                    unexpected.append(case)
    return unexpected


def parse_arguments() -> argparse.Namespace:
    listed = "cases:\n" + "\n".join(f"{number:4}  {case.name}" for case, number in NUMBERS.items())
    parser = argparse.ArgumentParser(
        "ci/bad-disks", description=__doc__, epilog=listed, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("numbers", type=int, nargs="*", metavar="CASE", help="the number of a case (default: all)")
    parser.add_argument("--holdfast", type=Path, required=True, help="the folder with Holdfast's programs")
    parser.add_argument("--etcd", type=Path, required=True, help="the folder with etcd's programs")
    parser.add_argument("--without-etcd", action="store_true", help="run only Holdfast")
    parser.add_argument("--logs", type=Path, default="target/bad-disks", help="the folder for the members' logs")

    arguments = parser.parse_args()
    if not set(arguments.numbers) <= set(NUMBERS.values()):
        parser.error(f"the cases have the numbers 1 to {len(NUMBERS)}")
    return arguments


def main() -> int:
    arguments = parse_arguments()
    arguments.logs.mkdir(parents=True, exist_ok=True)
    products = [Product("Holdfast", arguments.holdfast / "holdfast")]
    if not arguments.without_etcd:
        products.append(Product("etcd", arguments.etcd / "etcd"))

    selected = [case for case, number in NUMBERS.items() if number in arguments.numbers or not arguments.numbers]
    unexpected = [NUMBERS[case] for case in print_tables(selected, products, arguments.logs)]
    if unexpected:
        print(f"{PAGE} has other results for the cases {unexpected}; the logs are in {arguments.logs}", file=sys.stderr)
    return int(bool(unexpected))


if __name__ == "__main__":
    sys.exit(main())
