"""Helpers that all commands use for their input, output and errors."""
