"""Applies a desired state to haproxy: writes its files, and then starts it, changes it at runtime, or reloads
it.
"""

from collections.abc import Collection, Mapping
from functools import partial

import msgspec

from pyswarm.common.runtime.failures import Containment
from pyswarm.common.runtime.log import get_logger
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.linux.tcp_sockets import can_abort_connections
from pyswarm.overlay.proxy import config, hold, plan
from pyswarm.overlay.proxy.lost_tasks import abort_direct_requests
from pyswarm.overlay.proxy.options import route_options
from pyswarm.overlay.proxy.process import HaproxyProcess
from pyswarm.overlay.proxy.runtime_api import busy_servers, connect, connections
from pyswarm.overlay.proxy.state import ProxyState, ServerKey

log = get_logger("proxy")

#: The file with the current `ProxyState`, from which the next daemon continues.
_STATE_FILE = "state.json"
#: Releases up to 0.9 begin a state file that has domain options with this prefix. Release 0.10 leaves such a
#: file as it is until the proxy's state changes.
_FORMER_STATE_PREFIX = "options:"
#: The file that exists while the running haproxy is known to match its files. It holds the count of removed
#: certificates.
_IN_SYNC_FILE = "in-sync"
#: haproxy 2.6.12, which Debian 12 has, leaks 20 KB for each certificate that is removed at runtime. After more
#: than this many removals, haproxy is reloaded, whatever its release.
MAX_REMOVED_CERTIFICATES = 250


def _protected(state: ProxyState) -> set[tuple[str, str]]:
    """Returns each domain that has an allowlist or a password, paired with its encoded options, which change when
    its protection does.
    """
    return {
        (str(domain), route_options(backend, state.settings.passwords))
        for backend in state.backends.values()
        if backend.options.is_protected
        for domain in backend.domains
    }


class ProxyReconciler:
    """Brings haproxy and its files to a desired state. It uses the runtime API where possible, and reloads haproxy
    otherwise, or when haproxy's current state is not known.
    """

    def __init__(self, process: HaproxyProcess) -> None:
        self._process = process
        #: Whether the kernel can abort connections, on which the direct path depends with most haproxy releases.
        self._can_abort = can_abort_connections()
        #: The state that haproxy's files describe; None until a state was written or read, and after `stop`.
        self.state: ProxyState | None = None
        self._in_sync = False
        #: The protected routes that the running haproxy is known to hold.
        self._protected: set[tuple[str, str]] = set()
        #: How many certificates were removed from the current worker.
        self._removed_certificates = 0
        self._rendered: tuple[ProxyState, dict[str, str]] | None = None

    def files(self, state: ProxyState) -> dict[str, str]:
        """Returns the texts of haproxy's files for ``state``, by name. The last result is cached."""
        if self._rendered is None or self._rendered[0] != state:
            self._rendered = state, config.files(state, can_abort=self._can_abort)
        return self._rendered[1]

    def adopt(self) -> None:
        """Loads the proxy's state from the files that an earlier daemon left, and finds out whether haproxy is in
        sync with it.
        """
        with Containment("overlay.proxy-adoption", None):
            self._convert_state_file()
        try:
            self.state = msgspec.json.decode(self._process.read(_STATE_FILE) or "", type=ProxyState)
        except msgspec.DecodeError:
            return
        # One bad backend must not end the daemon's start. haproxy then counts as out of sync, and is reloaded.
        with Containment("overlay.proxy-adoption", None):
            if (removed := self._process.read(_IN_SYNC_FILE)) is not None:
                self._protected = _protected(self.state)
                self._removed_certificates = int(removed)
                # Another release may have written other files for the same state.
                files = self.files(self.state)
                self._in_sync = all(self._process.read(name) == files[name] for name in files)

    def _convert_state_file(self) -> None:
        """Rewrites a state file of release 0.9 in today's form, which the previous release reads too."""
        text = self._process.read(_STATE_FILE) or ""
        if text.startswith(_FORMER_STATE_PREFIX):
            self._process.write(_STATE_FILE, text.removeprefix(_FORMER_STATE_PREFIX))

    @property
    def is_in_sync(self) -> bool:
        """Whether haproxy runs and is known to have ``state`` applied."""
        return self._in_sync and self._process.running

    async def apply(self, desired: ProxyState, pems: Mapping[str, str]) -> None:
        """Writes the files for ``desired``, and starts, changes or reloads haproxy. Returns once haproxy serves
        that state.

        ``pems`` has the PEM texts of at least the certificates that change. Raises OverlayError.
        """
        present = self.state if self.is_in_sync else None
        if present == desired:
            return
        self._write(desired, pems)
        if not self._process.running:
            await self._process.start()
            self._removed_certificates = 0
        elif present is None or not await self._change_at_runtime(present, desired, pems):
            await self._reload(desired)
            self._removed_certificates = 0
            log.info("reloaded the proxy", services=len(desired.backends))
        self._process.write(_IN_SYNC_FILE, str(self._removed_certificates))
        self._in_sync, self._protected = True, _protected(desired)

    async def busy(self, keys: Collection[ServerKey]) -> set[ServerKey]:
        """Returns the servers among ``keys`` (backend number and server name) that have requests in flight in any
        haproxy worker, or none if haproxy does not answer. WebSockets do not count.
        """
        if not keys:
            return set()
        try:
            async with connect(self._process.admin_socket) as api:
                busy = await busy_servers(api.ask, keys)
        except OverlayError:
            return set()
        for worker in await self._process.old_workers():
            busy |= await busy_servers(partial(self._process.ask_worker, worker), keys)
        return busy

    async def held(self, numbers: Collection[int]) -> dict[int, int]:
        """Returns, for each of these backend numbers, how many requests are held until a task is ready. The result
        is empty if haproxy does not answer.
        """
        if not numbers:
            return {}
        try:
            async with connect(self._process.admin_socket) as api:
                return {number: (await connections(api.ask, number)).get(hold.SERVER, 0) for number in numbers}
        except OverlayError:
            return {}

    async def delete(self, keys: Collection[ServerKey]) -> set[ServerKey]:
        """Deletes the servers ``keys`` (backend number and server name), which must already be disabled, from
        haproxy's current worker, and cuts off their requests there. Old workers from before a reload are left
        alone. Returns the servers that are gone, or none if haproxy does not answer.
        """
        if not keys or self.state is None:
            return set()
        servers = {(number, name): self.state.withdrawn[number][name].server for number, name in keys}
        try:
            if self._can_abort:
                # This has a connection of its own, as a question that has timed out leaves its answer there.
                async with connect(self._process.admin_socket) as api:
                    await abort_direct_requests(api, servers)
            async with connect(self._process.admin_socket) as api:
                return {key for key in keys if await api.delete(key)}
        except OverlayError:
            return set()

    async def stop(self) -> None:
        """Ends haproxy and removes its files. Raises OverlayError."""
        self.state, self._in_sync = None, False
        await self._process.stop()

    async def _reload(self, desired: ProxyState) -> None:
        """Reloads haproxy. Raises OverlayError if that fails.

        A failed reload also stops haproxy if ``desired`` has a domain with an allowlist or password that the
        running haproxy is not known to serve with the same options and users. Otherwise the previous worker could
        go on serving clients who should be shut out.
        """
        try:
            await self._process.reload()
        except OverlayError:
            # The previous worker would go on serving the clients whom the change shuts out.
            if not _protected(desired) <= self._protected:
                await self.stop()
            raise

    def _write(self, desired: ProxyState, pems: Mapping[str, str]) -> None:
        """Writes haproxy's files and the state file for ``desired``, and deletes the certificates that are no
        longer needed.

        The order ensures that a haproxy that is restarted in between finds every file that another file names.
        """
        self._in_sync = False
        self._process.delete(_IN_SYNC_FILE)
        written = {} if self.state is None else self.state.certificates
        for name, version in desired.certificates.items():
            if written.get(name) != version:
                self._process.write(config.certificate_file(name), pems[name])
        for name, text in self.files(desired).items():
            self._process.write(name, text)
        self._process.write(_STATE_FILE, msgspec.json.encode(desired).decode())
        for name in written.keys() - desired.certificates.keys():
            self._process.delete(config.certificate_file(name))
        self.state = desired

    async def _change_at_runtime(self, present: ProxyState, desired: ProxyState, pems: Mapping[str, str]) -> bool:
        """Changes the running haproxy from ``present`` to ``desired`` through its runtime API. Returns False if a
        reload is needed instead, also because a command has failed.
        """
        self._removed_certificates += len(present.certificates.keys() - desired.certificates.keys())
        if plan.needs_reload(present, desired) or self._removed_certificates > MAX_REMOVED_CERTIFICATES:
            return False
        try:
            async with connect(self._process.admin_socket) as api:
                for command in plan.commands(present, desired, pems):
                    await api.run(command)
        except OverlayError as exc:
            log.warning("cannot change the proxy without a reload", reason=str(exc))
            return False
        return True
