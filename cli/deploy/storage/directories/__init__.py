"""Fills the volumes of a project's ``./directories`` that services write to, and sends later edits to them."""
