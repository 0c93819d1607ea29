"""The command ``pyswarm``, whose connection breaks once for each change that it requests.

python unanswered_client.py stored|lost ARGUMENT...

With ``stored`` the daemon has answered the request by then. With ``lost`` it has not got it, and the first upload
of each archive is lost too.
"""

import sys
from collections.abc import Mapping

from pyswarm.cli.api.http import HttpConnection, HttpReply, WriteBody
from pyswarm.cli.start import main


def break_connections(*, is_stored: bool) -> None:
    request, upload = HttpConnection.request, HttpConnection.upload
    seen: set[object] = set()

    def broken_request(
        connection: HttpConnection, method: str, target: str, headers: Mapping[str, str], body: bytes | None
    ) -> HttpReply:
        key = (method, target.partition("version=")[0], body)
        if method in ("GET", "HEAD") or key in seen:
            return request(connection, method, target, headers, body)
        seen.add(key)
        if is_stored:
            request(connection, method, target, headers, body).read()
        raise ConnectionResetError

    def broken_upload(
        connection: HttpConnection, method: str, target: str, headers: Mapping[str, str], write_body: WriteBody
    ) -> HttpReply:
        # Every second upload is the repetition of the one before it.
        seen.symmetric_difference_update({"upload"})
        if "/archive" in target and "upload" in seen and not is_stored:
            raise ConnectionResetError
        return upload(connection, method, target, headers, write_body)

    HttpConnection.request = broken_request  # type: ignore[assignment]
    HttpConnection.upload = broken_upload  # type: ignore[assignment]


if __name__ == "__main__":
    break_connections(is_stored=sys.argv.pop(1) == "stored")
    main()
