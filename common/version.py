"""The release this code belongs to. ``pyproject.toml`` takes it from here."""

VERSION = "0.11.0"
