"""The entry point of the manager process, ``python -m pyswarm.manager``."""

from pyswarm.common.runtime.starting import importing, share_one_arena

if __name__ == "__main__":
    share_one_arena()
    with importing(deferred=["aetcd"]):
        from pyswarm.manager.main import main
    main()
