"""Runs the same stories on the last release and the working tree, and prints each difference.

Exits with 1 if there is one that tests/compatibility/intended.txt does not list.
"""

import argparse
import os
import random
import sys
import tempfile
import textwrap
import time
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor, as_completed
from pathlib import Path

from . import cases, certificates, differences, story, versions
from .cases import Case
from .deployment import Files
from .differences import Difference, Findings, Intention, Observations

# A story mostly waits for quarantines.
CASES_PER_CORE = 4
PROGRESS_EVERY = 12


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/compatibility/compare", description=__doc__)

    seed_help = "chooses the pairs; by default, a fresh one"
    parser.add_argument("--seed", type=int, default=random.randrange(10**6), help=seed_help)
    only_help = "runs only cases such as 'mode=off,strict masters=three'"
    parser.add_argument("--only", metavar="CASES", default="", help=only_help)
    jobs = CASES_PER_CORE * len(os.sched_getaffinity(0))
    parser.add_argument("--jobs", type=int, default=jobs, help="how many cases run at once")
    parser.add_argument("--verbose", action="store_true", help="prints every observation")
    return parser.parse_args()


def run_cases(
    options: argparse.Namespace, chosen: list[Case], intentions: list[Intention], scratch: Path
) -> list[Findings]:
    both = [versions.build_last_release(), versions.build_working_tree(scratch / "working-tree")]
    certificates.create(scratch)
    files = Files(scratch, versions.COMPATIBILITY / "fixtures/last-release")

    def run_both(case: Case) -> list[Observations]:
        # At the same time, so that both meet the same load.
        with ThreadPoolExecutor(len(both)) as pair:
            told = list(pair.map(lambda version: story.tell(case, version, files), both))
        if options.verbose:
            for version, observations in zip(both, told, strict=True):
                print_story(version.name, case, observations)
        return told

    confirmed: set[str] = set()
    began = time.monotonic()
    pool = ThreadPoolExecutor(options.jobs)
    try:
        examine = differences.examine
        futures = [pool.submit(examine, case, run_both, intentions, confirmed) for case in chosen]
        for count, future in enumerate(as_completed(futures), 1):
            future.result()
            if count % PROGRESS_EVERY == 0 or count == len(chosen):
                elapsed = time.monotonic() - began
                print(f"{count} of {len(chosen)} cases in {elapsed:.0f} s", flush=True)
        return [future.result() for future in futures]
    finally:
        # After Ctrl-C or an error, only the cases that have begun are finished.
        pool.shutdown(cancel_futures=True)


def print_story(version: str, case: Case, observations: Observations) -> None:
    lines = [f"{version}: {cases.describe([case])}"]
    for step, observation in observations.items():
        lines.append(f"  {step}: {observation.value}")
        lines += [f"      {line}" for line in observation.text.splitlines() if line]
    print("\n".join(lines), flush=True)


def print_differences(label: str, found: list[Difference]) -> None:
    """Prints equal differences once, with what their cases have in common and one example."""
    groups = defaultdict(list)
    for difference in found:
        groups[str(difference)].append(difference)

    for description, group in sorted(groups.items()):
        example = group[0]
        print(f"\n{label}: {description}")
        print(f"  {len(group)} of the cases with {cases.describe([each.case for each in group])}")
        if len(group) > 1:
            print(f"  such as {cases.describe([example.case])}")
        for side, observation in (("old", example.old), ("new", example.new)):
            if observation.text.strip():
                print(f"  {side} said: {textwrap.shorten(observation.text, 300)}")


def main() -> int:
    options = parse_options()
    try:
        chosen = list(filter(cases.Selector(options.only).matches, cases.generate(options.seed)))
        intentions = differences.read_intentions(versions.COMPATIBILITY / "intended.txt")
    except (OSError, ValueError) as error:
        print(error, file=sys.stderr)
        return 2
    if not chosen:
        print(f"the seed {options.seed} has no case with {options.only}", file=sys.stderr)
        return 2

    print(f"comparing the last release with the working tree, --seed {options.seed}", flush=True)
    with tempfile.TemporaryDirectory() as scratch:
        findings = run_cases(options, chosen, intentions, Path(scratch))

    reasons = Counter(intention.reason for found in findings for _, intention in found.intended)
    for reason, count in reasons.items():
        print(f"\nintended, {count} times: {reason}")
    unstable = [difference for found in findings for difference in found.unstable]
    print_differences("not in every run", unstable)
    unintended = [difference for found in findings for difference in found.unintended]
    print_differences("DIFFERENT", unintended)

    failed = sum(bool(found.unintended) for found in findings)
    print(f"\n{len(chosen) - failed} passed, {failed} failed")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
