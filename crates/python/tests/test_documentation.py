"""The manual's snippets and the Celery example."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

import demo
import servers

PAGE = (Path(__file__).parents[3] / "docs/python.md").read_text()
README = (Path(__file__).parents[3] / "README.md").read_text()
QUIET = "import logging; logging.disable()"


def test_snippets_run(program):
    snippets = "".join(re.findall(r"tests run it -->\n```python\n(.*?)```", PAGE, re.DOTALL))
    with servers.redis() as master:
        code, urls = re.subn(r"redis://[\w.:]+", master.url, snippets)
        assert urls == 1
        program(code + "pay(1); asyncio.run(transfer())", before=QUIET).finish(
            "charging\nreporting\nbacking up\nleading in term 1\ncancelled if the lock is lost\n"
        )


def test_readme_program_runs(program):
    (code,) = re.findall(r"```python\n(.*?)```", README, re.DOTALL)
    with servers.redis() as master:
        code, urls = re.subn(r"redis://[\w.:]+", master.url, code)
        assert urls == 1
        program(code, before=QUIET).finish("charging\n")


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
