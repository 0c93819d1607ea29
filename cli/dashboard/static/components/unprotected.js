// Lists the volumes and host paths that have no copy on another host, and would be lost with their host.

import { onHost } from "../lib/format.js";
import { html } from "../lib/ui.js";
import { Card } from "./page.js";
import { Table } from "./table.js";

function dataName({ Hostname, Name }) {
  if (Name.startsWith("/")) return html`<strong>${onHost(Hostname, Name)}</strong> <span class="muted">host path</span>`;
  return html`<strong>${Name}</strong> <span class="muted">volume</span>`;
}

const COLUMNS = [
  { title: "Data", sort: (each) => each.Name, cell: dataName },
  { title: "Node", sort: (each) => each.Hostname, cell: (each) => each.Hostname },
  { title: "Used by", wide: true, cell: (each) => each.Services.join(", ") },
  { title: "Remedy", cell: (each) => each.Remedy },
];

export const Unprotected = ({ rows = [] }) => rows.length > 0 && html`
  <${Card} title="No copy on another host" flush>
    <${Table} label="data without a copy" rows=${rows} rowKey=${(each) => `${each.Hostname}/${each.Name}`} columns=${COLUMNS} />
  <//>`;
