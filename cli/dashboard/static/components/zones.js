// The DNS zones in which the swarm keeps the records of its domains.

import { useApi } from "../lib/api.js";
import { sentenceCase } from "../lib/format.js";
import { html } from "../lib/ui.js";
import { Card, Empty, Loaded } from "./page.js";
import { Ago, Badge } from "./parts.js";
import { Table } from "./table.js";

/** How often the zones are polled, as a zone's state changes without an event. */
const INTERVAL_MS = 5000;

function badge(zone) {
  if (zone.Error) return html`<${Badge} tone="error">failing<//>`;
  if (zone.Warnings.length) return html`<${Badge} tone="warning">warning<//>`;
  if (!zone.CheckedAt) return html`<${Badge} tone="busy">updating<//>`;
  return html`<${Badge} tone="ok">up to date<//>`;
}

function state(zone) {
  const problems = [zone.Error, ...zone.Warnings].filter(Boolean);
  return html`${badge(zone)}${problems.map((text) => html`<p class="long">${sentenceCase(text)}</p>`)}`;
}

function publishedHosts(zone) {
  const hosts = zone.Hosts.filter((host) => host.Published);
  return hosts.map((host) => host.Hostname).join(", ") || "–";
}

const COLUMNS = [
  { title: "Zone", cell: (zone) => html`<strong>${zone.Name}</strong>` },
  { title: "State", cell: state },
  { title: "Provider", wide: true, cell: (zone) => zone.Provider },
  { title: "Domains", wide: true, numeric: true, cell: (zone) => zone.Names.length },
  { title: "Hosts in its records", cell: publishedHosts },
  { title: "Checked", wide: true, cell: (zone) => html`<${Ago} time=${zone.CheckedAt} />` },
];

export function Zones() {
  const result = useApi("/pyswarm/zones", { everyMs: INTERVAL_MS });
  return html`
    <${Card} title="DNS zones" flush>
      <${Loaded} result=${result}>${(zones) => html`
        <${Table} label="DNS zones" rows=${zones} rowKey=${(zone) => zone.Name} columns=${COLUMNS}
          empty=${html`
            <${Empty} title="No DNS zones" command="pyswarm domain zone add --help">
              With access to your zone, the swarm keeps the records of its domains, and removes the address of a lost host.
            <//>`} />`}
      <//>
    <//>`;
}
