"""The subcommands of ``pyswarm``, with a module or a package for each group."""
