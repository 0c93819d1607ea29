"""The command ``pyswarm``, killed after the first change that it has not made in an earlier run.

python killed_client.py JOURNAL ARGUMENT...

With $KILL_FROM, it is not killed before a change has that text in its path.
"""

import os
import signal
import sys
from pathlib import Path
from typing import Any

from pyswarm.cli.api.client import Client
from pyswarm.cli.start import main


def kill_after_new_changes(journal: Path) -> None:
    """Patches the API client so that the process kills itself after the first change that ``journal`` does not
    list yet, and adds the change there. Changes are identified by path and name, as IDs differ when an object is
    recreated.
    """
    request = Client.request
    locks: dict[str, str] = {}

    def journalled(
        client: Client, method: str, path: str, query: Any = None, body: Any = None, *rest: Any, **named: Any
    ) -> Any:
        answer = request(client, method, path, query, body, *rest, **named)
        if path.endswith("/lock"):
            locks[path] = query["token"]
        elif method != "GET" and not path.startswith(("/pyswarm/stacks/", "/pyswarm/images/")):
            words = [
                word
                for word in path.split("/")
                if len(word) != 25 and not ("/networks/" in path and len(word) == 64)
            ]
            change = f"{method} {'/'.join(words)} {body.get('Name', '') if isinstance(body, dict) else ''}"
            if change not in journal.read_text().splitlines():
                journal.write_text(f"{journal.read_text()}{change}\n")
                if os.environ.get("KILL_FROM", "") not in journal.read_text():
                    return answer
                for lock, token in locks.items():
                    # Or the next run would wait until it has expired.
                    request(Client(client.host), "DELETE", lock, {"token": token})
                os.kill(os.getpid(), signal.SIGKILL)
        return answer

    Client.request = journalled  # type: ignore[method-assign]


if __name__ == "__main__":
    kill_after_new_changes(Path(sys.argv.pop(1)))
    main()
