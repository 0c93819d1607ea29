// Shows the network path between each pair of hosts: as a graph for a few hosts or a matrix for more, and as a table.
// Below that, it lists what isolated networks have refused.

import { Card, Empty, Loaded, Page } from "../components/page.js";
import { Ago, Badge, Command } from "../components/parts.js";
import { compare, Table } from "../components/table.js";
import { useApi } from "../lib/api.js";
import { capitalized, count, plural } from "../lib/format.js";
import { href, setQuery } from "../lib/router.js";
import { html, useEffect, useMemo, useRef, useState, useStylesheet } from "../lib/ui.js";

const MAX_GRAPH_HOSTS = 12;
const NAMED_HOSTS = 4;
const NAMES = { vxlan: "VXLAN", udp: "VXLAN in user space", routed: "routed", wireguard: "WireGuard", relayed: "relayed" };
/** A path with several transports is drawn as the first of these that it has. */
const STYLES = ["relayed", "wireguard", "routed", "vxlan"];
const UNKNOWN = { label: "no result", style: "unknown" };

function describe({ Transports, Error }) {
  const label = Transports.map((name) => NAMES[name] ?? name).join(" + ");
  if (Error) return { label: `${label ? `${label} fails` : "fails"}: ${Error}`, style: "failing" };
  return { label, style: STYLES.find((name) => Transports.includes(name)) ?? "vxlan" };
}

/**
 * Builds the map's model from the API's answer: the hosts sorted by name, and the kinds of path with their counts.
 * `host.to[i]` is the index in `kinds` of the path to the host at position `i`.
 */
function modelOf({ Kinds, Nodes }) {
  const kinds = [UNKNOWN, ...Kinds.map(describe)].map((kind) => ({ ...kind, total: 0 }));
  const order = Nodes.map((_, index) => index).sort((a, b) => compare(Nodes[a].Hostname, Nodes[b].Hostname));
  const hosts = order.map((index, position) => {
    const { NodeID, Hostname, Error, To } = Nodes[index];
    const given = atob(To);
    const host = { id: NodeID, name: Hostname, error: Error, position, to: new Uint8Array(order.length), groups: new Map(), failing: 0, unreached: 0 };
    order.forEach((other, column) => {
      if (other === index) return;
      const number = (host.to[column] = given.charCodeAt(other) || 0);
      kinds[number].total++;
      const group = host.groups.get(number) ?? host.groups.set(number, { kind: kinds[number], total: 0, names: [] }).get(number);
      if (group.total++ < NAMED_HOSTS) group.names.push(Nodes[other].Hostname);
    });
    return host;
  });
  for (const host of hosts) {
    host.to.forEach((number, column) => {
      if (kinds[number].style !== "failing") return;
      host.failing++;
      hosts[column].unreached++;
    });
  }
  return { kinds, hosts };
}

const Key = ({ kind }) => html`<svg class="map-key" viewBox="0 0 26 8" aria-hidden="true"><line class="path ${kind.style}" x1="1" y1="4" x2="25" y2="4" /></svg>`;

/**
 * Renders the hosts on a ring, with a line between each pair. Each half of a line shows the path from the host at its
 * end.
 */
function Graph({ model: { kinds, hosts }, chosen }) {
  const point = ({ position }, radius) => {
    const angle = (2 * Math.PI * position) / hosts.length - Math.PI / (hosts.length === 2 ? 1 : 2);
    return [Math.cos(angle) * radius * 1.25, Math.sin(angle) * radius];
  };
  const half = (from, to) => {
    const [[x1, y1], [x2, y2], kind] = [point(from, 130), point(to, 130), kinds[from.to[to.position]]];
    return html`
      <line class="path ${kind.style} ${chosen && chosen !== from && chosen !== to ? "faint" : ""}" x1=${x1} y1=${y1} x2=${(x1 + x2) / 2} y2=${(y1 + y2) / 2}>
        <title>${from.name} to ${to.name}: ${kind.label}</title>
      </line>`;
  };
  const dot = (host) => {
    const [x, y] = point(host, 130);
    const side = Math.abs(x) < 1 ? 0 : Math.sign(x);
    return html`
      <g class="map-host ${host.error ? "silent" : ""} ${host === chosen ? "chosen" : ""}" onClick=${() => setQuery({ from: host === chosen ? null : host.id })}>
        <title>${host.name}${host.error && `: ${host.error}`}</title>
        <circle cx=${x} cy=${y} r="11" />
        <text x=${x + side * 18} y=${y + (side ? 5 : y < 0 ? -20 : 30)} text-anchor=${["end", "middle", "start"][side + 1]}>${host.name.length > 14 ? `${host.name.slice(0, 13)}…` : host.name}</text>
      </g>`;
  };
  return html`
    <svg class="map-graph" viewBox="-290 -170 580 ${hosts.length === 3 ? 275 : 340}" role="img" aria-label="The paths between hosts, as in the table below">
      ${hosts.flatMap((from) => hosts.filter((to) => to !== from).map((to) => half(from, to)))}
      ${hosts.map(dot)}
    </svg>`;
}

/**
 * Renders the paths on a canvas, with a row for each source and a column for each target. Failures are drawn last and
 * larger, so that a single one shows among a million cells.
 */
function Matrix({ model }) {
  const { kinds, hosts } = model;
  const canvas = useRef();
  const [pair, setPair] = useState(null);
  useEffect(() => {
    const draw = () => {
      const cell = Math.ceil(1000 / hosts.length);
      const size = cell - (cell > 8 ? Math.ceil(cell / 12) : 0);
      canvas.current.width = canvas.current.height = cell * hosts.length;
      const context = canvas.current.getContext("2d");
      const colours = getComputedStyle(document.documentElement);
      const paint = (isWanted, margin) => hosts.forEach(({ to }, row) => {
        for (let start = 0, end = 1; start < to.length; start = end++) {
          while (size === cell && to[end] === to[start]) end++;
          const { style } = kinds[to[start]];
          if (!isWanted(style)) continue;
          context.fillStyle = palette[style];
          context.fillRect(start * cell - margin, row * cell - margin, (end - start - 1) * cell + size + 2 * margin, size + 2 * margin);
        }
      });
      const variables = { vxlan: "accent", routed: "ok", wireguard: "violet", relayed: "warning", failing: "error", unknown: "border" };
      const palette = Object.fromEntries(Object.entries(variables).map(([style, name]) => [style, colours.getPropertyValue(`--${name}`)]));
      context.globalAlpha = 0.45;
      paint((style) => style !== "failing", 0);
      context.globalAlpha = 1;
      paint((style) => style === "failing", Math.max(3 - cell, 0));
    };
    draw();
    const theme = new MutationObserver(draw);
    theme.observe(document.documentElement, { attributeFilter: ["data-theme"] });
    return () => theme.disconnect();
  }, [model]);
  const pairAt = ({ offsetX, offsetY, target }) =>
    [offsetY, offsetX].map((offset) => Math.max(Math.min(Math.floor((offset / target.clientWidth) * hosts.length), hosts.length - 1), 0));
  const [from, to] = pair?.map((position) => hosts[position]) ?? [];
  return html`
    <figure class="map-matrix">
      <canvas ref=${canvas} role="img" aria-label="The paths between hosts, as in the table below" onMouseLeave=${() => setPair(null)}
        onMouseMove=${(event) => setPair(pairAt(event))} onClick=${(event) => setQuery({ from: hosts[pairAt(event)[0]].id, q: null })} />
      <figcaption class="muted">
        ${from && to && from !== to ? `${from.name} to ${to.name}: ${kinds[from.to[to.position]].label}` : "Each row is from a host, and each column to one, in the order of their names."}
      </figcaption>
    </figure>`;
}

const hostLink = (host) => html`<a href=${href("/map", { from: host.id })}>${host.name}</a>`;
const pathText = (kind) => html`<span class="map-path ${kind.style}"><${Key} kind=${kind} />${capitalized(kind.label)}</span>`;

function stateOf(host, others) {
  if (host.error) return html`<${Badge} tone="error">${host.error}<//>`;
  if (host.failing) return html`<${Badge} tone="error">cannot reach ${count(host.failing)} of ${count(others)}<//>`;
  if (host.unreached) return html`<${Badge} tone="error">not reached by ${count(host.unreached)}<//>`;
  return host.groups.get(0)?.total === others ? html`<${Badge} tone="busy">not probed yet<//>` : html`<${Badge} tone="ok">ok<//>`;
}

function Hosts({ model: { hosts } }) {
  const trouble = (host) => (host.error ? hosts.length * 2 : host.failing + host.unreached);
  const groups = (host) => [...host.groups.values()].map(({ kind, total, names }) => html`
    <div>${pathText(kind)} <span class="muted">to ${total > NAMED_HOSTS ? plural(total, "host") : names.join(", ")}</span></div>`);
  const columns = [
    { title: "From", sort: (host) => host.name, cell: hostLink },
    { title: "State", sort: (host) => -trouble(host), cell: (host) => stateOf(host, hosts.length - 1) },
    { title: "Paths", cell: (host) => !host.error && groups(host) },
  ];
  return html`
    <${Card} flush>
      <${Table} label="hosts" rows=${hosts.toSorted((a, b) => trouble(b) - trouble(a))} rowKey=${(host) => host.id} columns=${columns}
        search=${(host) => `${host.name} ${[...host.groups.values()].map((group) => group.kind.label).join(" ")}`} />
    <//>`;
}

function Peers({ model: { kinds, hosts }, host }) {
  const rows = hosts.filter((peer) => peer !== host).map((peer) => ({ peer, out: kinds[host.to[peer.position]], back: kinds[peer.to[host.position]] }));
  const failures = (row) => (row.out.style === "failing") + (row.back.style === "failing");
  const columns = [
    { title: "Host", sort: (row) => row.peer.name, cell: (row) => hostLink(row.peer) },
    { title: `From ${host.name}`, sort: (row) => row.out.label, cell: (row) => pathText(row.out) },
    { title: `To ${host.name}`, sort: (row) => row.back.label, cell: (row) => pathText(row.back) },
  ];
  const actions = html`<a class="button" href=${href(`/nodes/${host.id}`)}>Open the node</a><a class="button" href=${href("/map")}>All hosts</a>`;
  return html`
    <${Card} flush title="Paths of ${host.name}" actions=${actions}>
      <${Table} label="paths" rows=${rows.sort((a, b) => failures(b) - failures(a))} rowKey=${(row) => row.peer.id} columns=${columns}
        search=${(row) => `${row.peer.name} ${row.out.label} ${row.back.label}`} />
    <//>`;
}

function Paths({ model, chosen }) {
  const isFailing = model.hosts.some((host) => host.failing);
  return html`
    <${Card}>
      <div class="map">
        <${model.hosts.length > MAX_GRAPH_HOSTS ? Matrix : Graph} model=${model} chosen=${chosen} />
        <div class="map-side">
          <h2>${plural(model.hosts.length, "host")}</h2>
          <ul>${model.kinds.filter((kind) => kind.total).map((kind) => html`<li>${pathText(kind)}<span class="muted">${plural(kind.total, "path")}</span></li>`)}</ul>
          ${isFailing && html`<p class="notice error">If both hosts of a failing path are up, a firewall probably drops the tunnel's UDP packets. <code>pyswarm doctor</code> on them names the ports.</p>`}
          <p class="muted">Each host probes the others about every 30 seconds. To probe now, with full-size packets, and to repair:</p>
          <${Command} text="pyswarm network check" />
        </div>
      </div>
    <//>
    ${chosen ? html`<${Peers} key=${chosen.id} model=${model} host=${chosen} />` : html`<${Hosts} model=${model} />`}`;
}

/** Renders the packets between projects that isolated networks have refused, or nothing if there are none. */
function Refusals() {
  const { data } = useApi("/pyswarm/networks/refused", { everyMs: 10000 });
  if (!data?.Refusals.length) return null;
  const party = (name) => name || html`<span class="muted">another project</span>`;
  const columns = [
    { title: "Network", sort: (row) => row.Network, cell: (row) => html`${row.Network} ${row.Mode === "report" && html`<${Badge}>only reported<//>`}` },
    { title: "Source", sort: (row) => row.Source, cell: (row) => party(row.Source) },
    { title: "Target", sort: (row) => row.Target, cell: (row) => party(row.Target) },
    { title: "Port", sort: (row) => row.Port, cell: (row) => (row.Port ? `${row.Port}/${row.Protocol}` : row.Protocol) },
    { title: "Packets", numeric: true, sort: (row) => row.Count, cell: (row) => count(row.Count) },
    { title: "Last", sort: (row) => Date.parse(row.Last), cell: (row) => html`<${Ago} time=${row.Last} />` },
  ];
  return html`
    <${Card} flush title="Refused between projects">
      ${data.Warnings.map((warning) => html`<p class="notice">${capitalized(warning)}.</p>`)}
      <${Table} label="refusals" rows=${data.Refusals} columns=${columns}
        rowKey=${(row) => [row.Network, row.Source, row.Target, row.Protocol, row.Port].join()} />
    <//>`;
}

export function HostMap({ query }) {
  useStylesheet("views/map.css");
  const result = useApi("/pyswarm/networks/paths", { everyMs: 10000 });
  const model = useMemo(() => result.data && modelOf(result.data), [result.data]);
  return html`
    <${Page} title="Map">
      <${Loaded} result=${result}>${() => (model.hosts.length > 1
        ? html`<${Paths} model=${model} chosen=${model.hosts.find((host) => host.id === query.from)} />`
        : html`<${Card}><${Empty} title="This swarm has one host" command="pyswarm node add USER@HOST">Add another, and this map shows how they reach each other.<//><//>`)}
      <//>
      <${Refusals} />
    <//>`;
}
