"""The entry point of the manager process, ``python -m pyswarm.manager``."""

from pyswarm.common.runtime.starting import importing

if __name__ == "__main__":
    with importing():
        from pyswarm.manager.main import main
    main()
