"""Takes haproxy and its files from one state to the next."""

from collections.abc import Collection, Mapping
from functools import partial

import msgspec

from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types import DomainOptions
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.proxy import config, hold, plan
from pyswarm.overlay.proxy.options import route_options
from pyswarm.overlay.proxy.process import HaproxyProcess
from pyswarm.overlay.proxy.runtime_api import busy_servers, connect, connections
from pyswarm.overlay.proxy.state import ProxyState, ServerKey

log = get_logger("proxy")

#: Lets the next daemon go on from the same state.
_STATE_FILE = "state.json"
#: Precedes a state with options. After a downgrade, release 0.3 would else serve its routes without them.
_NOT_FOR_0_3 = "options:"
#: Exists while the running haproxy is known to hold what the files say. Has the count of removed certificates.
_IN_SYNC_FILE = "in-sync"
#: haproxy 2.6.12, which Debian 12 has, leaks 20 KB for each certificate that is removed at runtime. After so many,
#: it is reloaded.
MAX_REMOVED_CERTIFICATES = 250


def _protected(state: ProxyState) -> set[tuple[str, str]]:
    """Each protected domain, with a text that changes with its protection."""
    return {
        (str(domain), route_options(backend, state.settings.passwords))
        for backend in state.backends.values()
        if backend.options.is_protected
        for domain in backend.domains
    }


class ProxyReconciler:
    """Changes haproxy through its runtime API. Whenever that is not possible, or it is not known what haproxy
    holds, haproxy reloads its files."""

    def __init__(self, process: HaproxyProcess) -> None:
        self._process = process
        #: What the files say; None without any.
        self.state: ProxyState | None = None
        self._in_sync = False
        #: The protected routes that the running haproxy is known to hold.
        self._protected: set[tuple[str, str]] = set()
        #: From the present worker.
        self._removed_certificates = 0

    def adopt(self) -> None:
        """Takes over the state that an earlier daemon left."""
        try:
            text = (self._process.read(_STATE_FILE) or "").removeprefix(_NOT_FOR_0_3)
            self.state = msgspec.json.decode(text, type=ProxyState)
        except msgspec.DecodeError:
            return
        if (removed := self._process.read(_IN_SYNC_FILE)) is not None:
            self._protected = _protected(self.state)
            self._removed_certificates = int(removed or 0)  # release 0.3 leaves it empty
        # Another release may have written other files for the same state.
        self._in_sync = removed is not None and all(
            self._process.read(name) == text for name, text in config.files(self.state).items()
        )

    @property
    def is_in_sync(self) -> bool:
        """Whether haproxy runs and holds ``state``."""
        return self._in_sync and self._process.running

    async def apply(self, desired: ProxyState, pems: Mapping[str, str]) -> None:
        """Returns once haproxy runs and holds ``desired``. ``pems`` has at least the certificates that change.
        Raises OverlayError."""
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
        """The servers among these that have requests in flight in any worker; none if haproxy does not answer."""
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
        """How many requests each of these backends holds; nothing if haproxy does not answer."""
        if not numbers:
            return {}
        try:
            async with connect(self._process.admin_socket) as api:
                return {number: (await connections(api.ask, number)).get(hold.SERVER, 0) for number in numbers}
        except OverlayError:
            return {}

    async def delete(self, keys: Collection[ServerKey]) -> set[ServerKey]:
        """Deletes withdrawn servers from the running haproxy, and returns those that are gone."""
        if not keys:
            return set()
        try:
            async with connect(self._process.admin_socket) as api:
                return {key for key in keys if await api.delete(key)}
        except OverlayError:
            return set()

    async def stop(self) -> None:
        """Ends haproxy and removes its files. Raises OverlayError."""
        self.state, self._in_sync = None, False
        await self._process.stop()

    async def _reload(self, desired: ProxyState) -> None:
        try:
            await self._process.reload()
        except OverlayError:
            # The worker from before would go on serving those whom the change shuts out.
            if not _protected(desired) <= self._protected:
                await self.stop()
            raise

    def _write(self, desired: ProxyState, pems: Mapping[str, str]) -> None:
        """The order lets a haproxy that is restarted in between find every file that another one names."""
        self._in_sync = False
        self._process.delete(_IN_SYNC_FILE)
        written = {} if self.state is None else self.state.certificates
        for name, version in desired.certificates.items():
            if written.get(name) != version:
                self._process.write(config.certificate_file(name), pems[name])
        for name, text in config.files(desired).items():
            self._process.write(name, text)
        has_options = any(backend.options != DomainOptions() for backend in desired.backends.values())
        self._process.write(
            _STATE_FILE, (_NOT_FOR_0_3 if has_options else "") + msgspec.json.encode(desired).decode()
        )
        for name in written.keys() - desired.certificates.keys():
            self._process.delete(config.certificate_file(name))
        self.state = desired

    async def _change_at_runtime(self, present: ProxyState, desired: ProxyState, pems: Mapping[str, str]) -> bool:
        """Returns False if it takes a reload instead."""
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
