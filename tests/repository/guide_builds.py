#!/usr/bin/env python3
"""Compiles the Rust examples of the README and the guide as a new user's project would.

Usage: guide_builds.py FOLDER, which has the packaged library. Each line of the manual that installs
the library gets a project of its own, with exactly the features that the line gives.
"""

import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
INSTALL_PAGES = ["README.md", "docs/introduction.md"]
EXAMPLE_PAGES = [*INSTALL_PAGES, "docs/basics.md", "docs/servers.md", "docs/glossary.md"]

# What an excerpt takes from the programs before it.
EXCERPT = """#![allow(unused)]
use std::time::Duration;
async fn report() {{}}
async fn excerpt(redlock: quorumlock::Redlock) -> Result<(), quorumlock::Error> {{
{code}
    Ok(())
}}
fn main() {{}}
"""


def find_programs() -> list[str]:
    text = "".join((ROOT / page).read_text() for page in EXAMPLE_PAGES)
    blocks = re.findall(r"^```rust.*?\n(.*?)^```", text, re.DOTALL | re.MULTILINE)
    return [code if "fn main" in code else EXCERPT.format(code=code) for code in blocks]


def find_installs(page: str) -> list[tuple[str, str]]:
    """The features of the library and those of Tokio, for each install line of the page."""
    text = (ROOT / page).read_text()
    [tokio] = re.findall(r"cargo add tokio -F ([\w,-]+)", text)
    library = r"cargo add (?:--path [\w./]+|--git URL quorumlock)(?: -F ([\w,-]+))?"
    return [(features, tokio) for features in re.findall(library, text)]


def check_project(library: Path, features: str, tokio: str, programs: list[str]) -> None:
    environment = os.environ | {"CARGO_TARGET_DIR": str(ROOT / "target/guide")}
    with tempfile.TemporaryDirectory() as project:

        def cargo(*words: str) -> None:
            subprocess.run(["cargo", "--quiet", *words], cwd=project, env=environment, check=True)

        cargo("init", "--name", "newcomer", "--vcs", "none")
        cargo("add", "--path", str(library), "--features", features)
        cargo("add", "tokio", "--features", tokio)

        folder = Path(project, "src/bin")
        folder.mkdir()
        for number, program in enumerate(programs):
            (folder / f"example_{number}.rs").write_text(program)
        cargo("check", "--bins")


def main() -> None:
    library = Path(sys.argv[1]).resolve()
    programs = find_programs()
    installs = {page: find_installs(page) for page in INSTALL_PAGES}
    if not programs or not all(installs.values()):
        sys.exit("the examples or the install lines were not found")

    for page, lines in installs.items():
        for features, tokio in lines:
            check_project(library, features, tokio, programs)
            print(f"{len(programs)} examples compile with the features {features!r} of {page}")


if __name__ == "__main__":
    main()
