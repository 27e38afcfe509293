"""Where the releases' fixtures are."""

from pathlib import Path

FIXTURES = Path(__file__).parents[3] / "tests/compatibility/fixtures"
