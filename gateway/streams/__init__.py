"""Responses that stay open: events, logs, and the raw streams of exec and attach."""
