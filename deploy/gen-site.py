"""``make site``: builds the manual with Zensical, as a site that needs neither a server nor a network.

The site replaces the directory ``site`` in ``build/``, or in the directory that the argument names.
"""

import json
import shutil
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

import yaml
from manual.navigation import navigation
from manual.pages import convert_all

ROOT = Path(__file__).resolve().parents[1]
#: The search runs in a worker. Browsers refuse to start a worker from a file: URL, but they start one from a blob.
_WORKER_FROM_BLOB = """
window.Worker = class extends Worker {
  constructor() {
    super(URL.createObjectURL(new Blob([%s], { type: "text/javascript" })));
  }
};
"""


def build(scratch: Path) -> Path:
    """Builds the site below an empty directory, and returns the site's directory."""
    pages, site, settings = scratch / "pages", scratch / "site", scratch / "mkdocs.yml"
    convert_all(ROOT / "README.md", pages)
    shutil.copy(ROOT / "cli/dashboard/static/icon.svg", pages)
    shutil.copy(ROOT / "deploy/manual/tables.css", pages)
    settings.write_text((ROOT / "deploy/manual/settings.yaml").read_text() + yaml.dump({"nav": navigation(ROOT)}))
    if subprocess.run([sys.executable, "-m", "zensical", "build", "--strict"], cwd=scratch).returncode:
        sys.exit("Zensical could not build the site, for the reason above.")
    (worker,) = site.glob("assets/javascripts/workers/*.js")
    (site / "iframe-worker.js").write_text(_WORKER_FROM_BLOB % json.dumps(worker.read_text()))
    return site


def main() -> None:
    output = Path(sys.argv[1] if sys.argv[1:] else ROOT / "build").resolve() / "site"
    with TemporaryDirectory() as scratch:
        site = build(Path(scratch))
        if output.exists():
            shutil.rmtree(output)
        shutil.copytree(site, output)
    print(f"Open {(output / 'index.html').as_uri()}")


if __name__ == "__main__":
    main()
