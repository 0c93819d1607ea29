"""The commands of ``pyswarm compose`` that look at the containers of a project's tasks, or copy files to and from
them.
"""
