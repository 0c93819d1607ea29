"""The entry point of ``pyswarmd``."""

from pyswarm.common.runtime.starting import importing


def main() -> None:
    with importing():
        from pyswarm.daemon.main import main as run
    run()
