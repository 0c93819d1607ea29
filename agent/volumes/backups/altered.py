"""Lists the paths that restic will not restore faithfully: ``python altered.py DIRECTORY [--links]``.

restic keeps the names of extended attributes in JSON, which alters bytes that are not UTF-8. Before release 0.16
it also alters the targets of symbolic links, which ``--links`` checks. The output is JSON: the number of such
paths, and the first few of them.
"""

import json
import os
import sys
from collections.abc import Iterator
from contextlib import suppress

_SHOWN, _MAX_CHARS = 3, 200


def _is_utf8(text: str) -> bool:
    try:
        os.fsencode(text).decode()
    except UnicodeError:
        return False
    return True


def _altered(root: str, *, with_links: bool) -> Iterator[str]:
    pending = [root]
    while pending:
        # restic itself reports what cannot be read.
        with suppress(OSError), os.scandir(pending.pop()) as entries:
            for entry in entries:
                texts = [os.readlink(entry)] if with_links and entry.is_symlink() else []
                with suppress(OSError):
                    texts += os.listxattr(entry.path, follow_symlinks=False)
                if not all(map(_is_utf8, texts)):
                    yield os.path.relpath(entry.path, root)
                if entry.is_dir(follow_symlinks=False):
                    pending.append(entry.path)


def main(root: str, *options: str) -> None:
    """Prints, as JSON, how many paths below ``root`` restic would not restore faithfully, and the first few of
    these paths. Such a path has an extended attribute whose name is not UTF-8 or, with the option ``--links``, is
    a symbolic link whose target is not UTF-8.
    """
    count, shown = 0, list[str]()
    for path in _altered(root, with_links="--links" in options):
        count += 1
        if len(shown) < _SHOWN:
            shown.append(os.fsencode(path).decode(errors="backslashreplace")[-_MAX_CHARS:])
    json.dump([count, shown], sys.stdout)


if __name__ == "__main__":
    main(*sys.argv[1:])
