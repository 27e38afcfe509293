"""The manual's snippets and the Celery example."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

import demo
import servers

ROOT = Path(__file__).parents[3]
README = (ROOT / "README.md").read_text()

PROGRAM = re.compile(
    r"<!-- needs: server -->\n```python\n(.*?)```\n(?:\n```text\n(.*?)```)?", re.DOTALL
)
PAGES_WITH_PROGRAMS = [
    page
    for page in [ROOT / "README.md", *sorted(ROOT.glob("docs/*.md"))]
    if PROGRAM.search(page.read_text())
]
SEPARATOR = "@@ next block"


@pytest.mark.parametrize("page", PAGES_WITH_PROGRAMS, ids=lambda page: page.name)
def test_programs_for_your_own_server_run(page, tmp_path):
    """A page's blocks run as one program. A text block that directly follows one is its output."""
    blocks = PROGRAM.findall(page.read_text())
    code = f"\nprint({SEPARATOR!r})\n".join(code for code, _ in blocks)

    with servers.redis() as master:
        script = tmp_path / "page.py"
        script.write_text(code.replace("redis://localhost:6379", master.url))
        variables = os.environ | {"QUORUMLOCK_MASTERS": master.url}
        result = subprocess.run(
            [sys.executable, script], env=variables, cwd=tmp_path, capture_output=True, text=True
        )
    assert result.returncode == 0, result.stderr

    outputs = result.stdout.split(f"{SEPARATOR}\n")
    for (code, quoted), output in zip(blocks, outputs, strict=True):
        pattern = ".*".join(map(re.escape, quoted.split("…")))
        assert not quoted or re.fullmatch(pattern, output), f"{code}\nprinted:\n{output}"


@pytest.mark.timeout(300)
@pytest.mark.parametrize("pool", ["prefork", pytest.param("threads", marks=pytest.mark.wide)])
def test_celery_charges_as_documented(pool):
    assert demo.POOLS == ["prefork", "threads"]
    command = [sys.executable, demo.__file__, pool]
    result = subprocess.run(command, stdout=subprocess.PIPE, text=True)
    assert result.returncode == 0, result.stdout
    assert "1 (StaleFence)" in result.stdout
    for fault, charges in demo.EXPECTED.items():
        row = "then resumes" if fault == "paused worker" else "shutting down"
        assert " | ".join([row, *({1: "once", 2: "twice"}[count] for count in charges)]) in README
