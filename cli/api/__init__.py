"""The HTTP client of the daemon's API, and the code that chooses which daemon a command talks to."""
