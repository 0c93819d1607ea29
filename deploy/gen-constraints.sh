#!/usr/bin/env bash
# Renews deploy/constraints.txt: the newest versions that pyproject.toml allows, for every Python and platform.
# Given the names of packages, it renews only those, and what they need.
set -euo pipefail
cd "$(dirname "$0")/.."
renewed=("${@/#/--upgrade-package=}")
(($#)) || renewed=(--upgrade)
# pip resolves only for the Python and the platform that it runs on.
tools=$(mktemp -d)
trap 'rm -rf "$tools"' EXIT
.venv/bin/python -m pip install -q --disable-pip-version-check --target "$tools" 'uv~=0.13.15'
"$tools/bin/uv" pip compile --quiet --no-cache --no-config --python .venv/bin/python --universal --python-version 3.11 \
  --all-extras --annotation-style line --custom-compile-command 'make constraints' "${renewed[@]}" \
  --output-file deploy/constraints.txt pyproject.toml
