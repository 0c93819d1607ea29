"""Stack files: from YAML to the specs of Docker's API. Only ``load`` reads files.

``document`` parses the text into values that know their line, ``interpolation`` replaces variables, ``shapes`` and
``schema`` say what is allowed where and what it means, ``merge`` combines several files, ``references`` checks
names that must exist, ``support`` refuses what this version does not do, ``convert`` makes the specs.
"""
