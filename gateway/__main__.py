"""Starts the gateway for ``python -m pyswarm.gateway``."""

from pyswarm.common.runtime.starting import importing

if __name__ == "__main__":
    with importing():
        from pyswarm.gateway.main import main
    main()
