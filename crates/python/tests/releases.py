"""The releases, and where their frozen fixtures are."""

from pathlib import Path

FIXTURES = Path(__file__).parents[3] / "tests/compatibility/fixtures"


def releases_since(number):
    """The commits of that release, counted from 1, and of all later ones."""
    lines = (FIXTURES.parent / "releases.txt").read_text().splitlines()
    return [line.split()[0] for line in lines if not line.startswith("#")][number - 1 :]
