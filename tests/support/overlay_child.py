"""Runs one host's overlay in a process of its own, which the tests start inside a network namespace.

It reads one JSON command a line, and answers each with one line: ``{"ok": value}`` or ``{"error": text}``.
"""

import asyncio
import faulthandler
import json
import signal
import sys
from pathlib import Path
from typing import Any

import msgspec
import uvloop
from bad_objects import failing_objects, with_bug
from prometheus_client import CollectorRegistry

from pyswarm.common.errors import PyswarmError
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.runtime.log import configure_logging
from pyswarm.overlay.api import (
    EngineView,
    LocalIsolation,
    LocalNetwork,
    Overlay,
    OverlayError,
    OverlayParts,
    Sender,
    TunnelPaths,
    host_routes,
    overlay_mtu,
    remove_leftover_devices,
)
from pyswarm.overlay.etcd.model import EndpointEntry, NetworkEntry, NodeEntry, OverlayState, ServiceEntry, Synced
from pyswarm.overlay.mesh import reconcile
from pyswarm.overlay.mesh.plan import desired_mesh

#: The leader's writes that this host has confirmed.
_CONFIRMED = [(0, 0)]
#: Whether this host has said that it can filter the frames of bridges.
_CAN_FILTER = [True]


def _state(raw: dict[str, Any]) -> OverlayState:
    endpoints = msgspec.convert(raw["endpoints"], list[EndpointEntry])
    return OverlayState(
        nodes={n.node_id: n for n in msgspec.convert(raw["nodes"], list[NodeEntry])},
        networks={n.network_id: n for n in msgspec.convert(raw["networks"], list[NetworkEntry])},
        endpoints={(e.network_id, e.endpoint_id): e for e in endpoints},
        services={s.service_id: s for s in msgspec.convert(raw.get("services", []), list[ServiceEntry])},
        synced=msgspec.convert(raw.get("synced"), Synced | None),
    )


async def _obey(
    overlay: Overlay, parts: OverlayParts, collectors: CollectorRegistry, command: str, value: Any
) -> Any:
    match command:
        case "update":
            overlay.update(_state(value))
        case "bug in the mesh":
            reconcile.desired_mesh = with_bug(desired_mesh, value) if value else desired_mesh
        case "failing":
            return sorted(failing_objects())
        case "confirmed":
            return _CONFIRMED[-1]
        case "can filter":
            return _CAN_FILTER[-1]
        case "move":
            await overlay.move(value)
        case "attach":
            await overlay.attach(msgspec.convert(value, LocalNetwork))
        case "detach":
            await overlay.detach(value)
        case "introduce":
            task_id, addr, egress_addr = value
            overlay.set_client(task_id, [addr], ["net1"], egress_addr=egress_addr)
        case "run":
            task_id, addr, pid = value
            overlay.set_client(task_id, [addr], ["net1"], pid=pid)
        case "sender":
            overlay.set_sender(value[0], msgspec.convert(value[1], Sender))
        case "isolate":
            overlay.set_isolation({"net1": msgspec.convert(value, LocalIsolation)})
            await parts.isolation.confirm("net1", msgspec.convert(value, LocalIsolation).settings)
        case "refusals":
            return msgspec.to_builtins(await overlay.refusals(["net1"]))
        case "forget":
            overlay.forget_client(value)
        case "forget ended":
            await overlay.forget_ended(value)
        case "leave mesh":
            await overlay.leave_mesh()
        case "key":
            assert parts.wireguard is not None
            return parts.wireguard.key
        case "rotate":
            assert parts.wireguard is not None
            parts.wireguard.rotate(delay_s=0)
        case "prune":
            await overlay.prune(value)
        case "leftovers":
            return await remove_leftover_devices()
        case "reconcile":
            if failed := (await parts.forwarding.check()).failed:
                raise OverlayError(failed[0].text)
        case "check":
            return json.loads(msgspec.json.encode(await overlay.check()))
        case "diverting device":
            return overlay.last_paths().host.diverting_device
        case "routes":
            return [[route.subnet, route.device] for route in await asyncio.to_thread(host_routes)]
        case "mtu":
            return await asyncio.to_thread(overlay_mtu, value)
        case "metric":
            name, labels = (value, {}) if isinstance(value, str) else value
            return collectors.get_sample_value(name, labels)
    return None


async def no_engine() -> EngineView:
    """Raises OverlayError in place of querying the engine, which these hosts do not have."""
    raise OverlayError("there is no engine")


async def main(node_id: str, underlay_addr: str, transport: str, directory: str = "") -> None:
    """Runs the overlay, and carries out commands from standard input until that ends. With a ``directory`` for its
    files, the host can run WireGuard.
    """
    collectors = CollectorRegistry()
    # The resync comes later than any test waits, so that repairs can only be due to the kernel's reports.
    parts = OverlayParts(
        node_id=node_id,
        underlay_addr=underlay_addr,
        clock=SystemClock(),
        ask_engine=no_engine,
        collectors=collectors,
        resync_s=3600,
        on_applied=lambda fence, _asked: _CONFIRMED.append(fence),
        on_filtering=_CAN_FILTER.append,
        on_draining=lambda _task_ids: None,
        transport=transport,
        tunnel_paths=TunnelPaths(Path(directory, "key"), Path(directory)) if directory else None,
    )
    overlay = Overlay(parts)
    await overlay.start()
    reader = asyncio.StreamReader(limit=1 << 24)
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), sys.stdin)
    while line := await reader.readline():
        command, value = json.loads(line)
        try:
            answer = {"ok": await _obey(overlay, parts, collectors, command, value)}
        except PyswarmError as exc:
            answer = {"error": str(exc)}
        print(json.dumps(answer), flush=True)
    await overlay.stop()


if __name__ == "__main__":
    faulthandler.register(signal.SIGUSR1, all_threads=True)
    configure_logging("overlay-test")
    uvloop.run(main(*sys.argv[1:]))
