"""Starts the daemon for ``python -m pyswarm.daemon``."""

from pyswarm.daemon.start import main

if __name__ == "__main__":
    main()
