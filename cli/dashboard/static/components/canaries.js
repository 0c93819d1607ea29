// Lists the updates whose canaries await promotion.

import { href } from "../lib/router.js";
import { html } from "../lib/ui.js";
import { Card } from "./page.js";
import { Ago, Command } from "./parts.js";
import { Table } from "./table.js";

const figures = ({ Version, Requests, Errors, ErrorShare, P95Ms }) => [
  `${Version}: ${Requests} ${Requests === 1 ? "request" : "requests"}`,
  Requests > 0 && `${Errors} with 5xx (${(100 * ErrorShare).toFixed(1)} %)`,
  P95Ms !== null && `p95 ${P95Ms} ms`,
].filter(Boolean).join(", ");

/** A leader of the previous release sends no traffic. */
const Traffic = ({ traffic: { Versions = [], Note = "" } = {} }) => html`
  ${Versions.map((version) => html`<div>${figures(version)}</div>`)}
  ${Note && html`<div class="muted">${Note}</div>`}`;

const COLUMNS = [
  { title: "Service", cell: (notice) => html`<a href=${href(`/services/${notice.Service}`)}><strong>${notice.Service}</strong></a>` },
  { title: "Began", cell: (notice) => html`<${Ago} time=${notice.Since} />` },
  { title: "Requests", cell: (notice) => html`<${Traffic} traffic=${notice.Traffic} />` },
  { title: "To go on", cell: (notice) => html`<${Command} text=${notice.Commands[0]} />` },
  { title: "To go back", cell: (notice) => html`<${Command} text=${notice.Commands[1]} />` },
];

export const Canaries = ({ rows = [] }) => rows.length > 0 && html`
  <${Card} title="Canaries that await promotion" flush>
    <${Table} label="canaries" rows=${rows} rowKey=${(notice) => notice.Service} columns=${COLUMNS} />
  <//>`;
