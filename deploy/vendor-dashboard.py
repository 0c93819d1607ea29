#!/usr/bin/env python3
"""Copies the dashboard's libraries from npm into ``cli/dashboard/static/vendor``, with their licences.

The copies are committed, so only changing a version needs npm. ``npm view NAME@VERSION dist.integrity``
prints a checksum.
"""

import base64
import hashlib
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

VENDOR = Path(__file__).resolve().parents[1] / "cli/dashboard/static/vendor"
#: For each package: the checksum of its archive, and the names that its files get.
PACKAGES = {
    "preact@11.3.0": (
        "sha512-wVrk8JgYg6prRFvdGssPI+ZDFNKc5sAlihtovQ/9ZiLYgqctQMGCzlXuPUeYuAO7WwjTPLhvsrD+xMrHZqdKfg==",
        {"dist/preact.mjs": "preact.js", "hooks/dist/hooks.mjs": "preact-hooks.js"},
    ),
    "htm@3.1.1": (
        "sha512-983Vyg8NwUE7JkZ6NmOqpCZ+sh1bKv2iYTlUkzlWmA5JD2acKoxd4KVxbMmxX/85mtfdnDmTFoNKcg5DGAvxNQ==",
        {"dist/htm.mjs": "htm.js"},
    ),
    "uplot@1.6.32": (
        "sha512-KIMVnG68zvu5XXUbC4LQEPnhwOxBuLyW1AHtpm6IKTXImkbLgkMy+jabjLgSLMasNuGGzQm/ep3tOkyTxpiQIw==",
        {"dist/uPlot.esm.js": "uplot.js", "dist/uPlot.min.css": "uplot.css"},
    ),
    "@xterm/xterm@6.0.0": (
        "sha512-TQwDdQGtwwDt+2cgKDLn0IRaSxYu1tSUjgKarSDkUM0ZNiSRXFpjxEsvc/Zgc5kq5omJ+V0a8/kIM2WD3sMOYg==",
        {"lib/xterm.mjs": "xterm.js", "css/xterm.css": "xterm.css"},
    ),
    "@xterm/addon-fit@0.11.0": (
        "sha512-jYcgT6xtVYhnhgxh3QgYDnnNMYTcf8ElbxxFzX0IZo+vabQqSPAjC3c1wJrKB5E19VwQei89QCiZZP86DCPF7g==",
        {"lib/addon-fit.mjs": "xterm-fit.js"},
    ),
}


def unpack(package: str, integrity: str, directory: Path) -> Path:
    """Downloads and verifies a package; returns the directory of its files."""
    packed = subprocess.run(
        ["npm", "pack", "--silent", package], cwd=directory, check=True, stdout=subprocess.PIPE
    )
    archive = directory / packed.stdout.decode().strip()
    if integrity != "sha512-" + base64.b64encode(hashlib.sha512(archive.read_bytes()).digest()).decode():
        sys.exit(f"{package} does not have the checksum that is pinned in {__file__}")
    with tarfile.open(archive) as tar:
        tar.extractall(directory)  # noqa: S202 - verified above
    return directory / "package"


def for_browsers(text: str) -> str:
    """Returns a library's source with the import of preact made relative and source map comments removed. A
    browser cannot resolve a package's name, and source maps are not copied.
    """
    return re.sub(r"(?m)^//# sourceMappingURL=.*\n?", "", text).replace('from"preact"', 'from"./preact.js"')


def main() -> None:
    """Downloads the pinned packages, and replaces the vendor directory with their files, licences and
    checksums.
    """
    files = {"LICENSES.txt": ""}
    for package, (integrity, names) in PACKAGES.items():
        with tempfile.TemporaryDirectory() as directory:
            root = unpack(package, integrity, Path(directory))
            files |= {name: for_browsers((root / path).read_text()) for path, name in names.items()}
            licence = (root / "LICENSE").read_text().strip()
            files["LICENSES.txt"] += f"===== {package}: {', '.join(names.values())} =====\n\n{licence}\n\n"
    shutil.rmtree(VENDOR, ignore_errors=True)
    VENDOR.mkdir()
    for name, text in files.items():
        (VENDOR / name).write_text(text)
    sums = (f"{hashlib.sha256(text.encode()).hexdigest()}  {name}\n" for name, text in sorted(files.items()))
    (VENDOR / "SHA256SUMS.txt").write_text("".join(sums))


if __name__ == "__main__":
    main()
