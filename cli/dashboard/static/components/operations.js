// Shows the progress of operations on volumes, and lists the running ones that `pyswarm status` reports.

import { bytes, capitalized } from "../lib/format.js";
import { html } from "../lib/ui.js";
import { Card } from "./page.js";
import { Ago, Meter } from "./parts.js";
import { Table } from "./table.js";

export function stepProgress({ Step, Progress }) {
  if (Progress.WaitsFor) return `${capitalized(Step)}, waiting for ${Progress.WaitsFor}`;
  if (!Progress.TotalBytes) return `${capitalized(Step)}${Progress.DoneBytes ? `, ${bytes(Progress.DoneBytes)}` : ""}`;
  return html`<${Meter} tone="busy" value=${Progress.DoneBytes} max=${Progress.TotalBytes} label="Progress" text="${bytes(Progress.DoneBytes)} of ${bytes(Progress.TotalBytes)}" />`;
}

const COLUMNS = [
  { title: "Operation", cell: (operation) => html`<strong>${operation.Title}</strong>` },
  { title: "Project", cell: (operation) => operation.Projects.join(", ") },
  { title: "Progress", wide: true, cell: stepProgress },
  { title: "Stopped services", cell: (operation) => operation.Stopped.join(", ") },
  { title: "Began", cell: (operation) => html`<${Ago} time=${operation.Since} />` },
];

export const RunningOperations = ({ rows = [] }) => rows.length > 0 && html`
  <${Card} title="In progress" flush>
    <${Table} label="running operations" rows=${rows} rowKey=${(operation) => operation.ID} columns=${COLUMNS} />
  <//>`;
