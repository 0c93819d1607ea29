"""The steps of ``up`` for a project's data: choosing its hosts, guarding it, and sending its directories."""
