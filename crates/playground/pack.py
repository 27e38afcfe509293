"""pack.py BINDINGS OUTPUT: joins the page of `study serve` and wasm-bindgen's files into one."""

import base64
import gzip
import hashlib
import json
import re
import sys
from pathlib import Path

HERE = Path(__file__).resolve().parent
PAGE = HERE.parent / "cli/src/commands/study/playground"
TEMPLATES = HERE.parent / "lab/templates"


def read(*paths: Path) -> str:
    return "".join(path.read_text(encoding="utf-8") for path in paths)


def inline(page: str, link: str, element: str) -> str:
    if page.count(link) != 1:
        sys.exit(f"playground.html must have exactly one {link}")
    return page.replace(link, element)


def make_script(bindings: Path) -> str:
    worker = read(bindings / "simulator.js", HERE / "src/worker.js")
    module = gzip.compress((bindings / "simulator_bg.wasm").read_bytes(), mtime=0)
    script = f"const WORKER = {json.dumps(worker)};\n"
    script += f'const MODULE = "{base64.b64encode(module).decode()}";\n'
    script += read(TEMPLATES / "future.js", TEMPLATES / "run.js", HERE / "src/ask.js")
    script += read(PAGE / "guide.js", PAGE / "playground.js")
    if markup := re.search("</script|<!--", script, re.IGNORECASE):
        sys.exit(f"an inline script cannot contain {markup[0]}")
    return script


def make_policy(script: str) -> str:
    """Allows no request and no other script. The timeline needs inline styles."""
    digest = base64.b64encode(hashlib.sha256(script.encode()).digest()).decode()
    return (
        f"default-src 'none'; script-src 'sha256-{digest}' 'wasm-unsafe-eval'; worker-src blob:; "
        "style-src 'unsafe-inline'; img-src data:; base-uri 'none'"
    )


def main(bindings: Path, output: Path) -> None:
    script = make_script(bindings)
    policy = f'<meta http-equiv="Content-Security-Policy" content="{make_policy(script)}">'
    style = f"<style>{read(TEMPLATES / 'style.css', PAGE / 'playground.css')}</style>"
    page = read(PAGE / "playground.html")
    page = inline(page, '<link rel="stylesheet" href="style.css">', f"{policy}\n{style}")
    page = inline(page, ' src="script.js">', f">{script}")
    output.parent.mkdir(parents=True, exist_ok=True)
    print(f"{output}: {output.write_bytes(page.encode()):,} bytes")


if __name__ == "__main__":
    main(*map(Path, sys.argv[1:]))
